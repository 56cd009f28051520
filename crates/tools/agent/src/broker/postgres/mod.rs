//! PostgreSQL: takes the application's start message, logs in with the account, then copies messages.

#[cfg(feature = "fuzzing")]
pub(super) mod fuzz;

use super::accounts::{Account, Gateway, Refusal, in_time};
use super::relay::{Messages, Names, TEXT_BYTES_MAX, relay};
use super::{LOGIN_TIME, NEEDS_TLS, NO_TLS, invalid, is_equal};
use crate::socket::Stream;
use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// Maximum size in bytes of a startup message to the PostgreSQL proxy, as in PostgreSQL.
const START_BYTES_MAX: usize = 10_000;
/// Codes in place of a version.
const CANCEL: i32 = 80_877_102;
const TLS: i32 = 80_877_103;
const GSS: i32 = 80_877_104;
const OK: [u8; 9] = [b'R', 0, 0, 0, 8, 0, 0, 0, 0];
const PASSWORD_WANTED: [u8; 9] = [b'R', 0, 0, 0, 8, 0, 0, 0, 3];
/// States with which the database refuses an account that is gone or has another password.
const REFUSED: [&[u8]; 2] = [b"28000", b"28P01"];
const CONTEXTS: [&str; 3] = ["user \"%\"", "role \"%\"", "session_authorization\0%\0"];

/// The application's start message.
struct Start {
    version: i32,
    /// Names and values.
    settings: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Serves one connection. Failures are reported to the application.
pub(super) async fn serve(mut client: Stream, gateway: &Gateway) -> io::Result<()> {
    let start = timeout(LOGIN_TIME, start(&mut client)).await??;
    let start = match start {
        Ok(start) => start,
        Err(request) => return timeout(LOGIN_TIME, cancel(&request, gateway)).await?,
    };
    if let Some(password) = &gateway.password {
        client.write_all(&PASSWORD_WANTED).await?;
        let message = timeout(LOGIN_TIME, read(&mut client)).await??;
        let given = message.get(5..message.len() - 1).unwrap_or_default();
        if message.first() != Some(&b'p') || !is_equal(given, password.as_bytes()) {
            return client
                .write_all(&error("28P01", "the password is not that of the proxy"))
                .await;
        }
    }
    let (server, first, account) = match in_time(open(gateway, &start)).await {
        Ok(opened) => opened,
        Err(Refusal::Database(message)) => return client.write_all(&message).await,
        Err(Refusal::Failed(text)) => {
            tracing::warn!(error = text, "connection rejected");
            return client.write_all(&error("08001", &text)).await;
        }
    };
    client.write_all(&[first.as_slice(), &OK].concat()).await?;
    let end = gateway.accounts.end_of(&account);
    let answers = Answers {
        names: Names::new(&account, start.user(), &CONTEXTS),
        begun: 0,
        in_transaction: false,
    };
    drop(account);
    let goodbye = error("57P01", "the account of this connection ends: connect again");
    relay((client, Asks(0)), (server, answers), end, &goodbye).await;
    Ok(())
}

/// Reads the start message; an error is a request to cancel a query.
async fn start(client: &mut Stream) -> io::Result<Result<Start, Vec<u8>>> {
    // Applications may ask for TLS and for GSSAPI first.
    for _ in 0..3 {
        let length = usize::try_from(client.read_i32().await?).unwrap_or(0);
        if !(8..=START_BYTES_MAX).contains(&length) {
            return Err(invalid("a start message with this length"));
        }
        let mut message = vec![0; length - 4];
        client.read_exact(&mut message).await?;
        let (code, rest) = message.split_first_chunk().unwrap_or((&[0; 4], &[]));
        let code = i32::from_be_bytes(*code);
        match code {
            // The connection stays on this machine.
            TLS | GSS => client.write_all(b"N").await?,
            CANCEL => {
                let length = i32::try_from(length).unwrap_or(0).to_be_bytes();
                return Ok(Err([length.as_slice(), &message].concat()));
            }
            _ if code >> 16 == 3 => {
                let texts: Vec<&[u8]> = rest.split(|byte| *byte == 0).collect();
                let settings = texts
                    .as_chunks()
                    .0
                    .iter()
                    .filter(|[name, _]| !name.is_empty())
                    .map(|[name, value]| (name.to_vec(), value.to_vec()))
                    .collect();
                return Ok(Ok(Start { version: code, settings }));
            }
            _ => return Err(invalid("this version of the protocol")),
        }
    }
    Err(invalid("so many requests for encryption"))
}

impl Start {
    fn setting(&self, name: &str) -> Option<&[u8]> {
        let found = self.settings.iter().find(|(known, _)| known == name.as_bytes());
        found.map(|(_, value)| value.as_slice()).filter(|value| !value.is_empty())
    }

    /// The name that the application has given itself.
    fn user(&self) -> &[u8] {
        self.setting("user").unwrap_or(b"application")
    }

    /// The message for the database, with the name of the account.
    fn message(&self, account: &Account) -> Vec<u8> {
        // Without a database, the server would take the one that is named like the account.
        let database = self.setting("database").unwrap_or_else(|| self.user());
        let own = [(b"user".as_slice(), account.name.as_bytes()), (b"database", database)];
        let others = self
            .settings
            .iter()
            .map(|(name, value)| (name.as_slice(), value.as_slice()))
            .filter(|(name, _)| ![b"user".as_slice(), b"database"].contains(name));
        let mut body = self.version.to_be_bytes().to_vec();
        for (name, value) in own.into_iter().chain(others) {
            body.extend([name, &[0], value, &[0]].concat());
        }
        body.push(0);
        [length(body.len()).as_slice(), &body].concat()
    }
}

/// Passes on a request to cancel a query. It contains a key that the database has given to the application.
async fn cancel(request: &[u8], gateway: &Gateway) -> io::Result<()> {
    let mut server = connect(gateway).await?;
    server.write_all(request).await?;
    server.flush().await?;
    // The database closes the connection when it has handled the request, and answers nothing.
    server.take(1).read_to_end(&mut Vec::new()).await.map(drop)
}

/// Connects to the database, with TLS if it is used.
async fn connect(gateway: &Gateway) -> io::Result<Stream> {
    let mut server = gateway.upstream.connect().await?;
    if !gateway.upstream.has_tls() {
        return Ok(server);
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    server.write_all(&request).await?;
    if server.read_u8().await? != b'S' {
        return Err(io::Error::other(NO_TLS));
    }
    gateway.upstream.encrypt(server).await
}

type Opened = (Stream, Vec<u8>, Arc<Account>);

/// Logs in. If the account is gone or its password has changed, tries again with the current one.
async fn open(gateway: &Gateway, start: &Start) -> Result<Opened, Refusal> {
    let mut is_first = true;
    loop {
        let account = gateway.account().await?;
        let mut server = connect(gateway).await?;
        server.write_all(&start.message(&account)).await?;
        server.flush().await?;
        let message = match log_in(&mut server, &account, gateway.upstream.is_secure()).await {
            Ok(first) => return Ok((server, first, account)),
            Err(Refusal::Database(message)) => message,
            Err(failed) => return Err(failed),
        };
        let mut fields = message.get(5..).unwrap_or_default().split(|byte| *byte == 0);
        let state = fields.find_map(|field| field.strip_prefix(b"C"));
        if !is_first || !state.is_some_and(|state| REFUSED.contains(&state)) {
            let names = Names::new(&account, start.user(), &CONTEXTS);
            return Err(Refusal::Database(edited(&names, &message)));
        }
        is_first = false;
        gateway.accounts.replace(&account).await;
    }
}

/// Answers the database's questions. Returns what it says about the version of the protocol.
async fn log_in(
    server: &mut Stream,
    account: &Account,
    is_secure: bool,
) -> Result<Vec<u8>, Refusal> {
    let password = account.password.as_bytes();
    let mut first = Vec::new();
    let mut scram: Option<ScramSha256> = None;
    loop {
        let message = read(server).await?;
        match message.first() {
            Some(b'R') => {}
            Some(b'E') => return Err(Refusal::Database(message)),
            Some(b'v') if first.is_empty() => {
                first = message;
                continue;
            }
            _ => return Err(invalid("a message of this type before the login").into()),
        }
        let mut answer = BytesMut::new();
        match Message::parse(&mut BytesMut::from(message.as_slice()))? {
            Some(Message::AuthenticationOk) if scram.is_none() => return Ok(first),
            Some(Message::AuthenticationCleartextPassword) if is_secure => {
                frontend::password_message(password, &mut answer)?;
            }
            Some(Message::AuthenticationMd5Password(question)) => {
                let hash = md5_hash(account.name.as_bytes(), password, question.salt());
                frontend::password_message(hash.as_bytes(), &mut answer)?;
            }
            // All servers that have SCRAM offer this form of it.
            Some(Message::AuthenticationSasl(_)) => {
                let new = ScramSha256::new(password, ChannelBinding::unsupported());
                frontend::sasl_initial_response(SCRAM_SHA_256, new.message(), &mut answer)?;
                scram = Some(new);
            }
            Some(Message::AuthenticationSaslContinue(question)) => {
                let scram = scram.as_mut().ok_or_else(|| invalid("this order of messages"))?;
                scram.update(question.data())?;
                frontend::sasl_response(scram.message(), &mut answer)?;
            }
            // The database proves that it knows the password too.
            Some(Message::AuthenticationSaslFinal(proof)) => {
                let mut scram = scram.take().ok_or_else(|| invalid("this order of messages"))?;
                scram.finish(proof.data())?;
                continue;
            }
            Some(Message::AuthenticationCleartextPassword) => {
                return Err(io::Error::other(NEEDS_TLS).into());
            }
            _ => return Err(invalid("this way to log in").into()),
        }
        server.write_all(&answer).await?;
        server.flush().await?;
    }
}

fn length(body: usize) -> [u8; 4] {
    u32::try_from(body + 4).unwrap_or(u32::MAX).to_be_bytes()
}

/// Reads one short message.
async fn read(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; 5];
    stream.read_exact(&mut message).await?;
    let (length, _) = measured(&message).unwrap_or_default();
    if !(5..=TEXT_BYTES_MAX).contains(&length) {
        return Err(invalid("a message with this length"));
    }
    message.resize(length, 0);
    stream.read_exact(message.get_mut(5..).unwrap_or_default()).await?;
    Ok(message)
}

/// An error that ends the connection.
fn error(state: &str, text: &str) -> Vec<u8> {
    let body = format!("SFATAL\0VFATAL\0C{state}\0Mholdfast proxy: {text}\0\0");
    [b"E".as_slice(), &length(body.len()), body.as_bytes()].concat()
}

fn edited(names: &Names, message: &[u8]) -> Vec<u8> {
    let (head, body) = message.split_at(message.len().min(5));
    let body = names.hide(body);
    let kind = head.get(..1).unwrap_or_default();
    [kind, &length(body.len()), &body].concat()
}

/// The length of a message, and its type.
fn measured(start: &[u8]) -> Option<(usize, u8)> {
    let [kind, length @ ..] = *start.first_chunk::<5>()?;
    let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
    Some((length.saturating_add(1), kind))
}

/// Counts the requests that the database answers with "ready for query".
struct Asks(i64);

impl Messages for Asks {
    fn measure(&mut self, start: &[u8]) -> Option<(usize, bool)> {
        let (length, kind) = measured(start)?;
        self.0 += i64::from(b"QSF".contains(&kind));
        Some((length, false))
    }

    fn begun(&mut self) -> i64 {
        std::mem::take(&mut self.0)
    }
}

struct Answers {
    names: Names,
    begun: i64,
    in_transaction: bool,
}

impl Messages for Answers {
    /// Edits errors, notices, settings and "ready for query".
    fn measure(&mut self, start: &[u8]) -> Option<(usize, bool)> {
        let (length, kind) = measured(start)?;
        Some((length, b"ENSZ".contains(&kind) && length <= TEXT_BYTES_MAX))
    }

    fn edit(&mut self, message: Vec<u8>) -> Vec<u8> {
        if message.first() != Some(&b'Z') {
            return edited(&self.names, &message);
        }
        let in_transaction = message.last() != Some(&b'I');
        self.begun += i64::from(in_transaction) - i64::from(self.in_transaction) - 1;
        self.in_transaction = in_transaction;
        message
    }

    fn begun(&mut self) -> i64 {
        std::mem::take(&mut self.begun)
    }
}
