//! TLS of connections to directories and databases, and of HTTPS with configured CA certificates. It also
//! verifies the certificates of clients, by the same rules.

mod client_cas;

pub use client_cas::ClientCas;
pub use holdfast_x509::{ClientVerifier, Purpose, anchor_of, constrain_policies, has_signed};

use holdfast_keys::pem_normalized;
use holdfast_x509::{Chain, public_key, reconsider, verify_tls12};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use std::sync::{Arc, LazyLock};

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// Which part of a server's certificate is verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verify {
    /// Issuer and host name.
    #[default]
    Full,
    /// Only the issuer.
    Issuer,
    /// Nothing: the connection is encrypted, but can be intercepted.
    Nothing,
}

/// Makes the libraries that build their own TLS settings use the same cryptography. Fails only when a provider is already
/// installed, which is then used.
pub(crate) fn install_provider() {
    drop(aws_lc_rs::default_provider().install_default());
}

/// Settings of a client. `None` if the certificates or the key are not valid PEM. Empty CA certificates stand for those
/// of the operating system, an empty client certificate for none.
pub(crate) fn client(
    ca_pem: &str,
    client_pem: &str,
    versions: &[&'static SupportedProtocolVersion],
    verify: Verify,
) -> Option<ClientConfig> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let keys = provider.key_provider;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::new(ca_pem, verify)?));
    if client_pem.is_empty() {
        return Some(builder.with_no_client_auth());
    }
    let chain = certificates(client_pem)?;
    let key = PrivateKeyDer::from_pem_slice(pem_normalized(client_pem).as_bytes()).ok()?;
    let key = keys.load_private_key(key).ok()?;
    // The library's own comparison refuses a certificate of version 1.
    let certified = public_key(chain.first()?).ok()?;
    if key.public_key().is_some_and(|own| *own != *certified) {
        return None;
    }
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
    Some(builder.with_client_cert_resolver(Arc::new(identity)))
}

/// The certificates in a PEM text. `None` if it is malformed.
#[must_use]
pub fn certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let pem = pem_normalized(pem);
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().ok()
}

/// Applies the rules of the Web PKI, and those of [`Chain`] to what they refuse.
#[derive(Debug)]
struct Verifier {
    verify: Verify,
    roots: Arc<RootCertStore>,
    /// Empty if the roots are those of the operating system.
    configured: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(ca_pem: &str, verify: Verify) -> Option<Self> {
        let configured = certificates(ca_pem)?;
        let roots = if ca_pem.is_empty() {
            Arc::clone(&SYSTEM_ROOTS)
        } else {
            let mut roots = RootCertStore::empty();
            for der in &configured {
                roots.add(der.clone()).ok()?;
            }
            Arc::new(roots)
        };
        Some(Self {
            verify,
            roots,
            configured,
            algorithms: aws_lc_rs::default_provider().signature_verification_algorithms,
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verify == Verify::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let (roots, all) = (&*self.roots, self.algorithms.all);
        let parsed = ParsedCertificate::try_from(certificate);
        let trusted = match &parsed {
            Ok(parsed) => {
                verify_server_cert_signed_by_trust_anchor(parsed, roots, intermediates, now, all)
            }
            Err(error) => Err(error.clone()),
        };
        let chain = Chain::parse(certificate, intermediates, &self.configured);
        let chain = chain.as_ref();
        if let Err(error) = trusted {
            reconsider(error, chain, Purpose::Server, now, &self.algorithms)?;
        }
        if self.verify == Verify::Full && !chain.is_some_and(|chain| chain.has_common_name(name)) {
            match parsed {
                Ok(parsed) => verify_server_name(&parsed, name)?,
                Err(_) if chain.is_some_and(|chain| chain.has_alternative_name(name)) => {}
                Err(_) => return Err(CertificateError::NotValidForName.into()),
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
