//! Passes connections from the requested address to the first node, which listens on loopback.
//!
//! A node thus never serves plain HTTP to a network. And clients are answered only when the root token and `secret/` exist:
//! test harnesses begin at the first 200 from `sys/health`.

use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The address from which the node accepts a PROXY header, so that audit records and CIDR bindings see the client.
pub(super) const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Relay {
    pub(super) listen: SocketAddr,
    pub(super) node: SocketAddr,
}

impl Relay {
    /// The node limits the number of connections. An error only closes the client's connection.
    pub(super) async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(tokio::spawn(self.pass(client))),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    async fn pass(self, mut client: TcpStream) -> std::io::Result<()> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((SOURCE, 0).into())?;
        let mut node = socket.connect(self.node).await?;
        client.set_nodelay(true).and(node.set_nodelay(true))?;
        let ends = [client.peer_addr()?, client.local_addr()?];
        let [(from, from_port), (to, to_port)] = ends.map(|it| (it.ip().to_canonical(), it.port()));
        let family = if from.is_ipv4() { 4 } else { 6 };
        let header = format!("PROXY TCP{family} {from} {to} {from_port} {to_port}\r\n");
        node.write_all(header.as_bytes()).await?;
        copy_bidirectional(&mut client, &mut node).await.map(drop)
    }
}
