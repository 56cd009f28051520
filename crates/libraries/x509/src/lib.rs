//! Verifies the X.509 certificate chains that webpki refuses although they are valid, for the server and the agent.

mod chain;
mod clients;
mod name_constraints;
mod policies;

pub use chain::{Chain, Purpose};
pub use clients::{ClientVerifier, anchor_of, constrain_policies, has_signed};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error};

/// The public key in a certificate of any version.
pub fn public_key(
    certificate: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    match ParsedCertificate::try_from(certificate) {
        Ok(parsed) => Ok(parsed.subject_public_key_info()),
        Err(error) => chain::public_key(certificate).ok_or(error),
    }
}

/// Verifies the signature of a TLS 1.2 handshake with a certificate of any version.
pub fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(certificate)?;
    let mapping = algorithms.mapping.iter();
    let named = mapping
        .filter(|(scheme, _)| *scheme == signature.scheme)
        .flat_map(|(_, algorithms)| algorithms.iter().copied());
    if chain::is_signature(&key, named, message, signature.signature()) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

/// Applies the rules of [`Chain`] to a chain that webpki has refused.
pub fn reconsider(
    error: Error,
    chain: Option<&Chain<'_>>,
    purpose: Purpose,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    match chain.map(|chain| (chain.verify(purpose, now, algorithms.all), chain.is_home_made())) {
        Some((Ok(_), _)) => Ok(()),
        Some((Err(own), true)) => Err(own.into()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests;
