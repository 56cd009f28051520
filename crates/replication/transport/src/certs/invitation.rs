//! The token with which a new machine joins a cluster.
//!
//! It authenticates both sides: `authority` lets the new machine recognise the cluster, and `proof` lets the cluster
//! recognise its own tokens before it reads any state. The cluster stores what `id` stands for.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Marks the text as a Holdfast token, so that scanners for leaked secrets find it.
const PREFIX: &str = "hfj.";
/// Length of each part in bytes: nobody can guess 128 bits, and the token stays on one line.
const PART: usize = 16;

/// An invitation. Secret until it is used; there is no `Debug`, so that it is never logged.
pub struct Invitation {
    /// Names the invitation in the cluster's state.
    pub id: [u8; PART],
    /// A keyed hash of the id. Only the cluster can compute it.
    pub proof: [u8; PART],
    /// The fingerprint of the cluster's certificate authority.
    pub authority: [u8; PART],
}

impl Invitation {
    /// The token as text.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let bytes = Zeroizing::new([self.id, self.proof, self.authority].concat());
        Zeroizing::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(&*bytes)))
    }

    /// Parses a token.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().strip_prefix(PREFIX)?;
        let mut bytes = Zeroizing::new([0; PART * 3]);
        let length = URL_SAFE_NO_PAD.decode_slice(text, &mut *bytes).ok()?;
        let (parts, _) = bytes.as_chunks();
        match parts {
            [id, proof, authority] if length == bytes.len() => {
                Some(Self { id: *id, proof: *proof, authority: *authority })
            }
            _ => None,
        }
    }

    /// The fingerprint of an authority: the first half of its certificate's SHA-256. `None` if it is not PEM.
    #[must_use]
    pub fn fingerprint(authority_pem: &str) -> Option<[u8; PART]> {
        let certificate = CertificateDer::from_pem_slice(authority_pem.as_bytes()).ok()?;
        Sha256::digest(&certificate).first_chunk().copied()
    }

    /// The certificate of the authority in what a server showed, if it is the right one. Nothing else in the text is returned,
    /// because an attacker may have added other authorities.
    #[must_use]
    pub fn verified_authority(&self, shown: &str) -> Option<String> {
        if Self::fingerprint(shown) != Some(self.authority) {
            return None;
        }
        let certificate = CertificateDer::from_pem_slice(shown.as_bytes()).ok()?;
        let text = STANDARD.encode(&certificate);
        let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        let (begin, end) = ("-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----");
        Some(format!("{begin}\n{}\n{end}\n", lines.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_authority_is_trusted() {
        let made = |name| crate::ClusterAuthority::generate(name).unwrap();
        let (own, attacker) = (made("own"), made("attacker"));
        let token = Invitation {
            id: [1; PART],
            proof: [2; PART],
            authority: Invitation::fingerprint(own.cert_pem()).unwrap(),
        };
        let both = format!("{}{}", own.cert_pem(), attacker.cert_pem());
        let trusted = token.verified_authority(&both).unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        assert_eq!(der(&trusted), der(own.cert_pem()));
        assert_eq!(trusted.matches("BEGIN").count(), 1);
        assert!(token.verified_authority(attacker.cert_pem()).is_none());
    }

    #[test]
    fn token_survives_its_text_form() {
        let made = Invitation { id: [1; PART], proof: [2; PART], authority: [0xff; PART] };
        let text = made.to_text();
        assert_eq!(*text, "hfj.AQEBAQEBAQEBAQEBAQEBAQICAgICAgICAgICAgICAgL_____________________");
        let parsed = Invitation::parse(&format!(" {}\n", *text)).unwrap();
        assert_eq!(parsed.id, made.id);
        assert_eq!(parsed.proof, made.proof);
        assert_eq!(parsed.authority, made.authority);
        for bad in ["", "hfj.", "hfj.AQEB", &text[4..], &format!("{}A", *text)] {
            assert!(Invitation::parse(bad).is_none(), "{bad}");
        }
    }
}
