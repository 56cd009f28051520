//! Signatures of reports about audit records.
//!
//! The key belongs to the cluster and is derived from its audit key, so that every unsealed node has it. Besides reports it
//! signs transcripts of ceremonies, and each signed text begins with what it is.

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_barrier::AuditKey;
use holdfast_types::Date;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// A signature of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReportSignature {
    /// The cluster's public key, base64.
    pub key: String,
    /// When the cluster signed, RFC 3339.
    pub time: String,
    /// Display name of the caller who asked for the signature.
    pub signer: String,
    /// Ed25519 signature, base64.
    pub signature: String,
}

/// The SHA-256 hash of a report in hexadecimal.
#[must_use]
pub fn report_digest(report: &[u8]) -> String {
    hex::encode(Sha256::digest(report))
}

pub(crate) fn key_pair(audit_key: AuditKey<'_>) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&*audit_key.signing_seed())
        .expect("any 32 bytes are a seed")
}

/// The public key that verifies the cluster's reports, base64.
#[must_use]
pub fn report_key(audit_key: AuditKey<'_>) -> String {
    BASE64.encode(key_pair(audit_key).public_key().as_ref())
}

/// Signs a report, given by its digest.
#[must_use]
pub fn sign_report(
    audit_key: AuditKey<'_>,
    digest: &str,
    signer: &str,
    now_ms: u64,
) -> ReportSignature {
    let pair = key_pair(audit_key);
    let time = holdfast_types::rfc3339(Date::from_unix_ms(now_ms));
    let signature = pair.sign(signed_text(digest, &time, signer).as_bytes());
    ReportSignature {
        key: BASE64.encode(pair.public_key().as_ref()),
        time,
        signer: signer.to_owned(),
        signature: BASE64.encode(signature.as_ref()),
    }
}

/// The signer's name is last, because it is the only part that could contain a line break.
fn signed_text(digest: &str, time: &str, signer: &str) -> String {
    format!("holdfast report\n{digest}\n{time}\n{signer}")
}

impl ReportSignature {
    /// Whether the owner of [`Self::key`] signed this report. Compare the key with the cluster's.
    #[must_use]
    pub fn is_valid(&self, report: &[u8]) -> bool {
        let text = signed_text(&report_digest(report), &self.time, &self.signer);
        let (Ok(key), Ok(signature)) = (BASE64.decode(&self.key), BASE64.decode(&self.signature))
        else {
            return false;
        };
        UnparsedPublicKey::new(&ED25519, key).verify(text.as_bytes(), &signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_memory::SecretKey;

    #[test]
    fn changed_report_time_or_signer_is_found() {
        let key = SecretKey::from_bytes(&mut [7; 32]);
        let signed = sign_report(AuditKey::new(&key), &report_digest(b"report"), "ann", 1);
        assert_eq!(signed.key, report_key(AuditKey::new(&key)));
        assert!(signed.is_valid(b"report") && !signed.is_valid(b"Report"));
        let change = |change: &dyn Fn(&mut ReportSignature)| {
            let mut signed = signed.clone();
            change(&mut signed);
            signed.is_valid(b"report")
        };
        assert!(!change(&|signed| signed.signer = "bob".to_owned()));
        assert!(!change(&|signed| signed.time.push('0')));
        let other = report_key(AuditKey::new(&SecretKey::from_bytes(&mut [8; 32])));
        assert!(!change(&|signed| signed.key.clone_from(&other)));
    }
}
