//! The fuzz targets of the database proxies. They use streams in memory.

pub use super::mysql::fuzz::mysql;
pub use super::postgres::fuzz::postgres;

use super::accounts::Account;
use super::relay::{GIVEN_BYTES_MAX, Messages, Names, Walk};
use crate::socket::Stream;
use futures::executor::block_on;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

pub(super) const NAME: &str = "v-account";
const PASSWORD: &str = "password-of-the-account";

pub(super) fn account() -> Account {
    Account::example(NAME, PASSWORD)
}

/// The names for an application whose own name is long and contains that of the account.
pub(super) fn names(contexts: &[&str]) -> Names {
    Names::new(&account(), format!("{NAME} ").repeat(100).as_bytes(), contexts)
}

/// Runs `talk` with a peer that sends the input and closes. The peer must not learn the password.
pub(super) fn with_peer<T>(input: &[u8], talk: impl AsyncFnOnce(Stream) -> T) -> T {
    let (near, mut peer) = duplex(usize::MAX);
    block_on(async {
        peer.write_all(input).await.expect("the buffer has no limit");
        peer.shutdown().await.expect("the stream is open");
        let result = talk(Box::new(near)).await;
        let mut received = Vec::new();
        peer.read_to_end(&mut received).await.expect("the stream is in memory");
        let mut windows = received.windows(PASSWORD.len());
        assert!(windows.all(|window| window != PASSWORD.as_bytes()), "the password was sent");
        result
    })
}

/// What the relay sends for the input. That must be bounded, and the same however the input is split.
pub(super) fn relayed<M: Messages>(input: &[u8], messages: impl Fn() -> M) -> Vec<u8> {
    let in_parts = |size: usize| {
        let (mut walk, mut sent) = (Walk::new(messages()), Vec::new());
        input.chunks(size).for_each(|part| walk.push(part, &mut sent));
        sent
    };
    let sent = in_parts(usize::MAX);
    assert_eq!(sent, in_parts(1 + input.len() % 7));
    assert!(sent.len() <= input.len() + input.len() / NAME.len() * GIVEN_BYTES_MAX);
    sent
}
