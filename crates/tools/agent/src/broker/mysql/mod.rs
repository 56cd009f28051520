//! MySQL and MariaDB: logs in with the account and the application's settings, then copies packets.
//!
//! The database speaks first, so it is connected before the application has said anything. It counts interrupted logins
//! and may then refuse this machine. So the login is completed even if the application fails.

#[cfg(feature = "fuzzing")]
pub(super) mod fuzz;

use super::accounts::{Account, Gateway, Refusal, in_time};
use super::relay::{Messages, Names, TEXT_BYTES_MAX, Unseen, relay};
use super::upstream::Upstream;
use super::{NEEDS_TLS, NO_TLS, invalid, is_equal, random_text};
use crate::socket::Stream;
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject as _;
use sha1::Sha1;
use sha2::{Digest, Sha256};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

/// How long an application may take for its answers. Databases wait for ten seconds.
const ANSWER_TIME: Duration = Duration::from_secs(5);
/// Minimum time that a client has for the MySQL proxy's handshake when all login slots are used.
const ANSWER_TIME_MIN: Duration = Duration::from_millis(250);
/// Maximum number of unauthenticated client connections for which the MySQL proxy connects to the
/// database. Any local user can open them on a TCP port, and MySQL allows 151 by default.
pub(super) const LOGINS_MAX: usize = 32;
const NATIVE: &[u8] = b"mysql_native_password";
const SHA2: &[u8] = b"caching_sha2_password";
/// The answer to a proof of a password that the server remembers.
const IS_RIGHT: [u8; 2] = [0x01, 0x03];
/// Capabilities of the protocol.
const WITH_DATABASE: u32 = 1 << 3;
const PROTOCOL_41: u32 = 1 << 9;
const TLS: u32 = 1 << 11;
const SECURE_CONNECTION: u32 = 1 << 15;
const PLUGINS: u32 = 1 << 19;
const ATTRIBUTES: u32 = 1 << 20;
/// What the proxy cannot copy: compression, TLS, and more than one password.
const NOT_OFFERED: u32 = 1 << 5 | TLS | 1 << 26 | 1 << 28;
/// Error with which the database refuses an account that is gone or has another password.
const ACCESS_DENIED: u16 = 1045;
/// "Unable to connect to foreign data source". Clients refuse their own codes, which begin at 2000, in packets.
const NOT_CONNECTED: u16 = 1429;
const STATE: &str = "#08S01";
const CONTEXTS: [&str; 1] = ["'%'@'"];

/// The first packet of the database.
struct Greeting {
    body: Vec<u8>,
    /// Where the part after the version begins.
    at: usize,
    capabilities: u32,
    scramble: Vec<u8>,
    plugin: Vec<u8>,
}

/// What the application answers.
struct Answer {
    capabilities: u32,
    /// Largest packet, character set, and extensions of MariaDB.
    settings: [u8; 28],
    user: Vec<u8>,
    database: Vec<u8>,
    attributes: Vec<u8>,
    /// Number of the last packet.
    sequence: u8,
}

/// Serves one connection. Failures are reported to the application.
pub(super) async fn serve(mut client: Stream, gateway: &Gateway) -> io::Result<()> {
    let Ok(place) = gateway.logins.acquire().await else {
        return Ok(());
    };
    let (server, greeting) = match in_time(connect(gateway)).await {
        Ok(connected) => connected,
        Err(refusal) => return client.write_all(&packet(0, &report(refusal, ""))).await,
    };
    let answered = tokio::select! {
        answered = greet(&mut client, &greeting, gateway) => answered,
        () = answer_time(&gateway.logins) => Err(io::ErrorKind::TimedOut.into()),
    };
    drop(place);
    let unknown = Answer::default();
    let answer = answered.as_ref().unwrap_or(&unknown);
    let opened = in_time(open(gateway, (server, greeting), answer)).await;
    let next = answer.sequence.wrapping_add(1);
    let (server, done, account) = match (opened, &answered) {
        (_, Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
            let refused = error_body(ACCESS_DENIED, STATE, "the password is not that of the proxy");
            return client.write_all(&packet(next, &refused)).await;
        }
        (_, Err(error)) => return Err(error.kind().into()),
        (Err(refusal), _) => {
            return client.write_all(&packet(next, &report(refusal, STATE))).await;
        }
        (Ok(opened), _) => opened,
    };
    client.write_all(&packet(next, &done)).await?;
    let end = gateway.accounts.end_of(&account);
    let names = Names::new(&account, &answer.user, &CONTEXTS);
    drop(account);
    let errors = Errors { names, is_continued: false };
    relay((client, Unseen), (server, errors), end, b"").await;
    Ok(())
}

/// Ends when an application has had enough time for its answers.
async fn answer_time(places: &Semaphore) {
    let end = Instant::now() + ANSWER_TIME;
    loop {
        sleep(ANSWER_TIME_MIN).await;
        if places.available_permits() == 0 || Instant::now() >= end {
            return;
        }
    }
}

/// The packet that tells the application why it gets no connection. Before the greeting, errors have no state.
fn report(refusal: Refusal, state: &str) -> Vec<u8> {
    match refusal {
        Refusal::Database(message) => message,
        Refusal::Failed(text) => {
            tracing::warn!(error = text, "connection rejected");
            error_body(NOT_CONNECTED, state, &text)
        }
    }
}

async fn connect(gateway: &Gateway) -> Result<(Stream, Greeting), Refusal> {
    let mut server = gateway.upstream.connect().await?;
    let (_, body) = read(&mut server).await?;
    if body.first() == Some(&0xff) {
        return Err(Refusal::Database(body));
    }
    let greeting = Greeting::parse(body).ok_or_else(|| invalid("this version of the protocol"))?;
    Ok((server, greeting))
}

impl Greeting {
    fn parse(body: Vec<u8>) -> Option<Self> {
        let end = body.iter().position(|byte| *byte == 0)?;
        let at = end + 1;
        let rest = body.get(at..).filter(|_| body.first() == Some(&10))?;
        let [c0, c1] = *rest.get(13..)?.first_chunk()?;
        let [c2, c3] = *rest.get(18..)?.first_chunk()?;
        let length = usize::from(*rest.get(20)?).saturating_sub(8).max(13);
        let scramble = [rest.get(4..12)?, rest.get(31..43)?].concat();
        let plugin = rest.get(31 + length..).unwrap_or_default();
        let plugin = plugin.split(|byte| *byte == 0).next().unwrap_or_default().to_vec();
        Some(Self {
            at,
            capabilities: u32::from_le_bytes([c0, c1, c2, c3]),
            scramble,
            plugin,
            body,
        })
    }

    /// How the application logs in to the proxy: as the database prefers it, because its clients know that.
    fn local_plugin(&self) -> &'static [u8] {
        if self.plugin == SHA2 { SHA2 } else { NATIVE }
    }

    /// The same for the application, with a question of the proxy's own.
    fn for_client(&self, scramble: &[u8]) -> Vec<u8> {
        let (version, rest) = self.body.split_at(self.at);
        let part = |from, to| rest.get(from..to).unwrap_or_default();
        let [c0, c1, c2, c3] = (self.capabilities & !NOT_OFFERED | PLUGINS).to_le_bytes();
        let (first, second) = scramble.split_at(8);
        [
            version,
            part(0, 4),
            first,
            &[0, c0, c1],
            part(15, 18),
            &[c2, c3, 21],
            part(21, 31),
            second,
            &[0],
            self.local_plugin(),
            &[0],
        ]
        .concat()
    }
}

/// Greets the application and checks its password. Fails with "permission denied" if it is wrong.
async fn greet(client: &mut Stream, greeting: &Greeting, gateway: &Gateway) -> io::Result<Answer> {
    let scramble = random_text(10)?;
    let scramble = scramble.as_bytes();
    client.write_all(&packet(0, &greeting.for_client(scramble))).await?;
    let (sequence, body) = read(client).await?;
    let parsed = Answer::parse(&body, greeting.capabilities & !NOT_OFFERED, sequence);
    let (mut answer, mut given, plugin) =
        parsed.ok_or_else(|| invalid("this answer to the greeting"))?;
    let wanted = greeting.local_plugin();
    if plugin != wanted {
        // The application prefers another way to log in, but knows this one.
        let change = [&[0xfe], wanted, &[0], scramble, &[0]].concat();
        let change = packet(sequence.wrapping_add(1), &change);
        client.write_all(&change).await?;
        (answer.sequence, given) = read(client).await?;
    }
    if let Some(password) = &gateway.password
        && !is_equal(&given, &proof(wanted, password.as_bytes(), scramble, true)?)
    {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    if wanted == SHA2 && given.len() > 1 {
        answer.sequence = answer.sequence.wrapping_add(1);
        client.write_all(&packet(answer.sequence, &IS_RIGHT)).await?;
    }
    Ok(answer)
}

impl Default for Answer {
    fn default() -> Self {
        Self {
            capabilities: PROTOCOL_41,
            settings: [0; 28],
            user: Vec::new(),
            database: Vec::new(),
            attributes: Vec::new(),
            sequence: 1,
        }
    }
}

impl Answer {
    /// Also returns the answer to the question about the password, and its type.
    fn parse(body: &[u8], offered: u32, sequence: u8) -> Option<(Self, Vec<u8>, Vec<u8>)> {
        let (capabilities, rest) = body.split_first_chunk()?;
        let (settings, mut rest) = rest.split_first_chunk()?;
        let capabilities = u32::from_le_bytes(*capabilities) & offered;
        let has = |capability| capabilities & capability != 0;
        if !has(PROTOCOL_41) || !has(SECURE_CONNECTION) {
            return None;
        }
        let user = text(&mut rest)?;
        let (length, after) = rest.split_first()?;
        let (given, after) = after.split_at_checked(usize::from(*length))?;
        rest = after;
        let database = if has(WITH_DATABASE) { text(&mut rest)? } else { Vec::new() };
        let plugin = if has(PLUGINS) { text(&mut rest)? } else { NATIVE.to_vec() };
        let answer = Self {
            capabilities,
            settings: *settings,
            user,
            database,
            attributes: if has(ATTRIBUTES) { rest.to_vec() } else { Vec::new() },
            sequence,
        };
        Some((answer, given.to_vec(), plugin))
    }

    /// The beginning of the answer to the database, which also asks for TLS.
    fn head(&self, has_tls: bool) -> Vec<u8> {
        let mut capabilities = self.capabilities | SECURE_CONNECTION | PLUGINS;
        if has_tls {
            capabilities |= TLS;
        }
        [capabilities.to_le_bytes().as_slice(), &self.settings].concat()
    }

    /// The complete answer.
    fn message(
        &self,
        head: Vec<u8>,
        name: &str,
        plugin: &[u8],
        proof: &[u8],
    ) -> io::Result<Vec<u8>> {
        let length = u8::try_from(proof.len()).map_err(|_| invalid("a password of this length"))?;
        let mut message = head;
        message.extend([name.as_bytes(), &[0, length], proof].concat());
        if self.capabilities & WITH_DATABASE != 0 {
            message.extend([self.database.as_slice(), &[0]].concat());
        }
        message.extend([plugin, &[0], &self.attributes].concat());
        Ok(message)
    }
}

/// A text that ends with a zero, or with the packet.
fn text(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let end = rest.iter().position(|byte| *byte == 0).unwrap_or(rest.len());
    let (text, after) = rest.split_at_checked(end)?;
    *rest = after.get(1..).unwrap_or_default();
    Some(text.to_vec())
}

type Opened = (Stream, Vec<u8>, Arc<Account>);

/// Logs in. If the account is gone or its password has changed, tries again with the current one.
async fn open(
    gateway: &Gateway,
    first: (Stream, Greeting),
    answer: &Answer,
) -> Result<Opened, Refusal> {
    let mut connected = Some(first);
    loop {
        let account = gateway.account().await?;
        let is_first = connected.is_some();
        let (server, greeting) = match connected.take() {
            Some(connected) => connected,
            None => connect(gateway).await?,
        };
        let message = match log_in(server, greeting, answer, &account, &gateway.upstream).await {
            Ok((server, done)) => return Ok((server, done, account)),
            Err(Refusal::Database(message)) => message,
            Err(failed) => return Err(failed),
        };
        let code = message.get(1..).and_then(|rest| rest.first_chunk());
        if !is_first || code != Some(&ACCESS_DENIED.to_le_bytes()) {
            let names = Names::new(&account, &answer.user, &CONTEXTS);
            return Err(Refusal::Database(names.hide(&message)));
        }
        gateway.accounts.replace(&account).await;
    }
}

/// Answers the database's questions. Returns its last packet.
async fn log_in(
    mut server: Stream,
    greeting: Greeting,
    answer: &Answer,
    account: &Account,
    upstream: &Upstream,
) -> Result<(Stream, Vec<u8>), Refusal> {
    let password = account.password.as_bytes();
    let head = answer.head(upstream.has_tls());
    let mut sequence = 1;
    if upstream.has_tls() {
        if greeting.capabilities & TLS == 0 {
            return Err(io::Error::other(NO_TLS).into());
        }
        server.write_all(&packet(sequence, &head)).await?;
        server = upstream.encrypt(server).await?;
        sequence += 1;
    }
    let (mut plugin, mut scramble) = (greeting.plugin, greeting.scramble);
    let proof = proof(&plugin, password, &scramble, upstream.is_secure()).unwrap_or_else(|_| {
        plugin = NATIVE.to_vec();
        native(password, &scramble)
    });
    let first = answer.message(head, &account.name, &plugin, &proof)?;
    server.write_all(&packet(sequence, &first)).await?;
    loop {
        server.flush().await?;
        let (sequence, body) = read(&mut server).await?;
        let next = match body.as_slice() {
            [0x00, ..] => return Ok((server, body)),
            [0xff, ..] => return Err(Refusal::Database(body)),
            [0xfe, rest @ ..] if !rest.is_empty() => {
                let mut rest = rest;
                plugin = text(&mut rest).unwrap_or_default();
                scramble = rest.get(..20).unwrap_or(rest).to_vec();
                self::proof(&plugin, password, &scramble, upstream.is_secure())?
            }
            // The database remembers the password.
            [0x01, 0x03] => continue,
            // It does not, and needs it.
            [0x01, 0x04] if upstream.is_secure() => [password, &[0]].concat(),
            [0x01, 0x04] if upstream.is_trusted => vec![0x02],
            [0x01, 0x04] => return Err(io::Error::other(NEEDS_TLS).into()),
            [0x01, key @ ..] if upstream.is_trusted => encrypted(password, &scramble, key)?,
            _ => return Err(invalid("this way to log in").into()),
        };
        server.write_all(&packet(sequence.wrapping_add(1), &next)).await?;
    }
}

/// The answer to a question about the password.
fn proof(plugin: &[u8], password: &[u8], scramble: &[u8], is_secure: bool) -> io::Result<Vec<u8>> {
    match plugin {
        NATIVE => Ok(native(password, scramble)),
        SHA2 => {
            let hash = Sha256::digest(password);
            let twice = Sha256::digest(hash);
            Ok(mixed(&hash, &Sha256::digest([&twice, scramble].concat())))
        }
        b"mysql_clear_password" if is_secure => Ok([password, &[0]].concat()),
        _ => {
            let plugin = String::from_utf8_lossy(plugin);
            Err(invalid(&format!("the authentication plugin {plugin}")))
        }
    }
}

fn native(password: &[u8], scramble: &[u8]) -> Vec<u8> {
    let hash = Sha1::digest(password);
    let twice = Sha1::digest(hash);
    mixed(&hash, &Sha1::digest([scramble, &twice].concat()))
}

fn mixed(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other.iter().cycle()).map(|(one, other)| one ^ other).collect()
}

/// The password for a database without TLS that did not remember it. Whoever has sent the key can read it.
fn encrypted(password: &[u8], scramble: &[u8], key: &[u8]) -> io::Result<Vec<u8>> {
    let failed = || invalid("the public key of the database");
    let key = SubjectPublicKeyInfoDer::from_pem_slice(key).map_err(|_| failed())?;
    let key = PublicEncryptingKey::from_der(&key).map_err(|_| failed())?;
    let key = OaepPublicEncryptingKey::new(key).map_err(|_| failed())?;
    let text = Zeroizing::new(mixed(&[password, &[0]].concat(), scramble));
    let mut encrypted = vec![0; key.ciphertext_size()];
    let done = key.encrypt(&OAEP_SHA1_MGF1SHA1, &text, &mut encrypted, None);
    done.map(|encrypted| encrypted.to_vec()).map_err(|_| failed())
}

fn error_body(code: u16, state: &str, text: &str) -> Vec<u8> {
    let text = format!("{state}holdfast proxy: {text}");
    [&[0xff], code.to_le_bytes().as_slice(), text.as_bytes()].concat()
}

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    let [l0, l1, l2, _] = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    [&[l0, l1, l2, sequence], body].concat()
}

/// Reads one short packet: its number and its body.
async fn read(stream: &mut Stream) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await?;
    let [l0, l1, l2, sequence] = head;
    let length = usize::try_from(u32::from_le_bytes([l0, l1, l2, 0])).unwrap_or(usize::MAX);
    if length > TEXT_BYTES_MAX {
        return Err(invalid("a packet of this length"));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok((sequence, body))
}

/// Finds the errors of the database.
struct Errors {
    names: Names,
    /// Whether the next packet belongs to the same message.
    is_continued: bool,
}

impl Messages for Errors {
    fn measure(&mut self, start: &[u8]) -> Option<(usize, bool)> {
        let [l0, l1, l2, _] = *start.first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes([l0, l1, l2, 0])).unwrap_or(usize::MAX);
        let is_error = length > 0 && *start.get(4)? == 0xff;
        let was_continued = std::mem::replace(&mut self.is_continued, length == 0xff_ffff);
        let is_edited = is_error && !was_continued && length <= TEXT_BYTES_MAX;
        Some((4 + length, is_edited))
    }

    fn edit(&mut self, message: Vec<u8>) -> Vec<u8> {
        let (head, body) = message.split_at(message.len().min(4));
        packet(head.last().copied().unwrap_or_default(), &self.names.hide(body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proofs_are_those_of_the_protocol() {
        // What the server checks: the hash of the part that the proof hides.
        let (password, scramble) = (b"hunter2".as_slice(), b"abcdefghijklmnopqrst".as_slice());
        let stored = Sha1::digest(Sha1::digest(password));
        let hidden =
            mixed(&native(password, scramble), &Sha1::digest([scramble, &stored].concat()));
        assert_eq!(Sha1::digest(hidden), stored);
    }
}
