//! The PROXY protocol, versions 1 and 2: a header before the first byte of TLS, which names the client.

use ppp::{v1, v2};
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;

/// Maximum size in bytes of a PROXY header of version 1, as the protocol defines it.
const V1_BYTES_MAX: usize = 107;
/// Maximum size in bytes of a PROXY header of version 2, including its extensions (TLVs), which are ignored.
const V2_BYTES_MAX: usize = 4096;
/// The part of a header of version 2 that ends with the length of the rest.
const V2_FIXED_BYTES: usize = 16;
const SIGNATURES: [(Version, &[u8]); 2] =
    [(Version::One, v1::PROTOCOL_PREFIX.as_bytes()), (Version::Two, v2::PROTOCOL_PREFIX)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    One,
    Two,
}

/// The version of the header with which a connection begins, if any. Consumes nothing.
pub(super) async fn peek(stream: &TcpStream, is_expected: bool) -> io::Result<Option<Version>> {
    let mut first = [0; V2_FIXED_BYTES];
    let length = stream.peek(&mut first).await?;
    Ok(version(&first[..length], is_expected))
}

/// A second peek would not wait for more bytes. So a part of a signature, such as `P`, counts as a header where one is
/// expected, and as HTTP elsewhere.
fn version(first: &[u8], is_expected: bool) -> Option<Version> {
    let may_be_part = is_expected && !first.is_empty();
    SIGNATURES.into_iter().find_map(|(version, signature)| {
        let matches = first.starts_with(signature) || (may_be_part && signature.starts_with(first));
        matches.then_some(version)
    })
}

/// Consumes the header and no byte more. Returns the client; `None` if the header names none, as in a health check.
///
/// # Errors
/// `InvalidData` if the header is malformed or too long.
pub(super) async fn read<S: AsyncRead + Unpin>(
    stream: &mut S,
    version: Version,
) -> io::Result<Option<SocketAddr>> {
    match version {
        Version::One => read_v1(stream).await,
        Version::Two => read_v2(stream).await,
    }
}

async fn read_v1<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Option<SocketAddr>> {
    let mut line = Vec::with_capacity(V1_BYTES_MAX);
    while !line.ends_with(b"\n") {
        if line.len() == V1_BYTES_MAX {
            return Err(malformed());
        }
        line.push(stream.read_u8().await?);
    }
    // The parser also ends a line at a space before the line feed.
    if !line.ends_with(b"\r\n") {
        return Err(malformed());
    }
    let header = v1::Header::try_from(line.as_slice()).map_err(|_| malformed())?;
    Ok(match header.addresses {
        v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

async fn read_v2<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<Option<SocketAddr>> {
    let mut fixed = [0; V2_FIXED_BYTES];
    stream.read_exact(&mut fixed).await?;
    let [.., high, low] = fixed;
    let length = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if length > V2_BYTES_MAX {
        return Err(malformed());
    }
    let mut bytes = fixed.to_vec();
    bytes.resize(length, 0);
    stream.read_exact(&mut bytes[V2_FIXED_BYTES..]).await?;
    let header = v2::Header::try_from(bytes.as_slice()).map_err(|_| malformed())?;
    if header.command == v2::Command::Local {
        return Ok(None);
    }
    Ok(match header.addresses {
        v2::Addresses::IPv4(ends) => Some((ends.source_address, ends.source_port).into()),
        v2::Addresses::IPv6(ends) => Some((ends.source_address, ends.source_port).into()),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    })
}

fn malformed() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const IPV4: [u8; 12] = [10, 0, 0, 1, 10, 0, 0, 2, 0, 7, 0, 8];

    fn binary(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let mut header = v2::PROTOCOL_PREFIX.to_vec();
        header.extend([command, family]);
        header.extend(u16::try_from(rest.len()).unwrap().to_be_bytes());
        header.extend(rest);
        header
    }

    /// Reads a header that arrives byte by byte, and checks that what follows it is left.
    async fn client(header: &[u8]) -> io::Result<Option<String>> {
        let (mut sender, mut receiver) = tokio::io::duplex(1);
        let sent = [header, b"rest".as_slice()].concat();
        tokio::spawn(async move { tokio::io::copy(&mut sent.as_slice(), &mut sender).await });
        let client = read(&mut receiver, version(header, true).unwrap()).await?;
        let mut rest = String::new();
        receiver.read_to_string(&mut rest).await?;
        assert_eq!(rest, "rest");
        Ok(client.map(|client| client.to_string()))
    }

    #[tokio::test]
    async fn header_names_the_client_or_nobody() {
        let mut ipv6 = [0; 36];
        (ipv6[15], ipv6[33]) = (1, 7);
        let extended = [IPV4.as_slice(), [0xea, 0, 1, 0].as_slice()].concat();
        for (header, expected) in [
            (b"PROXY TCP4 10.0.0.1 10.0.0.2 7 8\r\n".to_vec(), Some("10.0.0.1:7")),
            (b"PROXY TCP6 ::1 ::2 7 8\r\n".to_vec(), Some("[::1]:7")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN ::1 ::2 7 8\r\n".to_vec(), None),
            (binary(0x21, 0x11, &IPV4), Some("10.0.0.1:7")),
            (binary(0x21, 0x11, &extended), Some("10.0.0.1:7")),
            (binary(0x21, 0x21, &ipv6), Some("[::1]:7")),
            (binary(0x21, 0x00, &[]), None),
            (binary(0x20, 0x00, &[]), None),
            (binary(0x20, 0x11, &IPV4), None),
        ] {
            assert_eq!(client(&header).await.unwrap().as_deref(), expected);
        }
    }

    #[tokio::test]
    async fn malformed_or_oversized_header_is_refused() {
        for header in [
            b"PROXY TCP4 10.0.0.1 10.0.0.2 7\r\n".to_vec(),
            b"PROXY TCP4 10.0.0.1 10.0.0.2 7 8 \n".to_vec(),
            b"PROXY TCP4 ::1 ::2 7 8\r\n".to_vec(),
            b"PROXY \xff\r\n".to_vec(),
            format!("PROXY UNKNOWN {}\r\n", "a".repeat(V1_BYTES_MAX)).into_bytes(),
            binary(0x31, 0x11, &IPV4),
            binary(0x21, 0x21, &IPV4),
            binary(0x21, 0x11, &[0; V2_BYTES_MAX]),
        ] {
            let error = client(&header).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{header:?}");
        }
    }

    #[test]
    fn tls_and_http_are_not_taken_for_a_header() {
        for first in ["", "\x16\x03\x01", "POST /", "PRI * HTTP/2.0", "\r\nGET /"] {
            assert_eq!(version(first.as_bytes(), true), None, "{first:?}");
        }
        assert_eq!(version(b"P", false), None);
        assert_eq!(version(b"P", true), Some(Version::One));
        assert_eq!(version(b"PROXY TCP4", false), Some(Version::One));
    }
}
