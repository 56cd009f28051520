//! The content of a file with the CA certificates of clients, in a form that can leave the node.

use super::{ClientVerifier, certificates};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use holdfast_keys::pem_normalized;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::collections::BTreeSet;

/// The CAs that a listener with mutual TLS trusts.
#[derive(Clone, Debug, Default)]
pub struct ClientCas {
    /// Only the certificates: the file may also contain a private key.
    pub pem: String,
    /// The SHA-256 of each.
    pub fingerprints: BTreeSet<String>,
}

impl ClientCas {
    /// `None` if a listener would refuse the text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        ClientVerifier::requiring(certificates(text)?)?;
        let (text, mut cas) = (pem_normalized(text), Self::default());
        for der in CertificateDer::pem_slice_iter(text.as_bytes()) {
            let der = der.ok()?;
            cas.fingerprints.insert(HEXLOWER.encode(digest(&SHA256, &der).as_ref()));
            cas.pem.push_str("-----BEGIN CERTIFICATE-----\n");
            for line in der.chunks(48) {
                BASE64.encode_append(line, &mut cas.pem);
                cas.pem.push('\n');
            }
            cas.pem.push_str("-----END CERTIFICATE-----\n");
        }
        Some(cas)
    }
}
