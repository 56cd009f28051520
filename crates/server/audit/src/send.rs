//! Sends the records of a spool to another system, and again after an outage.

use crate::settings::{Endpoint, Remote};
use crate::spool::Spool;
use crate::syslog;
use holdfast_connectors::outbound::{HostPort, check_blocked};
use holdfast_connectors::tcp;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixDatagram, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Longest time to connect, and to send one chunk.
const SEND_TIME: Duration = Duration::from_secs(10);
/// First and longest pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum backoff after a failure to send audit records to a remote system.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Socket of the local syslog daemon.
const DEV_LOG: &str = "/dev/log";

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection.
enum Link {
    Stream(Box<dyn Stream>),
    /// Each record is a message of its own, without its length.
    Datagrams(UnixDatagram),
    Http(reqwest::Client),
}

/// Starts the thread that sends. It ends when the spool is closed.
pub(crate) fn start(spool: Arc<Spool>, to: Remote, directory: PathBuf) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let work = move || {
        let host = syslog::host();
        let mut link = None;
        let mut pause = PAUSE;
        loop {
            let sent = spool.next().and_then(|lines| {
                let Some(lines) = lines else { return Ok(None) };
                let send = send(&mut link, &to, &directory, &host, &lines);
                runtime.block_on(async { timeout(SEND_TIME, send).await })??;
                Ok(Some(lines.len()))
            });
            spool.is_undeliverable.store(sent.is_err(), Ordering::Relaxed);
            match sent {
                Ok(None) => break,
                Ok(Some(bytes)) => {
                    if pause > PAUSE {
                        tracing::warn!("audit record delivery resumed");
                    }
                    pause = PAUSE;
                    spool.sent(bytes);
                }
                Err(error) => {
                    if pause == PAUSE {
                        tracing::error!(%error, "cannot deliver audit records, will retry");
                    }
                    link = None;
                    if !spool.pause(pause) {
                        break;
                    }
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    };
    std::thread::Builder::new().name("audit-send".to_owned()).spawn(work)?;
    Ok(())
}

async fn send(
    link: &mut Option<Link>,
    to: &Remote,
    directory: &Path,
    host: &str,
    lines: &[u8],
) -> Result<()> {
    if let Endpoint::Tcp(address) | Endpoint::Tls(address) | Endpoint::Http(address, _) =
        &to.endpoint
    {
        check_blocked(|| HostPort::of(address)).await.map_err(Error::other)?;
    }
    if let Some(Link::Stream(stream)) = link {
        // Writing to a connection that the other side has closed succeeds once, and the records would be lost.
        let mut byte = [0];
        let closed = timeout(Duration::ZERO, stream.read(&mut byte)).await;
        if matches!(closed, Ok(Ok(0) | Err(_))) {
            *link = None;
        }
    }
    let mut connected = match link.take() {
        Some(link) => link,
        None => connect(to, directory).await?,
    };
    let records = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let message = |record: &[u8]| match &to.syslog {
        Some((facility, tag)) => syslog::message(*facility, host, tag, record),
        None => record.to_vec(),
    };
    match &mut connected {
        Link::Stream(stream) => {
            let mut bytes = Vec::with_capacity(lines.len());
            for record in records {
                if to.syslog.is_some() {
                    bytes.extend(syslog::counted(&message(record)));
                } else {
                    bytes.extend_from_slice(record);
                    bytes.push(b'\n');
                }
            }
            stream.write_all(&bytes).await?;
            stream.flush().await?;
        }
        Link::Datagrams(socket) => {
            for record in records {
                match socket.send(&message(record)).await {
                    Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => {
                        socket.send(&message(&shortened(record))).await?;
                    }
                    sent => drop(sent?),
                }
            }
        }
        Link::Http(client) => post(client, &to.endpoint, lines).await?,
    }
    *link = Some(connected);
    Ok(())
}

/// A record in place of one that is too long for the socket. It has the same place in the chain.
fn shortened(record: &[u8]) -> Vec<u8> {
    let record: serde_json::Value = serde_json::from_slice(record).unwrap_or_default();
    let short = serde_json::json!({
        "time": record["time"],
        "type": record["type"],
        "request": { "id": record["request"]["id"], "operation": record["request"]["operation"] },
        "error": "this record is too long for the syslog socket; the node has it",
        "seq": record["seq"],
        "prev": record["prev"],
    });
    short.to_string().into_bytes()
}

async fn connect(to: &Remote, directory: &Path) -> Result<Link> {
    let stream: Box<dyn Stream> = match &to.endpoint {
        Endpoint::DevLog => return connect_unix(Path::new(DEV_LOG)).await,
        Endpoint::Unix(name) => return connect_unix(&directory.join(name)).await,
        Endpoint::Tcp(address) => Box::new(tcp::connect(address).await?),
        Endpoint::Tls(address) => {
            let mut roots = RootCertStore::empty();
            for certificate in CertificateDer::pem_slice_iter(to.ca_pem.as_bytes()) {
                let certificate = certificate.map_err(Error::other)?;
                roots.add(certificate).map_err(Error::other)?;
            }
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let config = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .map_err(Error::other)?
                .with_root_certificates(roots)
                .with_no_client_auth();
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
                .map_err(Error::other)?;
            let stream = tcp::connect(address).await?;
            let connector = TlsConnector::from(Arc::new(config));
            Box::new(connector.connect(name, stream).await?)
        }
        Endpoint::Http(..) => {
            // Fails only when a provider is already installed, which is then used.
            drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
            let mut client = reqwest::Client::builder()
                .tls_backend_rustls()
                .redirect(reqwest::redirect::Policy::none());
            if !to.ca_pem.is_empty() {
                let trusted = reqwest::Certificate::from_pem_bundle(to.ca_pem.as_bytes());
                client = client.tls_certs_only(trusted.map_err(without_url)?);
            }
            return Ok(Link::Http(client.build().map_err(without_url)?));
        }
    };
    Ok(Link::Stream(stream))
}

/// Syslog daemons use datagrams, others streams.
async fn connect_unix(path: &Path) -> Result<Link> {
    let socket = UnixDatagram::unbound()?;
    match socket.connect(path) {
        Ok(()) => Ok(Link::Datagrams(socket)),
        Err(error) if error.raw_os_error() == Some(libc::EPROTOTYPE) => {
            Ok(Link::Stream(Box::new(UnixStream::connect(path).await?)))
        }
        Err(error) => Err(error),
    }
}

/// Sends lines of JSON.
async fn post(client: &reqwest::Client, to: &Endpoint, lines: &[u8]) -> Result<()> {
    let Endpoint::Http(url, authorization) = to else {
        return Err(ErrorKind::InvalidInput.into());
    };
    let mut request =
        client.post(url).header(CONTENT_TYPE, "application/x-ndjson").body(lines.to_vec());
    if !authorization.is_empty() {
        let mut value = HeaderValue::from_bytes(authorization.as_bytes()).map_err(Error::other)?;
        value.set_sensitive(true);
        request = request.header(AUTHORIZATION, value);
    }
    let response = request.send().await.map_err(without_url)?;
    if response.status().is_success() {
        Ok(())
    } else {
        Err(Error::other(format!("status {}", response.status().as_u16())))
    }
}

/// The URL can contain a key.
fn without_url(error: reqwest::Error) -> Error {
    Error::other(error.without_url())
}
