//! Sockets for clients: TCP, with or without TLS, and Unix sockets with a mode.

use crate::config::{Address, TlsFiles};
use crate::connection::read_pem;
use crate::error::Error;
use parking_lot::Mutex;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Maximum number of concurrent connections per agent listener. Further clients wait.
const CONNECTIONS_MAX: usize = 1024;
/// How long a client may take for a handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(60);
/// Pause after the system could not accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A connection of a client.
pub(crate) type Stream = Box<dyn Duplex>;

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// An open socket.
pub(crate) struct Socket(Accepts);

enum Accepts {
    Tcp(TcpListener, Option<Arc<Tls>>),
    Unix { listener: holdfast_os::UnixListener, _file: SocketFile },
}

/// Removes a socket's file when the agent ends.
struct SocketFile {
    path: PathBuf,
    id: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another agent may have replaced it.
        if std::fs::metadata(&self.path).is_ok_and(|file| holdfast_os::file_id(&file) == self.id) {
            drop(std::fs::remove_file(&self.path));
        }
    }
}

impl Socket {
    /// Opens a socket. `user` says in the log what it is for.
    pub(crate) async fn open(address: Address, user: &str) -> Result<Self, Error> {
        let accepts = match address {
            Address::Tcp { address, tls } => {
                let tls = tls.map(Tls::load).transpose()?.map(Arc::new);
                let failed = Error::io(format!("listen on {address}"));
                let listener = TcpListener::bind(address).await.map_err(failed)?;
                tracing::info!(%address, service = user, "service listens");
                Accepts::Tcp(listener, tls)
            }
            Address::Unix { path, mode, owner } => {
                let shown = path.display().to_string();
                let failed = Error::io(format!("listen on {shown}"));
                if holdfast_os::connect_socket(&path).await.is_ok() {
                    return Err(Error::invalid(format!("another process listens on {shown}")));
                }
                let known = std::fs::metadata(&path);
                if known.is_ok_and(|known| !holdfast_os::is_socket(&known)) {
                    let text = format!("{shown} exists and is not a socket");
                    return Err(Error::invalid(text));
                }
                // Nobody else can connect before the socket has its mode and owner.
                let parent = path
                    .parent()
                    .filter(|parent| !parent.as_os_str().is_empty())
                    .unwrap_or_else(|| std::path::Path::new("."));
                let private = holdfast_os::runtime_dir(parent, ".holdfast-").map_err(&failed)?;
                let first = private.path().join("s");
                let listener = holdfast_os::bind_socket(&first, mode, [owner.user, owner.group])
                    .map_err(&failed)?;
                let id = holdfast_os::file_id(&std::fs::metadata(&first).map_err(&failed)?);
                std::fs::rename(&first, &path).map_err(failed)?;
                tracing::info!(path = shown, service = user, "service listens");
                Accepts::Unix { listener, _file: SocketFile { path, id } }
            }
        };
        Ok(Self(accepts))
    }

    /// The port of a TCP socket.
    pub(crate) fn port(&self) -> Option<u16> {
        match &self.0 {
            Accepts::Tcp(listener, _) => listener.local_addr().ok().map(|address| address.port()),
            Accepts::Unix { .. } => None,
        }
    }

    /// Passes each connection to a function, until this is cancelled.
    pub(crate) async fn serve<F>(self, serve: impl Fn(Stream) -> F + Clone + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else {
                return;
            };
            let serve = serve.clone();
            let accepted = match &self.0 {
                Accepts::Tcp(listener, tls) => listener.accept().await.map(|(stream, _)| {
                    let tls = tls.clone();
                    tokio::spawn(async move {
                        let _place = place;
                        // A delay is the only consequence of a failure.
                        drop(stream.set_nodelay(true));
                        let Some(tls) = tls else {
                            return serve(Box::new(stream)).await;
                        };
                        let handshake = TlsAcceptor::from(tls.current()).accept(stream);
                        match timeout(HANDSHAKE_TIME, handshake).await {
                            Ok(Ok(stream)) => serve(Box::new(stream)).await,
                            Ok(Err(error)) => log_refusal(&error),
                            Err(_) => {}
                        }
                    })
                }),
                Accepts::Unix { listener, .. } => listener.accept().await.map(|(stream, _)| {
                    tokio::spawn(async move {
                        let _place = place;
                        serve(Box::new(stream)).await;
                    })
                }),
            };
            if let Err(error) = accepted {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Logs at most one refused client certificate per second.
fn log_refusal(error: &std::io::Error) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock();
    if let Some(rustls::Error::NoCertificatesPresented | rustls::Error::InvalidCertificate(_)) =
        error.get_ref().and_then(|cause| cause.downcast_ref())
        && last.is_none_or(|last| last.elapsed().as_secs() > 0)
    {
        *last = Some(Instant::now());
        let is_old = error.to_string().contains("UnsupportedCertVersion");
        let hint = is_old.then_some("reissue the client certificate as X.509 version 3");
        tracing::warn!(%error, hint, "TLS handshake refused");
    }
}

static RELOADS: AtomicU64 = AtomicU64::new(0);

/// Makes each listener read its certificate, its key and its clients' CAs before the next handshake.
pub(crate) fn reload_certificates() {
    RELOADS.fetch_add(1, Ordering::Relaxed);
}

/// When the certificate's file was changed, and the number of reloads.
type TlsVersion = (Option<SystemTime>, u64);

/// A certificate that is read again when its file changes.
struct Tls {
    files: TlsFiles,
    current: Mutex<(TlsVersion, Arc<ServerConfig>)>,
}

impl Tls {
    fn load(files: TlsFiles) -> Result<Self, Error> {
        let current = Mutex::new((changed(&files), read(&files)?));
        Ok(Self { files, current })
    }

    fn current(&self) -> Arc<ServerConfig> {
        let mut current = self.current.lock();
        let time = changed(&self.files);
        if time != current.0 {
            current.0 = time;
            match read(&self.files) {
                Ok(config) => current.1 = config,
                Err(error) => tracing::error!(%error, "keeping the previous certificate"),
            }
        }
        Arc::clone(&current.1)
    }
}

fn changed(files: &TlsFiles) -> TlsVersion {
    let time = std::fs::metadata(&files.certificate).and_then(|file| file.modified());
    (time.ok(), RELOADS.load(Ordering::Relaxed))
}

fn read(files: &TlsFiles) -> Result<Arc<ServerConfig>, Error> {
    let invalid = || {
        Error::invalid("tls_cert_file and tls_key_file are not a certificate and its key in PEM")
    };
    let certificate = read_pem(&files.certificate)?;
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&certificate)
        .collect::<Result<_, _>>()
        .map_err(|_| invalid())?;
    let key = PrivateKeyDer::from_pem_slice(&read_pem(&files.key)?).map_err(|_| invalid())?;
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites.clone_from(&files.cipher_suites);
    let provider = Arc::new(provider);
    let clients = match &files.client_authority {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let pem = read_pem(path)?;
            let roots = CertificateDer::pem_slice_iter(&pem)
                .flatten()
                .filter(|der| RootCertStore::empty().add(der.clone()).is_ok());
            let verifier = holdfast_x509::ClientVerifier::requiring(roots.collect());
            let missing = || Error::invalid("tls_client_ca_file has no certificate in PEM");
            Arc::new(verifier.ok_or_else(missing)?)
        }
    };
    let versions: Vec<_> =
        files.cipher_suites.iter().map(rustls::SupportedCipherSuite::version).collect();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions)
        .map_err(|_| invalid())?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)
        .map_err(|_| invalid())?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
