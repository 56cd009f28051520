//! `holdfast ssh-agent`: an agent for OpenSSH whose keys are in the transit engine.
//!
//! Of the agent protocol (draft-ietf-sshm-ssh-agent), it has the two requests that a login and a signature need: list the
//! keys, and sign. Everything else is refused. Private keys stay in the cluster, so each signature is a request to it.
//!
//! It signs only logins and SSH signatures, such as those of Git. A key may also sign releases or JWTs, and a server to which
//! the agent is forwarded must not get these.

mod identity;

use crate::auth::Keeper;
use crate::config::Address;
use crate::error::{Error, chain};
use crate::file::Owner;
use crate::login::Login;
use crate::run::TOKENS;
use crate::signals::Signals;
use crate::socket::{Socket, Stream};
use crate::supervise::{OnChange, Supervisor, Variables};
use holdfast_client::Client;
use identity::{Identity, SignRequest};
use ssh_key::encoding::{self, Decode as _, Decoder, Encode as _};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use zeroize::Zeroizing;

/// Maximum size of an SSH agent message in bytes, as in OpenSSH.
const MESSAGE_BYTES_MAX: u32 = 256 * 1024;
/// Types of messages.
const FAILURE: u8 = 5;
const LIST: u8 = 11;
const KEYS: u8 = 12;
const SIGN: u8 = 13;
const SIGNATURE: u8 = 14;
/// Type of the message with which a client logs in (RFC 4252).
const LOGIN: u8 = 50;
/// Tells programs where the agent is.
const SOCKET: &str = "SSH_AUTH_SOCK";

/// An agent with an open socket.
pub struct SshAgent {
    client: Client,
    keys: SshKeys,
    socket: Socket,
    path: PathBuf,
    /// Contains the socket if the user named none.
    _directory: Option<TempDir>,
}

/// What an agent offers.
#[derive(Clone)]
pub struct SshKeys {
    /// Paths of transit keys, such as `transit/keys/anna`.
    pub paths: Vec<String>,
    /// Path of the SSH engine that certifies them, such as `ssh/sign/dev`.
    pub certificate: Option<String>,
}

/// The latest version of each key as a line of `authorized_keys`.
pub async fn ssh_public_keys(client: &Client, paths: &[String]) -> Result<Vec<String>, Error> {
    let mut lines = Vec::new();
    for path in paths {
        let latest = identity::versions(client, path).await?.swap_remove(0);
        lines.push(latest.public_line()?);
    }
    Ok(lines)
}

impl SshAgent {
    /// Checks that the keys can be used and opens the socket, in a directory of its own if no path is given.
    pub async fn open(
        client: Client,
        keys: SshKeys,
        socket: Option<PathBuf>,
    ) -> Result<Self, Error> {
        keys.identities(&client).await?;
        let directory = match &socket {
            Some(_) => None,
            None => {
                let made = holdfast_os::runtime_dir(&std::env::temp_dir(), "holdfast-ssh-");
                Some(made.map_err(Error::io("create a directory"))?)
            }
        };
        let own = directory.as_ref().map(|dir| dir.path().join("agent.sock"));
        let path = std::path::absolute(socket.or(own).unwrap_or_default())
            .map_err(Error::io("use the path of the socket"))?;
        let address = Address::Unix { path: path.clone(), mode: 0o600, owner: Owner::default() };
        Ok(Self {
            client,
            keys,
            socket: Socket::open(address, "the SSH agent").await?,
            path,
            _directory: directory,
        })
    }

    /// Where the agent is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Serves until the command has ended, and returns its exit code. Without a command, serves until a signal.
    pub async fn serve(self, command: &[OsString]) -> Result<u8, Error> {
        let mut signals = Signals::listen()?;
        let (sender, login) = Login::channel();
        sender.replace(&self.client);
        let keys = Arc::new(self.keys);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { drop(Keeper::of_token(self.client, sender).keep().await) });
        tasks.spawn(self.socket.serve(move |stream| {
            let (keys, login) = (Arc::clone(&keys), login.clone());
            async move { answer_all(stream, &keys, &login).await }
        }));
        if command.is_empty() {
            crate::systemd::ready_until(signals.ending()).await;
            tasks.shutdown().await;
            return Ok(0);
        }
        let supervisor = Supervisor {
            command,
            removed: &TOKENS,
            files: None,
            output: [None; 2],
            masks_stdout: false,
            masks_stderr: false,
            on_change: OnChange::Nothing,
        };
        let path = Zeroizing::new(self.path.to_string_lossy().into_owned());
        let variables = Variables::from([(SOCKET.to_owned(), path)]);
        let (_, changes) = watch::channel(0);
        let collect = async || Ok(Variables::new());
        let code = supervisor.run(variables, changes, &mut signals, collect).await;
        tasks.shutdown().await;
        code
    }
}

impl SshKeys {
    /// All keys that can sign, the latest version of each first.
    async fn identities(&self, client: &Client) -> Result<Vec<Identity>, Error> {
        let mut all = Vec::new();
        for path in &self.paths {
            let mut versions = identity::versions(client, path).await?;
            if let (Some(role), Some(latest)) = (&self.certificate, versions.first()) {
                versions.insert(0, latest.certified(client, role).await?);
            }
            all.extend(versions);
        }
        Ok(all)
    }
}

/// Answers the requests of one connection.
async fn answer_all(mut stream: Stream, keys: &SshKeys, login: &Login) {
    // A signature is usually for a key that the same connection has just listed. A certificate always is.
    let mut listed = Vec::new();
    while let Ok(length @ 1..=MESSAGE_BYTES_MAX) = stream.read_u32().await {
        let mut message = vec![0; length as usize];
        if stream.read_exact(&mut message).await.is_err() {
            return;
        }
        let answer = answer(&message, keys, login, &mut listed).await.unwrap_or_else(|error| {
            tracing::warn!(error = chain(&error), "ssh agent request refused");
            vec![FAILURE]
        });
        let mut framed = Vec::with_capacity(answer.len() + 4);
        let is_framed = answer.encode(&mut framed).is_ok();
        if !is_framed || stream.write_all(&framed).await.is_err() {
            return;
        }
    }
}

async fn answer(
    message: &[u8],
    keys: &SshKeys,
    login: &Login,
    listed: &mut Vec<Identity>,
) -> Result<Vec<u8>, Error> {
    let broken = |_| Error::invalid("malformed message from an SSH client");
    match message.split_first() {
        Some((&LIST, _)) => {
            *listed = keys.identities(&login.client().await).await?;
            list(listed).map_err(broken)
        }
        Some((&SIGN, content)) => {
            let request = sign_request(content).map_err(broken)?;
            if !is_ssh_signature(&request.data) && !is_login(&request.data).unwrap_or(false) {
                let text = "an SSH client asked to sign neither a login nor an SSH signature";
                return Err(Error::invalid(text));
            }
            let client = login.client().await;
            if !listed.iter().any(|identity| identity.is(&request.key)) {
                *listed = keys.identities(&client).await?;
            }
            let found = listed
                .iter()
                .find(|identity| identity.is(&request.key))
                .ok_or_else(|| Error::invalid("an SSH client asked for another key"))?;
            let signature = found.sign(&client, &request).await?;
            let mut answer = vec![SIGNATURE];
            signature.encode_prefixed(&mut answer).map_err(broken)?;
            Ok(answer)
        }
        // Clients try extensions, and go on without them.
        _ => Ok(vec![FAILURE]),
    }
}

fn list(identities: &[Identity]) -> Result<Vec<u8>, encoding::Error> {
    let mut answer = vec![KEYS];
    identities.len().encode(&mut answer)?;
    for identity in identities {
        identity.public.encode(&mut answer)?;
        identity.path.encode(&mut answer)?;
    }
    Ok(answer)
}

fn sign_request(content: &[u8]) -> Result<SignRequest, encoding::Error> {
    let mut decoder = Decoder::from_bytes(content)?;
    let request = SignRequest {
        key: Vec::decode(&mut decoder)?,
        data: Vec::decode(&mut decoder)?,
        flags: u32::decode(&mut decoder)?,
    };
    decoder.finish(request)
}

/// Whether data is what `ssh-keygen -Y sign` and Git sign (PROTOCOL.sshsig of OpenSSH).
fn is_ssh_signature(data: &[u8]) -> bool {
    data.starts_with(b"SSHSIG")
}

/// Whether data is what a client signs to log in (RFC 4252, section 7).
fn is_login(data: &[u8]) -> Result<bool, encoding::Error> {
    let mut decoder = Decoder::from_bytes(data)?;
    let _session = Vec::<u8>::decode(&mut decoder)?;
    let kind = u8::decode(&mut decoder)?;
    let _user = Vec::<u8>::decode(&mut decoder)?;
    let service = Vec::<u8>::decode(&mut decoder)?;
    let method = Vec::<u8>::decode(&mut decoder)?;
    Ok(kind == LOGIN && service == b"ssh-connection" && method.starts_with(b"publickey"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logins_and_ssh_signatures_are_signed() {
        let text = |bytes: &[u8]| {
            let mut encoded = Vec::new();
            bytes.to_vec().encode(&mut encoded).unwrap();
            encoded
        };
        let login = |kind: u8, method: &[u8]| {
            let (session, user) = (text(&[1; 32]), text(b"anna"));
            let service = text(b"ssh-connection");
            [session, vec![kind], user, service, text(method), vec![1]].concat()
        };
        for method in ["publickey", "publickey-hostbound-v00@openssh.com"] {
            assert!(is_login(&login(LOGIN, method.as_bytes())).unwrap());
            assert!(!is_login(&login(LOGIN + 1, method.as_bytes())).unwrap());
        }
        assert!(is_ssh_signature(b"SSHSIG\0\0\0\x03git"));
        let token = b"eyJhbGciOiJFZERTQSJ9.e30";
        assert!(is_login(token).is_err() && !is_ssh_signature(token));
    }

    #[test]
    fn sign_requests_are_parsed_completely() {
        let message = [0, 0, 0, 1, 7, 0, 0, 0, 2, 8, 9, 0, 0, 0, 4];
        let request = sign_request(&message).unwrap();
        assert_eq!((request.key, request.data), (vec![7], vec![8, 9]));
        assert_eq!(request.flags, 4);
        for length in 0..message.len() {
            assert!(sign_request(&message[..length]).is_err(), "{length}");
        }
        assert!(sign_request(&[&message[..], &[0]].concat()).is_err());
    }

    #[tokio::test]
    async fn long_messages_end_the_connection() {
        let keys = SshKeys { paths: Vec::new(), certificate: None };
        let (_sender, login) = Login::channel();
        let (mut client, server) = tokio::io::duplex(64);
        let served = async { answer_all(Box::new(server), &keys, &login).await };
        let asks = async {
            // An extension, which is refused.
            client.write_all(&[0, 0, 0, 1, 27]).await.unwrap();
            let mut answer = [0; 5];
            client.read_exact(&mut answer).await.unwrap();
            assert_eq!(answer, [0, 0, 0, 1, FAILURE]);
            client.write_u32(MESSAGE_BYTES_MAX + 1).await.unwrap();
            assert_eq!(client.read(&mut answer).await.unwrap(), 0);
        };
        tokio::join!(served, asks);
    }
}
