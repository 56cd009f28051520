//! TLS of the listener: certificate and key from files, TLS 1.2 and later, HTTP/2 and HTTP/1.1 by ALPN.

use holdfast_connectors::tls::{ClientVerifier, certificates};
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Files with the certificate chain and the private key, both PEM.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The certificate, followed by its intermediates.
    pub cert_file: PathBuf,
    /// The private key.
    pub key_file: PathBuf,
    /// What clients must present.
    pub clients: ClientCerts,
}

/// Whether a listener asks for client certificates.
#[derive(Clone, Debug)]
pub enum ClientCerts {
    /// It does not ask.
    Disabled,
    /// It accepts any, and none. The `cert` auth method decides whom it trusts.
    Optional,
    /// It requires one from a CA in this PEM file.
    Required(PathBuf),
}

impl TlsFiles {
    /// Reads the files as a listener does.
    pub fn check(&self) -> Result<(), TlsError> {
        load(self).map(drop)
    }
}

/// Why TLS cannot be set up. Each error names the file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file has no certificate.
    #[error("{0} contains no usable PEM certificate")]
    Certificate(PathBuf),
    /// The file has no private key.
    #[error("{0} contains no usable PEM private key")]
    Key(PathBuf),
    /// The key does not belong to the certificate, or one of them is not supported.
    #[error("{cert_file} and {key_file} cannot be used together")]
    Pair {
        /// The certificate.
        cert_file: PathBuf,
        /// The key.
        key_file: PathBuf,
        /// The cause.
        source: rustls::Error,
    },
}

/// The TLS configuration of a listener. Its certificate can be replaced while the listener runs.
pub struct LiveTls(RwLock<Arc<ServerConfig>>);

impl LiveTls {
    pub(crate) fn load(files: &TlsFiles) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self(RwLock::new(load(files)?))))
    }

    /// Uses the files' current contents for new connections.
    ///
    /// # Errors
    /// When they cannot be used. The listener then keeps its certificate.
    pub fn reload(&self, files: &TlsFiles) -> Result<(), TlsError> {
        let config = load(files)?;
        *self.0.write() = config;
        Ok(())
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.read())
    }
}

/// Reads the files and builds the TLS configuration.
fn load(files: &TlsFiles) -> Result<Arc<ServerConfig>, TlsError> {
    let normalized = |bytes: &[u8]| holdfast_keys::pem_normalized(&String::from_utf8_lossy(bytes));
    let cert_pem = normalized(&read(&files.cert_file)?);
    let key_pem = normalized(&Zeroizing::new(read(&files.key_file)?));
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(cert_pem.as_bytes())
        .collect::<Result<_, _>>()
        .ok()
        .filter(|chain: &Vec<_>| !chain.is_empty())
        .ok_or_else(|| TlsError::Certificate(files.cert_file.clone()))?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
        .map_err(|_| TlsError::Key(files.key_file.clone()))?;
    let pair = |source| TlsError::Pair {
        cert_file: files.cert_file.clone(),
        key_file: files.key_file.clone(),
        source,
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(pair)?
        .with_client_cert_verifier(verifier(&files.clients)?)
        .with_single_cert(chain, key)
        .map_err(pair)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Early data can be replayed.
    config.max_early_data_size = 0;
    if matches!(files.clients, ClientCerts::Required(_)) {
        // Resumption skips verification, so a client could keep connecting after its certificate has expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }
    Ok(Arc::new(config))
}

fn verifier(clients: &ClientCerts) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    Ok(match clients {
        ClientCerts::Disabled => Arc::new(NoClientAuth),
        ClientCerts::Optional => Arc::new(ClientVerifier::optional()),
        ClientCerts::Required(ca_file) => Arc::new(
            certificates(&String::from_utf8_lossy(&read(ca_file)?))
                .and_then(ClientVerifier::requiring)
                .ok_or_else(|| TlsError::Certificate(ca_file.clone()))?,
        ),
    })
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let pem = holdfast_text::read_pem(path);
    pem.map(|pem| pem.to_vec()).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}
