//! TCP connections to hosts with several addresses.

use futures::stream::{FuturesUnordered, StreamExt as _};
use std::io;
use std::time::Duration;
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};

/// Time after which the next address is tried too (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address that accepts. With [`TcpStream::connect`], one that drops packets would use up the
/// caller's timeout. This does not apply the [outbound rules](crate::outbound).
pub async fn connect(host: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let mut addresses = lookup_host(host).await?;
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        attempts.extend(addresses.next().map(TcpStream::connect));
        match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn silent_address_does_not_block_the_next() {
        let listeners = [0, 8].map(|backlog| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket.listen(backlog).unwrap()
        });
        let addresses = listeners.each_ref().map(|one| one.local_addr().unwrap());
        // A listener with a full backlog drops packets.
        let _queued = TcpStream::connect(addresses[0]).await.unwrap();
        let connected = tokio::time::timeout(ATTEMPT_DELAY * 40, connect(&addresses[..])).await;
        assert_eq!(connected.unwrap().unwrap().peer_addr().unwrap(), addresses[1]);
    }
}
