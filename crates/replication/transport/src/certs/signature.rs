//! Verifies what the cluster's certificate authority signed.

use rustls::crypto::aws_lc_rs::default_provider;
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::Pem;

/// Whether one of these authorities (PEM certificates) signed the text.
#[must_use]
pub fn is_signed_by_authority(authorities_pem: &[u8], text: &str, signature: &[u8]) -> bool {
    Pem::iter_from_buffer(authorities_pem)
        .flatten()
        .any(|pem| pem.parse_x509().is_ok_and(|ca| has_signed(&ca, text.as_bytes(), signature)))
}

pub(super) fn has_signed(ca: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let algorithms = default_provider().signature_verification_algorithms.all;
    let key = &ca.public_key().subject_public_key.data;
    // The keys of different algorithms have different lengths or formats, so only the right one can succeed.
    ca.is_ca()
        && algorithms
            .iter()
            .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

#[cfg(test)]
mod tests {
    use super::super::ClusterAuthority;
    use super::*;
    use holdfast_types::NodeId;

    #[test]
    fn only_the_authority_can_sign() {
        let authority = ClusterAuthority::generate("test").unwrap();
        let other = ClusterAuthority::generate("test").unwrap();
        let signature = authority.sign("holdfast: a text").unwrap();
        let by = |pem: &str, text| is_signed_by_authority(pem.as_bytes(), text, &signature);
        assert!(by(authority.cert_pem(), "holdfast: a text"));
        assert!(by(&[other.cert_pem(), authority.cert_pem()].concat(), "holdfast: a text"));
        assert!(!by(authority.cert_pem(), "holdfast: another"));
        assert!(!by(other.cert_pem(), "holdfast: a text"));

        // A node's certificate is trusted for connections, but not for this.
        let node = authority.issue_node(NodeId(1), &[]).unwrap();
        let key = rcgen::KeyPair::from_pem(&node.key_pem).unwrap();
        let forged = rcgen::SigningKey::sign(&key, b"x").unwrap();
        assert!(!is_signed_by_authority(node.cert_pem.as_bytes(), "x", &forged));
    }
}
