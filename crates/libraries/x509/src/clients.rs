//! Verifies client certificates, including those that webpki refuses although they are valid.

use super::chain::{Chain, Purpose, is_signature};
use super::{public_key, reconsider, verify_tls12};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
};
use std::sync::Arc;
use x509_parser::oid_registry::OID_X509_EXT_POLICY_CONSTRAINTS;

/// The position of the trusted CA to which a valid chain leads, for a certificate that webpki refuses and that is no CA's.
#[must_use]
pub fn anchor_of(
    certificate: &[u8],
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Option<usize> {
    let chain = Chain::parse(certificate, intermediates, trusted).filter(Chain::is_end_entity)?;
    chain.verify(purpose, now, webpki::ALL_VERIFICATION_ALGS).ok()
}

/// Whether a CA has policy constraints. webpki ignores them unless they are critical, so its approval is not enough.
#[must_use]
pub fn constrain_policies(intermediates: &[CertificateDer<'_>]) -> bool {
    let mut parsed =
        intermediates.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed.any(|(_, ca)| ca.extensions().iter().any(|it| it.oid == OID_X509_EXT_POLICY_CONSTRAINTS))
}

/// Whether the key in a certificate has signed a message.
#[must_use]
pub fn has_signed(certificate: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let algorithms = webpki::ALL_VERIFICATION_ALGS.iter().copied();
    public_key(&certificate.into())
        .is_ok_and(|key| is_signature(&key, algorithms, message, signature))
}

/// Decides which clients complete a handshake. A client that sends a certificate must always have its key.
#[derive(Debug)]
pub struct ClientVerifier {
    required: Option<Arc<dyn ClientCertVerifier>>,
    configured: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Accepts any certificate, and none.
    #[must_use]
    pub fn optional() -> Self {
        Self {
            required: None,
            configured: Vec::new(),
            algorithms: aws_lc_rs::default_provider().signature_verification_algorithms,
        }
    }

    /// Requires a certificate from one of these CAs. `None` if there is no CA, or one is malformed.
    #[must_use]
    pub fn requiring(configured: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        for der in &configured {
            roots.add(der.clone()).ok()?;
        }
        let provider = aws_lc_rs::default_provider().into();
        let web_pki = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        Some(Self { required: Some(web_pki.build().ok()?), configured, ..Self::optional() })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.required.as_deref().map_or(&[], ClientCertVerifier::root_hint_subjects)
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if let Some(web_pki) = &self.required
            && let Err(error) = web_pki
                .verify_client_cert(certificate, intermediates, now)
                .and_then(|_| match constrain_policies(intermediates) {
                    true => Err(CertificateError::UnhandledCriticalExtension.into()),
                    false => Ok(()),
                })
        {
            let chain = Chain::parse(certificate, intermediates, &self.configured);
            reconsider(error, chain.as_ref(), Purpose::Client, now, &self.algorithms)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
