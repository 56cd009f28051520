//! Queries TXT records and addresses (RFC 1035). The operating system's functions find only addresses, and ask only its own
//! servers.

use crate::outbound::Filter;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::timeout;

/// A type of records.
struct Type<T> {
    number: u16,
    parse: fn(&[u8]) -> Option<T>,
}

static A: Type<IpAddr> = Type { number: 1, parse: address };
static AAAA: Type<IpAddr> = Type { number: 28, parse: address };
static TXT: Type<String> = Type { number: 16, parse: text };
/// Maximum number of the operating system's DNS servers that are queried. Others are ignored.
const SERVERS_MAX: usize = 3;
/// Longest time to wait for an answer over UDP, which may be lost.
const UDP_TIME: Duration = Duration::from_secs(2);

/// Why a query failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The name is not a domain.
    #[error("not a valid domain")]
    Name,
    /// The asker may not use this server.
    #[error("this namespace may not use the DNS server")]
    Server,
    /// No server answered.
    #[error("no DNS server answered")]
    NoAnswer,
}

/// The texts of a domain's TXT records. Asks `server`, or those of the operating system.
///
/// # Errors
/// When the name is not valid, or no server gives an answer in time.
pub async fn texts(
    name: &str,
    server: Option<SocketAddr>,
    time: Duration,
) -> Result<Vec<String>, Error> {
    records(name, &TXT, server, time).await
}

/// The addresses of a host; none if nobody knows it. Asks `server`, or the operating system.
pub async fn addresses(name: &str, server: Option<SocketAddr>, time: Duration) -> Vec<IpAddr> {
    if server.is_none() {
        return match timeout(time, lookup_host((name, 0))).await {
            Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
            _ => Vec::new(),
        };
    }
    let (old, new) =
        tokio::join!(records(name, &A, server, time), records(name, &AAAA, server, time));
    [new, old].into_iter().flatten().flatten().collect()
}

/// The records of a domain that have this type.
async fn records<T>(
    name: &str,
    kind: &Type<T>,
    server: Option<SocketAddr>,
    time: Duration,
) -> Result<Vec<T>, Error> {
    let servers = match server {
        Some(server) => {
            let permitted = Filter::current().and_then(|filter| filter.check(server.ip()));
            permitted.map_err(|_| Error::Server)?;
            vec![server]
        }
        None => system_servers().await,
    };
    let ask = async {
        for server in servers {
            let query = query(name, kind.number).ok_or(Error::Name)?;
            if let Ok(answer) = exchange(&query, server).await
                && let Some(found) = read(&query, &answer, kind)
            {
                return Ok(found);
            }
        }
        Err(Error::NoAnswer)
    };
    timeout(time, ask).await.unwrap_or(Err(Error::NoAnswer))
}

async fn system_servers() -> Vec<SocketAddr> {
    let text = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
    let server = |line: &str| -> Option<IpAddr> {
        let mut words = line.split_whitespace();
        (words.next() == Some("nameserver")).then(|| words.next()?.parse().ok())?
    };
    text.lines().filter_map(server).take(SERVERS_MAX).map(|ip| SocketAddr::new(ip, 53)).collect()
}

/// A query with a random id. The question begins at byte 12.
fn query(name: &str, kind: u16) -> Option<Vec<u8>> {
    let mut id = [0; 2];
    getrandom::fill(&mut id).ok()?;
    // One question, with recursion.
    let mut query = vec![id[0], id[1], 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.trim_end_matches('.').split('.') {
        let length = u8::try_from(label.len()).ok();
        query.push(length.filter(|length| (1..=63).contains(length))?);
        query.extend_from_slice(label.as_bytes());
    }
    query.push(0);
    query.extend_from_slice(&kind.to_be_bytes());
    query.extend_from_slice(&[0, 1]);
    (query.len() <= 12 + 255 + 4).then_some(query)
}

async fn exchange(query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let own: SocketAddr = if server.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(own).await?;
    // Only answers from this server arrive.
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = vec![0; 4096];
    let length = timeout(UDP_TIME, socket.recv(&mut answer)).await??;
    answer.truncate(length);
    let truncated = answer.get(2).is_some_and(|flags| flags & 2 != 0);
    if !truncated {
        return Ok(answer);
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_u16(length).await?;
    stream.write_all(query).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// Reads an answer. `None` if it is malformed, belongs to another question or reports a failure of the server.
fn read<T>(query: &[u8], answer: &[u8], kind: &Type<T>) -> Option<Vec<T>> {
    let number = |at: usize| Some(u16::from_be_bytes([*answer.get(at)?, *answer.get(at + 1)?]));
    let question = query.get(12..)?;
    let same = answer.get(12..12 + question.len())?.eq_ignore_ascii_case(question);
    let code = answer.get(3)? & 0x0f;
    // 3 means that the domain does not exist.
    if answer.get(..2)? != query.get(..2)? || !same || ![0, 3].contains(&code) {
        return None;
    }
    let mut at = 12 + question.len();
    let mut found = Vec::new();
    for _ in 0..number(6)? {
        at = skip_name(answer, at)?;
        let found_kind = number(at)?;
        let end = at + 10 + usize::from(number(at + 8)?);
        let data = answer.get(at + 10..end)?;
        if found_kind == kind.number {
            found.push((kind.parse)(data)?);
        }
        at = end;
    }
    Some(found)
}

fn skip_name(answer: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *answer.get(at)? {
            0 => return Some(at + 1),
            // A pointer to an earlier name.
            length if length >= 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

/// The address in an A or AAAA record.
fn address(data: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(data).map(IpAddr::from).ok();
    four.or_else(|| <[u8; 16]>::try_from(data).map(IpAddr::from).ok())
}

/// The parts of a TXT record, joined.
fn text(mut data: &[u8]) -> Option<String> {
    let mut joined = Vec::new();
    while let Some((length, rest)) = data.split_first() {
        let (part, rest) = rest.split_at_checked(usize::from(*length))?;
        joined.extend_from_slice(part);
        data = rest;
    }
    Some(String::from_utf8_lossy(&joined).into_owned())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::outbound::Asker;
    use crate::outbound::tests::tenant;

    /// An answer with the records, each with a pointer to the name.
    fn answer(query: &[u8], records: &[&[u8]]) -> Vec<u8> {
        let mut answer = query.to_vec();
        answer[2..4].copy_from_slice(&[0x81, 0x80]);
        answer[7] = u8::try_from(records.len()).unwrap();
        for data in records {
            let kind = query[query.len() - 3];
            answer.extend_from_slice(&[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 60, 0]);
            answer.push(u8::try_from(data.len()).unwrap());
            answer.extend_from_slice(data);
        }
        answer
    }

    /// A server for which every name has two texts and the address 127.0.0.1.
    pub(crate) async fn server() -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let query = &buffer[..length];
                let reply = match query[length - 3] {
                    1 => answer(query, &[b"\x7f\0\0\x01"]),
                    16 => answer(query, &[b"\x01a\x02bc", b"\x01d"]),
                    _ => answer(query, &[]),
                };
                socket.send_to(&reply, client).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn records_come_from_the_chosen_server() {
        let (server, time) = (Some(server().await), Duration::from_secs(5));
        let found = Asker::process().scope(texts("example.com", server, time));
        assert_eq!(found.await.unwrap(), ["abc", "d"]);
        let found = Asker::process().scope(addresses("example.com", server, time));
        assert_eq!(found.await, [IpAddr::from([127, 0, 0, 1])]);
        let refused = tenant(serde_json::json!({})).scope(texts("example.com", server, time));
        assert_eq!(refused.await, Err(Error::Server));
    }

    #[test]
    fn malformed_answers_are_refused() {
        let query = query("example.com", TXT.number).unwrap();
        let whole = answer(&query, &[b"\x01a"]);
        assert!(read(&query, &whole, &TXT).is_some());
        for length in 0..whole.len() {
            assert!(read(&query, &whole[..length], &TXT).is_none(), "{length}");
        }
        let mut other = whole.clone();
        other[0] ^= 1;
        assert!(read(&query, &other, &TXT).is_none());
        assert!(super::query("a..b", TXT.number).is_none());
    }
}
