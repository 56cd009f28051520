//! The byte stream between the LDAP library and a directory.
//!
//! The library decodes BER recursively and without limits, so one deeply nested response would overflow the stack and
//! abort the process. Tenants choose their directories. So the library talks to a socket pair, and a relay handles TLS
//! and passes on only responses within the limits.

use super::{CONNECT_TIMEOUT, Connection, Error, Server};
use crate::outbound;
use ldap3::{LdapConnAsync, LdapConnSettings, StdStream};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpStream, ToSocketAddrs, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::Url;

/// Maximum nesting depth of an LDAP response. Those of the protocol have five levels.
const DEPTH_MAX: usize = 32;
/// Maximum number of bytes that an LDAP server may send per connection, which serves one request.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum number of BER elements that an LDAP server may send per connection.
const ELEMENTS_MAX: usize = 250_000;
/// The StartTLS request of RFC 4511, with message ID 1.
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
const EXTENDED_RESPONSE: u8 = 0x78;
/// Bits of a BER tag.
const CONSTRUCTED: u8 = 0x20;
const CLASS: u8 = 0xc0;
const CONTEXT_CLASS: u8 = 0x80;

/// Connects to the server of a URL at one of these addresses.
pub(super) async fn open(
    server: &Server,
    url: &Url,
    addresses: impl ToSocketAddrs,
) -> Result<Connection, Error> {
    let limit = server.connect_timeout.min(CONNECT_TIMEOUT);
    let opened = timeout(limit, Box::pin(connect(server, url, addresses))).await;
    opened.unwrap_or_else(|_| Err(Error::Connect("timed out".to_owned())))
}

async fn connect(
    server: &Server,
    url: &Url,
    addresses: impl ToSocketAddrs,
) -> Result<Connection, Error> {
    let is_ldaps = url.scheme() == "ldaps";
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let mut remote = crate::tcp::connect(addresses).await.map_err(failed)?;
    remote.set_nodelay(true).map_err(failed)?;
    outbound::check_descriptors().map_err(|why| Error::Connect(why.to_string()))?;
    let (near, far) = UnixStream::pair().map_err(failed)?;
    let mut tasks = JoinSet::new();
    if is_ldaps || server.starttls {
        if !is_ldaps {
            start_tls(&mut remote).await?;
        }
        let connector = TlsConnector::from(Arc::new(server.connection_tls().ok_or(Error::Tls)?));
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| Error::Connect("invalid host name".to_owned()))?;
        let remote = connector.connect(name, remote).await.map_err(failed)?;
        tasks.spawn(relay(far, remote));
    } else {
        tasks.spawn(relay(far, remote));
    }
    let near = StdStream::Unix(near.into_std().map_err(failed)?);
    let settings = LdapConnSettings::new().set_std_stream(near);
    let (connection, ldap) = LdapConnAsync::with_settings(settings, "ldapi:///").await?;
    tasks.spawn(async move { drop(connection.drive().await) });
    Ok(Connection { ldap, timeout: server.timeout, _tasks: tasks })
}

fn failed(error: io::Error) -> Error {
    Error::Connect(outbound::without_certificate_names(error.to_string()))
}

/// Reads without a buffer, so that no plaintext from before the handshake counts as a later response.
async fn start_tls(remote: &mut TcpStream) -> Result<(), Error> {
    remote.write_all(START_TLS).await.map_err(failed)?;
    let response = Limits::new().read(remote).await.map_err(failed)?;
    let result_code = || {
        let (_, message, _) = element(&response)?;
        let (_, _id, rest) = element(message)?;
        let (_, result, _) = element(rest).filter(|(tag, ..)| *tag == EXTENDED_RESPONSE)?;
        Some(element(result)?.1)
    };
    match result_code() {
        Some([0]) => Ok(()),
        Some([code]) => Err(Error::Refused(u32::from(*code))),
        _ => Err(Error::NoAnswer),
    }
}

/// Copies until a side closes or a response exceeds the limits. The library then sees a closed connection.
async fn relay(mut local: UnixStream, remote: impl AsyncRead + AsyncWrite) {
    let (mut requests, mut responses) = local.split();
    let (from_remote, mut to_remote) = tokio::io::split(remote);
    let receive = async {
        let (mut from_remote, mut limits) = (BufReader::new(from_remote), Limits::new());
        while let Ok(response) = limits.read(&mut from_remote).await
            && responses.write_all(&response).await.is_ok()
        {}
    };
    tokio::select! {
        _ = tokio::io::copy(&mut requests, &mut to_remote) => {}
        () = receive => {}
    }
}

/// What a directory may still send on a connection.
struct Limits {
    bytes: usize,
    elements: usize,
}

impl Limits {
    const fn new() -> Self {
        Self { bytes: BYTES_MAX, elements: ELEMENTS_MAX }
    }

    /// Reads one whole message.
    async fn read(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let excessive = || io::Error::other("the response is too large or nested too deeply");
        let mut message = vec![from.read_u8().await?];
        let length = loop {
            message.push(from.read_u8().await?);
            if let Some((_, length, _)) = header(&message) {
                break length;
            }
        };
        let start = message.len();
        let end = start.saturating_add(length);
        self.bytes = self.bytes.checked_sub(end).ok_or_else(excessive)?;
        message.resize(end, 0);
        from.read_exact(&mut message[start..]).await?;
        self.charge(&message, 0, false).ok_or_else(excessive)?;
        Ok(message)
    }

    /// Visits every element that the library could decode. Malformed ones are left for it to refuse.
    fn charge(&mut self, mut bytes: &[u8], depth: usize, in_controls: bool) -> Option<()> {
        while let Some((tag, content, rest)) = element(bytes) {
            self.elements = self.elements.checked_sub(1).filter(|_| depth < DEPTH_MAX)?;
            // The values of controls are octet strings that contain BER again.
            let in_controls = in_controls || depth == 1 && tag & CLASS == CONTEXT_CLASS;
            if tag & CONSTRUCTED != 0 || in_controls && depth <= 3 {
                self.charge(content, depth + 1, in_controls)?;
            }
            bytes = rest;
        }
        Some(())
    }
}

/// The tag and length of an element, and what follows them. Like the library, keeps the low bits of an overlong length.
fn header(bytes: &[u8]) -> Option<(u8, usize, &[u8])> {
    let ([tag, first], rest) = bytes.split_first_chunk()?;
    if *first < 0x80 {
        return Some((*tag, usize::from(*first), rest));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    let length = digits.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    Some((*tag, length, rest))
}

/// The tag and content of an element, and what follows it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, length, rest) = header(bytes)?;
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::net::TcpListener;

    fn wrap(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).unwrap().to_be_bytes();
        [&[tag, 0x84][..], &length, content].concat()
    }

    fn nested(depth: usize) -> Vec<u8> {
        (0..depth).fold(Vec::new(), |inner, _| wrap(0x30, &inner))
    }

    /// A successful bind response, followed by `more`.
    fn bound(more: &[u8]) -> Vec<u8> {
        let result = b"\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00";
        wrap(0x30, &[&result[..], more].concat())
    }

    async fn bind(response: Vec<u8>) -> Result<bool, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Server {
            urls: vec![format!("ldap://{}", listener.local_addr().unwrap())],
            connect_timeout: Duration::from_secs(60),
            timeout: Duration::from_secs(60),
            ..Server::default()
        };
        let directory = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            Limits::new().read(&mut stream).await.unwrap();
            drop(stream.write_all(&response).await);
            stream
        });
        let opened = outbound::Asker::process().scope(Connection::open(&server));
        let result = opened.await?.bind("cn=a", "b").await;
        drop(directory.await.unwrap());
        result
    }

    #[tokio::test]
    async fn excessive_responses_close_the_connection() {
        let control = |value: &[u8]| {
            let control = [wrap(4, b"1.2.840.113556.1.4.319"), wrap(4, value)].concat();
            bound(&wrap(0xa0, &wrap(0x30, &control)))
        };
        assert_eq!(bind(bound(&[])).await, Ok(true));
        assert_eq!(bind(control(&nested(2))).await, Ok(true));
        for response in [
            nested(20_000),
            control(&nested(100)),
            bound(&wrap(0x30, &[4, 0].repeat(ELEMENTS_MAX))),
            b"\x30\x84\x7f\xff\xff\xff".to_vec(),
        ] {
            assert_eq!(bind(response).await, Err(Error::NoAnswer));
        }
    }
}
