//! The certificate of the webhook: from files, or from an authority of its own.
//!
//! The authority is in a Secret, which all replicas share. Each replica makes its own certificate, and enters the authority into
//! the webhook's configuration in Kubernetes if it is not there.

use super::Certificate;
use crate::api::{ApiError, ApiServer};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value as Json, json};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use time::OffsetDateTime;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// How often files and the configuration in Kubernetes are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Lifetimes of the authority and of the certificates that it signs.
const AUTHORITY_DAYS: i64 = 3650;
const CERTIFICATE_DAYS: i64 = 90;
const RENEWAL_INTERVAL: Duration = Duration::from_hours(30 * 24);
/// Attempts to store a new authority, if other replicas do it at the same time.
const ATTEMPTS: u32 = 5;

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Certificate and key are not valid, or do not belong together.
    #[error("{0} has no valid certificate with its key")]
    Invalid(String),
    /// A certificate cannot be created.
    #[error("cannot create a certificate")]
    Create(#[from] rcgen::Error),
    /// The API server refused something.
    #[error("{what}")]
    Api {
        /// What was attempted.
        what: String,
        /// The cause.
        source: ApiError,
    },
}

/// Certificate and key, PEM.
#[derive(Clone, PartialEq, Eq)]
struct Pair {
    certificate: String,
    key: Zeroizing<String>,
}

impl Pair {
    fn tls(&self, from: &str) -> Result<Arc<ServerConfig>, CertificateError> {
        let invalid = || CertificateError::Invalid(from.to_owned());
        let chain = CertificateDer::pem_slice_iter(self.certificate.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| invalid())?;
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(|_| invalid())?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|_| invalid())?
            .with_no_client_auth();
        let config = builder.with_single_cert(chain, key);
        Ok(Arc::new(config.map_err(|_| invalid())?))
    }
}

/// Renews the certificate.
pub(super) struct Keeper {
    source: Certificate,
    current: watch::Sender<Arc<ServerConfig>>,
    /// What the certificate was made from: the files, or the authority.
    known: Pair,
    made: Instant,
}

impl Keeper {
    pub(super) async fn start(source: Certificate) -> Result<Self, CertificateError> {
        let known = origin(&source).await?;
        Ok(Self {
            current: watch::channel(certificate(&source, &known)?).0,
            source,
            known,
            made: Instant::now(),
        })
    }

    /// The settings for new connections.
    pub(super) fn tls(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.current.subscribe()
    }

    /// Keeps everything up to date.
    pub(super) async fn run(&mut self) -> Infallible {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.check().await {
                let error = crate::chain(&error);
                tracing::warn!(%error, "cannot renew the certificate, will retry");
            }
        }
    }

    async fn check(&mut self) -> Result<(), CertificateError> {
        let known = origin(&self.source).await?;
        if known != self.known || self.made.elapsed() > RENEWAL_INTERVAL {
            self.current.send_replace(certificate(&self.source, &known)?);
            self.known = known;
            self.made = Instant::now();
            tracing::info!("using a new certificate");
        }
        Ok(())
    }
}

/// Reads the files, or the webhook's own authority, which the API server trusts afterwards.
async fn origin(source: &Certificate) -> Result<Pair, CertificateError> {
    let (api, name) = match source {
        Certificate::Files { certificate, key } => return read(certificate, key),
        Certificate::Own { api, name } => (api, name),
    };
    let authority = authority(api, &namespace(api)?, name).await?;
    let trusted = trust(api, name, &authority.certificate).await;
    trusted.map_err(|source| CertificateError::Api {
        what: format!("cannot update the MutatingWebhookConfiguration {name}"),
        source,
    })?;
    Ok(authority)
}

fn certificate(source: &Certificate, origin: &Pair) -> Result<Arc<ServerConfig>, CertificateError> {
    let (api, name) = match source {
        Certificate::Files { certificate, .. } => {
            return origin.tls(&certificate.display().to_string());
        }
        Certificate::Own { api, name } => (api, name),
    };
    let namespace = namespace(api)?;
    let issuer = Issuer::from_ca_cert_pem(&origin.certificate, KeyPair::from_pem(&origin.key)?)?;
    let names = ["", ".cluster.local"].map(|suffix| format!("{name}.{namespace}.svc{suffix}"));
    let mut params = parameters("Holdfast webhook", names.to_vec(), CERTIFICATE_DAYS)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let pair = Pair {
        certificate: params.signed_by(&key, &issuer)?.pem(),
        key: Zeroizing::new(key.serialize_pem()),
    };
    pair.tls("the webhook")
}

fn namespace(api: &ApiServer) -> Result<String, CertificateError> {
    api.namespace().map_err(|source| CertificateError::Api {
        what: "cannot find the namespace of this pod".to_owned(),
        source,
    })
}

fn read(certificate: &Path, key: &Path) -> Result<Pair, CertificateError> {
    let read = |path: &Path| {
        holdfast_text::read(path)
            .map_err(|source| CertificateError::File { path: path.to_owned(), source })
    };
    Ok(Pair { certificate: read(certificate)?.to_string(), key: read(key)? })
}

fn parameters(
    subject: &str,
    names: Vec<String>,
    days: i64,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name.push(DnType::CommonName, subject);
    let now = OffsetDateTime::now_utc();
    // Clocks can differ.
    params.not_before = now - time::Duration::hours(1);
    params.not_after = now + time::Duration::days(days);
    Ok(params)
}

/// Reads the authority from its Secret, or creates it.
async fn authority(api: &ApiServer, namespace: &str, name: &str) -> Result<Pair, CertificateError> {
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
    let failed = |source| CertificateError::Api {
        what: format!("cannot read or write the Secret {namespace}/{name}"),
        source,
    };
    for _ in 0..ATTEMPTS {
        // The manifests create it empty, so that the webhook needs rights for only this one.
        let found = api.get(&path).await.map_err(failed)?;
        let mut secret = found.ok_or_else(|| {
            failed(ApiError::Refused { status: 404, message: "it does not exist".to_owned() })
        })?;
        if let Some(pair) = stored(&secret) {
            return Ok(pair);
        }
        let mut params = parameters("Holdfast webhook authority", Vec::new(), AUTHORITY_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = CertifiedIssuer::self_signed(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?;
        let encoded = |text: &str| STANDARD.encode(text);
        secret["data"] = json!({
            "ca.pem": encoded(&issuer.pem()), "ca.key": encoded(&issuer.key().serialize_pem()),
        });
        match api.replace(&path, &secret).await {
            // Another replica was faster.
            Err(error) if error.status() == Some(409) => {}
            Err(error) => return Err(failed(error)),
            Ok(_) => tracing::info!("created the webhook CA"),
        }
    }
    Err(CertificateError::Invalid(format!("the Secret {namespace}/{name}")))
}

fn stored(secret: &Json) -> Option<Pair> {
    let text = |name: &str| {
        let encoded = secret["data"][name].as_str()?;
        String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
    };
    Some(Pair { certificate: text("ca.pem")?, key: Zeroizing::new(text("ca.key")?) })
}

/// Makes the API server trust the authority.
async fn trust(api: &ApiServer, name: &str, ca_pem: &str) -> Result<(), ApiError> {
    let path =
        format!("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/{name}");
    let found = api.get(&path).await?.ok_or_else(|| ApiError::Refused {
        status: 404,
        message: "it does not exist".to_owned(),
    })?;
    let bundle = json!(STANDARD.encode(ca_pem));
    let hooks = found["webhooks"].as_array().cloned().unwrap_or_default();
    let missing =
        hooks.iter().enumerate().filter(|(_, hook)| hook["clientConfig"]["caBundle"] != bundle);
    let operations: Vec<Json> = missing
        .map(|(at, _)| {
            json!({ "op": "add", "path": format!("/webhooks/{at}/clientConfig/caBundle"), "value": bundle })
        })
        .collect();
    if operations.is_empty() {
        return Ok(());
    }
    api.patch(&path, &Json::Array(operations)).await.map(drop)
}
