//! TLS of connections to directories and databases.

use holdfast_keys::pem_normalized;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use std::sync::{Arc, LazyLock};

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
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
    let roots = if ca_pem.is_empty() {
        SYSTEM_ROOTS.clone()
    } else {
        let mut roots = RootCertStore::empty();
        for der in CertificateDer::pem_slice_iter(pem_normalized(ca_pem).as_bytes()) {
            roots.add(der.ok()?).ok()?;
        }
        roots
    };
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)
        .ok()?;
    let builder = if verify == Verify::Full {
        builder.with_root_certificates(roots)
    } else {
        let issuer = if verify == Verify::Issuer {
            let verifier =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            Some(verifier.build().ok()?)
        } else {
            None
        };
        let lenient = Lenient { issuer, provider };
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(lenient))
    };
    if client_pem.is_empty() {
        return Some(builder.with_no_client_auth());
    }
    let client_pem = pem_normalized(client_pem);
    let chain = CertificateDer::pem_slice_iter(client_pem.as_bytes());
    let chain = chain.collect::<Result<Vec<_>, _>>().ok()?;
    let key = PrivateKeyDer::from_pem_slice(client_pem.as_bytes()).ok()?;
    builder.with_client_auth_cert(chain, key).ok()
}

/// Does not verify the host name, nor the issuer if there is no verifier for it.
#[derive(Debug)]
struct Lenient {
    issuer: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Lenient {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(issuer) = &self.issuer else {
            return Ok(ServerCertVerified::assertion());
        };
        match issuer.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // The name is verified last.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
