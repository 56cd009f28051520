//! The connections of a client, and their TLS settings.

use crate::builder::BuildError;
use crate::error::CallError;
use crate::nodes::PROBE_TIME;
use crate::proxy::HttpProxy;
use crate::server_name::ServerName;
use crate::tls_files::{TlsFiles, reloaded_ca, reloaded_identity};
use crate::tpm::{HandshakeKey, TpmKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// Silence after which a client pings a connection that it waits for.
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(800);

/// How often a client that is in use reads its TLS files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct ConnectionPools {
    current: Mutex<CurrentPools>,
    /// As the client was built.
    pub(crate) settings: HttpSettings,
}

/// They are replaced when a TLS file changes, so that no new request uses a connection of a retired CA.
struct CurrentPools {
    settings: HttpSettings,
    http: reqwest::Client,
    http1: Option<reqwest::Client>,
    next_read: Instant,
    has_warned: bool,
}

impl CurrentPools {
    fn new(settings: HttpSettings) -> Result<Self, BuildError> {
        Ok(Self {
            http: settings.client(false)?,
            http1: None,
            settings,
            next_read: Instant::now(),
            has_warned: false,
        })
    }

    /// Each applies alone: a damaged client certificate must not keep a retired CA trusted.
    fn reload(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let [ca, identity] = [reloaded_ca, reloaded_identity].map(|reloaded| {
            if let Some(settings) = reloaded(&self.settings)? {
                *self = Self::new(settings)?;
            }
            Ok(())
        });
        ca.and(identity)
    }
}

impl ConnectionPools {
    pub(crate) fn new(settings: HttpSettings) -> Result<Arc<Self>, BuildError> {
        Ok(Arc::new(Self { current: Mutex::new(CurrentPools::new(settings.clone())?), settings }))
    }

    /// Other pools, with a client certificate.
    pub(crate) fn with_identity(
        &self,
        pem: Vec<u8>,
        files: Vec<PathBuf>,
    ) -> Result<Arc<Self>, BuildError> {
        let mut settings = self.current().settings.clone();
        (settings.client_pem, settings.files.identity) = (Some(pem.into()), files);
        settings.files.identity.dedup();
        Self::new(settings)
    }

    fn current(&self) -> MutexGuard<'_, CurrentPools> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.next_read <= Instant::now() {
            let failure = current.reload().err();
            if let Some(error) = failure.as_ref().filter(|_| !current.has_warned) {
                tracing::warn!(%error, "cannot use a changed TLS file, so its previous content still applies");
            }
            (current.has_warned, current.next_read) =
                (failure.is_some(), Instant::now() + RELOAD_INTERVAL);
        }
        current
    }

    pub(crate) fn http(&self) -> reqwest::Client {
        self.current().http.clone()
    }

    /// For requests that need a connection to themselves, such as WebSockets.
    pub(crate) fn http1(&self) -> Result<reqwest::Client, CallError> {
        let mut current = self.current();
        if current.http1.is_none() {
            current.http1 = current.settings.client(true).ok();
        }
        current.http1.clone().ok_or(CallError::InvalidRequest("cannot set up HTTP and TLS"))
    }
}

struct AnyHost;

impl PartialEq<&str> for AnyHost {
    fn eq(&self, _: &&str) -> bool {
        true
    }
}

/// Sends a request again only if a `GOAWAY` has excluded it. reqwest would also trust `REFUSED_STREAM`, but HAProxy sends
/// that when a node fails in the middle of a request.
fn http2_retries() -> reqwest::retry::Builder {
    reqwest::retry::for_host(AnyHost).no_budget().classify_fn(|attempt| {
        let mut causes = std::iter::successors(attempt.error(), |cause| (*cause).source());
        let cause = causes.find_map(|cause| cause.downcast_ref::<h2::Error>());
        match cause
            .filter(|cause| cause.is_go_away() && cause.is_remote())
            .and_then(h2::Error::reason)
        {
            Some(h2::Reason::NO_ERROR) => attempt.retryable(),
            _ => attempt.success(),
        }
    })
}

/// Settings of connections.
#[derive(Clone)]
pub(crate) struct HttpSettings {
    /// Unix socket for all requests.
    pub(crate) socket: Option<PathBuf>,
    pub(crate) ca_pem: Option<Vec<u8>>,
    pub(crate) client_pem: Option<Zeroizing<Vec<u8>>>,
    pub(crate) files: TlsFiles,
    pub(crate) skip_verify: bool,
    pub(crate) server_name: Option<ServerName>,
    pub(crate) proxy: Option<HttpProxy>,
    pub(crate) timeout: Duration,
    /// Leaves time for other nodes.
    pub(crate) connect_timeout: Duration,
    /// Whether silent HTTP/2 connections are pinged and closed. A health check cannot find the node behind a load balancer.
    pub(crate) pings: bool,
}

impl HttpSettings {
    /// Whether only the given certificate authorities are trusted.
    pub(crate) const fn has_own_authority(&self) -> bool {
        self.ca_pem.is_some() && !self.skip_verify
    }

    /// An HTTP client. WebSockets need HTTP/1.1.
    fn client(&self, http1_only: bool) -> Result<reqwest::Client, BuildError> {
        // Fails only when a provider is already installed, which is then used.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let mut http = reqwest::Client::builder()
            .tls_backend_rustls()
            .tls_version_min(reqwest::tls::Version::TLS_1_2)
            .redirect(reqwest::redirect::Policy::none())
            .retry(http2_retries())
            .no_proxy()
            .tcp_nodelay(true)
            .connect_timeout(self.connect_timeout)
            .pool_idle_timeout(Duration::from_secs(60))
            .timeout(self.timeout)
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
        #[cfg(unix)]
        if let Some(socket) = &self.socket {
            http = http.unix_socket(socket.as_path());
        }
        if let (Some(proxy), None) = (self.proxy.clone(), &self.socket) {
            let host = self.server_name.as_ref().map(|name| name.host.clone());
            http = http.proxy(reqwest::Proxy::custom(move |address| {
                proxy.choose(address, host.as_deref())
            }));
        }
        if let Some(name) = &self.server_name {
            http = http.dns_resolver(name.clone());
        }
        if let Some(pem) = &self.ca_pem {
            let authorities =
                reqwest::Certificate::from_pem_bundle(pem).map_err(|_| BuildError::Authority)?;
            if authorities.is_empty() {
                return Err(BuildError::Authority);
            }
            http = http.tls_certs_only(authorities);
        }
        if let Some(pem) = &self.client_pem {
            http = match custom_key(pem)? {
                Some(key) => http.tls_backend_preconfigured(self.tls(key, pem, http1_only)?),
                None => {
                    let identity = reqwest::Identity::from_pem(pem);
                    http.identity(identity.map_err(|_| BuildError::Certificate)?)
                }
            };
        }
        if self.pings {
            http =
                http.http2_keep_alive_interval(PING_INTERVAL).http2_keep_alive_timeout(PROBE_TIME);
        }
        if http1_only {
            http = http.http1_only();
        }
        if self.skip_verify {
            http = http.tls_danger_accept_invalid_certs(true);
        }
        http.build().map_err(BuildError::Http)
    }

    /// TLS with the key of [`custom_key`].
    fn tls(
        &self,
        key: Arc<dyn SigningKey>,
        pem: &[u8],
        http1_only: bool,
    ) -> Result<ClientConfig, BuildError> {
        let certificates =
            |pem: &[u8]| -> Result<Vec<_>, _> { CertificateDer::pem_slice_iter(pem).collect() };
        let mut roots = RootCertStore::empty();
        let trusted = match &self.ca_pem {
            Some(pem) => certificates(pem).map_err(|_| BuildError::Authority)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        roots.add_parsable_certificates(trusted);
        let chain = certificates(pem).map_err(|_| BuildError::Certificate)?;
        let key = CertifiedKey::new(chain, key);
        let provider = CryptoProvider::get_default().expect("the caller has installed one");
        let mut tls = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_safe_default_protocol_versions()
            .expect("a provider supports TLS 1.2 or 1.3")
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        if self.skip_verify && TpmKey::from_pem(pem).map_err(BuildError::Tpm)?.is_none() {
            let any = AnyServer(tls.crypto_provider().signature_verification_algorithms);
            tls.dangerous().set_certificate_verifier(Arc::new(any));
        }
        tls.alpn_protocols = if http1_only {
            vec![b"http/1.1".to_vec()]
        } else {
            vec![b"h2".to_vec(), b"http/1.1".to_vec()]
        };
        Ok(tls)
    }
}

/// The key of an identity that reqwest cannot use: one in a TPM, or with an X.509 version 1 certificate.
fn custom_key(pem: &[u8]) -> Result<Option<Arc<dyn SigningKey>>, BuildError> {
    if let Some(key) = TpmKey::from_pem(pem).map_err(BuildError::Tpm)? {
        return Ok(Some(Arc::new(HandshakeKey(Arc::new(key)))));
    }
    let leaf = CertificateDer::from_pem_slice(pem).map_err(|_| BuildError::Certificate)?;
    let parsed = rustls::server::ParsedCertificate::try_from(&leaf);
    if !parsed.is_err_and(|error| error.to_string().contains("UnsupportedCertVersion")) {
        return Ok(None);
    }
    // During a rotation, one file changes before the other.
    let is_certified = |public: &[u8]| leaf.windows(public.len()).any(|part| part == public);
    PrivateKeyDer::from_pem_slice(pem)
        .ok()
        .and_then(|key| rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).ok())
        .filter(|key| key.public_key().is_some_and(|public| is_certified(&public)))
        .map(Some)
        .ok_or(BuildError::Certificate)
}

/// For `skip_verify`, which reqwest does not apply to a custom TLS configuration.
#[derive(Debug)]
struct AnyServer(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &rustls::pki_types::ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_tls_file_does_not_hold_back_the_other() {
        let generate = || {
            let made = rcgen::generate_simple_self_signed([]).unwrap();
            [made.cert.pem(), made.cert.pem() + &made.signing_key.serialize_pem()]
        };
        let dir = tempfile::tempdir().unwrap();
        let files = ["ca", "identity"].map(|name| dir.path().join(name));
        let (old, new) = (generate(), generate());
        let client = crate::ClientBuilder::default()
            .addrs(["https://127.0.0.1:1"])
            .ca_cert(old[0].clone())
            .reload_ca_from(&files[0])
            .client_cert(old[1].clone())
            .reload_client_cert_from([&files[1]])
            .build()
            .unwrap();
        for (good, bad, is_deleted) in [(0, 1, false), (1, 0, false), (0, 1, true), (1, 0, true)] {
            let mut pools = CurrentPools::new(client.pools.settings.clone()).unwrap();
            std::fs::write(&files[good], &new[good]).unwrap();
            std::fs::write(&files[bad], "damaged").unwrap();
            if is_deleted {
                std::fs::remove_file(&files[bad]).unwrap();
            }
            assert!(pools.reload().is_err());
            let used =
                [pools.settings.ca_pem.unwrap(), pools.settings.client_pem.unwrap().to_vec()];
            assert!(used[good].starts_with(new[good].as_bytes()), "{good} {is_deleted}");
            assert!(used[bad].starts_with(old[bad].as_bytes()), "{bad} {is_deleted}");
        }
    }
}
