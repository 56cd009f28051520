//! The database: its address, and whether the connection is encrypted.

use super::BrokerOptions;
use crate::error::Error;
use crate::socket::Stream;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A silent database is asked for a sign of life after this time, then nine times at this interval.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_PERIOD: Duration = Duration::from_secs(10);

/// A database server.
pub(super) struct Upstream {
    place: Place,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// Whether the user trusts whoever answers at this address without TLS.
    pub(super) is_trusted: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Place {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl Upstream {
    pub(super) fn new(options: &BrokerOptions, default_port: u16) -> Result<Self, Error> {
        let place = Place::parse(&options.to, default_port).ok_or_else(|| {
            Error::invalid(
                "--to is not HOST:PORT or the path of a socket: try --to db.example:5432",
            )
        })?;
        let tls = match &place {
            Place::Tcp(host, _) if needs_tls(options, is_local(host)) => {
                let name = ServerName::try_from(host.clone())
                    .map_err(|_| Error::invalid("--to has no valid host name"))?;
                Some((connector(options.to_ca.as_deref())?, name))
            }
            _ => None,
        };
        Ok(Self { place, tls, is_trusted: options.no_tls })
    }

    /// Opens a connection, without TLS yet. Errors name the address.
    pub(super) async fn connect(&self) -> io::Result<Stream> {
        let opened = self.open().await;
        opened.map_err(|error| {
            let place = match &self.place {
                Place::Tcp(host, port) => format!("{host}, port {port}"),
                Place::Unix(path) => path.display().to_string(),
            };
            io::Error::new(error.kind(), format!("{place}: {error}"))
        })
    }

    async fn open(&self) -> io::Result<Stream> {
        Ok(match &self.place {
            Place::Tcp(host, port) => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                stream.set_nodelay(true)?;
                // Applications cannot find out that the database is gone: their connections end here.
                let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE);
                SockRef::from(&stream)
                    .set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE_PERIOD))?;
                Box::new(stream)
            }
            Place::Unix(path) => Box::new(holdfast_os::connect_socket(path).await?),
        })
    }

    pub(super) const fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Starts TLS, if it is used. The protocols differ in when this happens.
    pub(super) async fn encrypt(&self, stream: Stream) -> io::Result<Stream> {
        match &self.tls {
            Some((connector, name)) => {
                let encrypted = connector.connect(name.clone(), stream).await;
                Ok(Box::new(encrypted.map_err(with_hint)?))
            }
            None => Ok(stream),
        }
    }

    /// Whether it is certain who answers, and that nobody else reads what is sent. Other users of this machine can listen at
    /// the database's port while it is down.
    pub(super) const fn is_secure(&self) -> bool {
        self.has_tls() || matches!(self.place, Place::Unix(_))
    }
}

impl Place {
    fn parse(text: &str, default_port: u16) -> Option<Self> {
        if text.contains('/') {
            return Some(Self::Unix(PathBuf::from(text)));
        }
        let has_port = text.ends_with(']') || text.parse::<IpAddr>().is_ok();
        let (host, port) = match text.rsplit_once(':').filter(|_| !has_port) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (text, default_port),
        };
        let host = host.trim_matches(['[', ']']);
        (!host.is_empty()).then(|| Self::Tcp(host.to_owned(), port))
    }
}

fn with_hint(error: io::Error) -> io::Error {
    let text = error.to_string();
    if text.contains("certificate") {
        io::Error::other(format!("{text}: --to-ca names another authority"))
    } else {
        error
    }
}

/// Whether to use TLS. Connections to this machine need it only if the user names the authority.
const fn needs_tls(options: &BrokerOptions, is_local: bool) -> bool {
    options.to_ca.is_some() || !(is_local || options.no_tls)
}

/// Whether a host is this machine.
fn is_local(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.map_or_else(|_| host.eq_ignore_ascii_case("localhost"), |address| address.is_loopback())
}

/// Verifies the server's certificate and name.
fn connector(authority: Option<&Path>) -> Result<TlsConnector, Error> {
    let mut roots = RootCertStore::empty();
    match authority {
        None => {
            let found = rustls_native_certs::load_native_certs();
            roots.add_parsable_certificates(found.certs);
        }
        Some(path) => {
            let failed = || {
                let path = path.display();
                Error::invalid(format!("--to-ca: {path} is not a readable certificate in PEM"))
            };
            let pem = crate::connection::read_pem(path)?;
            for certificate in CertificateDer::pem_slice_iter(&pem) {
                let certificate = certificate.map_err(|_| failed())?;
                roots.add(certificate).map_err(|_| failed())?;
            }
            if roots.is_empty() {
                return Err(failed());
            }
        }
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|_| Error::invalid("cannot set up TLS"))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed() {
        let tcp = |host: &str, port| Some(Place::Tcp(host.to_owned(), port));
        for (text, expected) in [
            ("db.example:5433", tcp("db.example", 5433)),
            ("db.example", tcp("db.example", 5432)),
            ("[::1]:5433", tcp("::1", 5433)),
            ("[::1]", tcp("::1", 5432)),
            ("::1", tcp("::1", 5432)),
            ("/run/db", Some(Place::Unix("/run/db".into()))),
            ("db.example:x", None),
            (":5432", None),
            ("", None),
        ] {
            assert_eq!(Place::parse(text, 5432), expected, "{text}");
        }
        assert!(is_local("localhost") && is_local("127.0.0.2") && is_local("[::1]"));
        assert!(!is_local("localhost.example") && !is_local("10.0.0.1"));
    }
}
