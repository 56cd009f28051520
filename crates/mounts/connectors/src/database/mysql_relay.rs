//! TLS for MySQL with the verifier of this crate.
//!
//! The driver takes neither a verifier nor a stream, and its own verifier refuses home-made
//! certificates even if it is told to verify nothing. So the driver talks to a private Unix socket,
//! and a relay adds TLS. The request for TLS is a packet of the login, so the relay renumbers the
//! packets that follow it.

use super::response_limit::{Limited, RESPONSE_BYTES_MAX};
use super::{Error, TIME_MAX};
use crate::outbound::{self, Target};
use mysql_async::{Conn, Opts, OptsBuilder};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::fs::Permissions;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

/// Maximum size of a packet of a MySQL login in bytes.
const PACKET_BYTES_MAX: usize = 64 * 1024;
/// The request for TLS is this many bytes from the start of the client's first packet.
const TLS_REQUEST_BYTES: usize = 32;
/// `CLIENT_SSL`, in the second byte of the capability flags.
const CLIENT_SSL: u8 = 0x08;

/// Connects and logs in. `tls_name` is empty for that of the host. The inner error is the driver's.
pub(super) async fn open(
    options: OptsBuilder,
    tls: ClientConfig,
    tls_name: &str,
    time: Duration,
) -> Result<mysql_async::Result<Conn>, Error> {
    let given = Opts::from(options.clone());
    let host = given.ip_or_hostname();
    let name = if tls_name.is_empty() { host } else { tls_name };
    let name = ServerName::try_from(name.to_owned())
        .map_err(|_| Error::Connect("invalid host name".to_owned()))?;
    let connector = TlsConnector::from(Arc::new(tls));
    let target = Target::Tcp(host, given.tcp_port());
    let opened = outbound::connect(target, |addresses| async move {
        match timeout(time, connect(options, &addresses, connector, name)).await {
            Ok(opened) => opened,
            Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
        }
    });
    Ok(opened.await?)
}

async fn connect(
    options: OptsBuilder,
    addresses: &[SocketAddr],
    connector: TlsConnector,
    name: ServerName<'static>,
) -> mysql_async::Result<Conn> {
    let remote = Limited::tcp(addresses).await?;
    outbound::check_descriptors().map_err(io::Error::other)?;
    let private = Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().permissions(private).tempdir()?;
    let path = directory.path().join("socket");
    let listener = UnixListener::bind(&path)?;
    let options = options
        .ssl_opts(None)
        .socket(Some(path.to_string_lossy()))
        .max_allowed_packet(Some(RESPONSE_BYTES_MAX));
    let relay = Box::pin(async {
        let (mut local, _) = listener.accept().await?;
        let mut remote = log_in(&mut local, remote, connector, name).await?;
        // It ends when the connection is dropped; the limit covers a server that never closes.
        tokio::spawn(timeout(TIME_MAX, async move {
            copy_bidirectional(&mut local, &mut remote).await
        }));
        Ok::<(), mysql_async::Error>(())
    });
    let ((), connection) = futures::future::try_join(relay, Conn::new(options)).await?;
    Ok(connection)
}

/// Relays the login. Only the request for TLS is sent before the handshake.
async fn log_in(
    local: &mut UnixStream,
    mut remote: Limited,
    connector: TlsConnector,
    name: ServerName<'static>,
) -> io::Result<TlsStream<Limited>> {
    let (number, greeting) = read(&mut remote).await?;
    write(local, number, &greeting).await?;
    let (mut number, mut packet) = read(local).await?;
    if packet.len() < TLS_REQUEST_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    packet[1] |= CLIENT_SSL;
    write(&mut remote, number, &packet[..TLS_REQUEST_BYTES]).await?;
    let failed =
        |error: io::Error| io::Error::other(outbound::without_certificate_names(error.to_string()));
    let mut remote = connector.connect(name, remote).await.map_err(failed)?;
    loop {
        write(&mut remote, number.wrapping_add(1), &packet).await?;
        loop {
            let (of_server, response) = read(&mut remote).await?;
            write(local, of_server.wrapping_sub(1), &response).await?;
            match response.as_slice() {
                // Success or an error. Each command numbers its packets anew.
                [0x00 | 0xff, ..] => return Ok(remote),
                // `caching_sha2_password` has found the password in its cache, and expects no reply.
                [0x01, 0x03] => {}
                _ => break,
            }
        }
        (number, packet) = read(local).await?;
    }
}

/// The sequence number and the payload of a packet. Reads nothing beyond it.
async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Zeroizing<Vec<u8>>)> {
    let [low, middle, high, number] = from.read_u32().await?.to_be_bytes();
    let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
    if length > PACKET_BYTES_MAX {
        return Err(io::Error::other("a packet of the login is too large"));
    }
    let mut payload = Zeroizing::new(vec![0; length]);
    from.read_exact(payload.as_mut_slice()).await?;
    Ok((number, payload))
}

async fn write(to: &mut (impl AsyncWrite + Unpin), number: u8, payload: &[u8]) -> io::Result<()> {
    let [low, middle, high, ..] = payload.len().to_le_bytes();
    let packet = Zeroizing::new([&[low, middle, high, number][..], payload].concat());
    to.write_all(&packet).await?;
    to.flush().await
}
