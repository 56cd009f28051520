//! Copies messages between an application and a database, and changes those that contain the account's name.

use super::accounts::{Account, End};
use crate::socket::Stream;
use std::io;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};

/// Maximum size in bytes of a database message that the proxy parses. After the login, larger
/// messages contain the application's own data and are forwarded unchanged.
pub(super) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum length in bytes of the client's user name that the database proxy shows in place of the
/// real one. Longer names are truncated.
pub(super) const GIVEN_BYTES_MAX: usize = 255;
const READ_BYTES: usize = 16 * 1024;

/// What has to be known about the messages of one side.
pub(super) trait Messages {
    /// The length of the message that begins so, and whether it is edited. `None` if this needs more bytes.
    fn measure(&mut self, start: &[u8]) -> Option<(usize, bool)>;

    /// Changes a complete message.
    fn edit(&mut self, message: Vec<u8>) -> Vec<u8> {
        message
    }

    /// How many requests and transactions have begun since the last call, minus those that have ended.
    fn begun(&mut self) -> i64 {
        0
    }
}

/// Messages that are only copied.
pub(super) struct Unseen;

impl Messages for Unseen {
    fn measure(&mut self, _start: &[u8]) -> Option<(usize, bool)> {
        Some((usize::MAX, false))
    }
}

/// Finds the messages in a stream that arrives in parts.
pub(super) struct Walk<M> {
    messages: M,
    /// The beginning of a message, or all that has arrived of one that is edited.
    held: Vec<u8>,
    is_edited: bool,
    /// Bytes of the present message that have not arrived.
    left: usize,
}

impl<M: Messages> Walk<M> {
    pub(super) const fn new(messages: M) -> Self {
        Self { messages, held: Vec::new(), is_edited: false, left: 0 }
    }

    /// Takes the next bytes and appends what can be sent.
    pub(super) fn push(&mut self, mut bytes: &[u8], sent: &mut Vec<u8>) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.left > 0 {
                let (part, rest) = bytes.split_at(self.left.min(bytes.len()));
                let to = if self.is_edited { &mut self.held } else { &mut *sent };
                to.extend_from_slice(part);
                self.left -= part.len();
                bytes = rest;
            } else {
                self.held.push(*first);
                bytes = rest;
                let Some((length, is_edited)) = self.messages.measure(&self.held) else {
                    continue;
                };
                self.left = length.saturating_sub(self.held.len());
                self.is_edited = is_edited;
                if !is_edited {
                    sent.append(&mut self.held);
                }
            }
            if self.left == 0 && self.is_edited {
                self.is_edited = false;
                sent.extend(self.messages.edit(std::mem::take(&mut self.held)));
            }
        }
    }
}

/// Copies until one side ends, or the account. `goodbye` is sent if no request is open then.
pub(super) async fn relay(
    (client, asks): (Stream, impl Messages),
    (server, answers): (Stream, impl Messages),
    mut end: End,
    goodbye: &[u8],
) {
    let (mut client_reads, mut client_writes) = split(client);
    let (mut server_reads, mut server_writes) = split(server);
    // The login is a request too.
    let open = AtomicI64::new(1);
    let is_idle = || open.load(Ordering::Relaxed) == 0;
    let up = async {
        // The server ends the connection when it has answered everything.
        let _either_side_failed = copy(&mut client_reads, &mut server_writes, asks, &open).await;
        drop(server_writes.shutdown().await);
        std::future::pending::<()>().await;
    };
    let ended = tokio::select! {
        () = up => false,
        _ = copy(&mut server_reads, &mut client_writes, answers, &open) => false,
        () = end.reached(is_idle) => is_idle(),
    };
    // The database must not wait for an application that does not read.
    drop((server_reads, server_writes));
    if ended {
        drop(client_writes.write_all(goodbye).await);
    }
    drop(client_writes.shutdown().await);
}

async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    messages: impl Messages,
    open: &AtomicI64,
) -> io::Result<()> {
    let mut walk = Walk::new(messages);
    let mut read = vec![0; READ_BYTES];
    let mut sent = Vec::new();
    loop {
        let length = from.read(&mut read).await?;
        if length == 0 {
            return Ok(());
        }
        walk.push(read.get(..length).unwrap_or_default(), &mut sent);
        let begun = walk.messages.begun();
        // A request is open before it is sent, and until its answer was sent.
        open.fetch_add(begun.max(0), Ordering::Relaxed);
        to.write_all(&sent).await?;
        to.flush().await?;
        open.fetch_add(begun.min(0), Ordering::Relaxed);
        sent.clear();
    }
}

/// Replaces the account's name by the one that the application has given.
pub(super) struct Names(Vec<(Vec<u8>, Vec<u8>)>);

impl Names {
    /// `contexts` are texts around a name, in which `%` stands for it. Only generated names are replaced everywhere.
    pub(super) fn new(account: &Account, given: &[u8], contexts: &[&str]) -> Self {
        let given = given.get(..GIVEN_BYTES_MAX).unwrap_or(given);
        let everywhere = account.is_generated.then_some("%");
        let contexts = contexts.iter().copied().chain(everywhere);
        let pair = |context: &str| {
            let (before, after) = context.split_once('%').unwrap_or_default();
            let around = |name: &[u8]| [before.as_bytes(), name, after.as_bytes()].concat();
            (around(account.name.as_bytes()), around(given))
        };
        Self(contexts.map(pair).collect())
    }

    /// Inserted names are not searched again, so a text grows by at most [`GIVEN_BYTES_MAX`] for each name in it.
    pub(super) fn hide(&self, text: &[u8]) -> Vec<u8> {
        let mut shown = Vec::with_capacity(text.len());
        let mut rest = text;
        while let Some((first, after)) = rest.split_first() {
            let mut pairs = self.0.iter();
            match pairs.find(|(name, _)| !name.is_empty() && rest.starts_with(name)) {
                Some((name, given)) => {
                    shown.extend_from_slice(given);
                    rest = rest.get(name.len()..).unwrap_or_default();
                }
                None => {
                    shown.push(*first);
                    rest = after;
                }
            }
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages that begin with their length. Those with an `x` are edited.
    struct Short;

    impl Messages for Short {
        fn measure(&mut self, start: &[u8]) -> Option<(usize, bool)> {
            match start {
                [1] => Some((1, false)),
                [length, kind, ..] => Some((usize::from(*length), *kind == b'x')),
                _ => None,
            }
        }

        fn edit(&mut self, message: Vec<u8>) -> Vec<u8> {
            Names(vec![(b"ab".to_vec(), b"-".to_vec())]).hide(&message)
        }
    }

    #[test]
    fn messages_are_edited_however_they_are_split() {
        let stream = b"\x05yabc\x01\x06xabab\x02x\x03yz";
        for at in 0..stream.len() {
            let (one, two) = stream.split_at(at);
            let (mut walk, mut sent) = (Walk::new(Short), Vec::new());
            walk.push(one, &mut sent);
            walk.push(two, &mut sent);
            assert_eq!(sent, b"\x05yabc\x01\x06x--\x02x\x03yz", "{at}");
        }
    }
}
