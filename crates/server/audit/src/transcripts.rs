//! Signed transcripts of key ceremonies, as a file that can be verified without a connection.
//!
//! Each line is a JSON object that describes a ceremony, except the last one: it contains a hash of each line before it, and
//! the signatures. So a changed line can be named.
//!
//! Two keys sign: the cluster's key for reports, and its certificate authority, if the cluster has that key. Only unsealed nodes have
//! them. Operators can let the cluster sign reports, but with another beginning.

use crate::report::key_pair;
use aws_lc_rs::signature::{ED25519, KeyPair, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_barrier::AuditKey;
use holdfast_types::{Date, rfc3339};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The last line of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedTranscripts {
    /// When the cluster signed, RFC 3339.
    pub time: String,
    /// SHA-256 hashes of the lines, hexadecimal.
    lines: Vec<String>,
    /// The cluster's public key, base64.
    pub key: String,
    /// Signature of [`Self::text`] by the cluster's certificate authority, base64. Empty if the cluster does not have its key.
    authority_signature: String,
    /// Signature by `key` of everything else.
    signature: String,
}

/// Why a file with transcripts is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranscriptsError {
    /// The last line is missing or was changed.
    #[error(
        "the last line, with the signature, was changed or is missing, or this is no file with transcripts"
    )]
    Signature,
    /// A line was changed.
    #[error("line {0} was changed after the cluster had signed it")]
    Line(usize),
    /// There are more or fewer lines than were signed.
    #[error("{found} transcripts were found, but {signed} were signed")]
    Count {
        /// Lines in the file.
        found: usize,
        /// Signed lines.
        signed: usize,
    },
}

fn hash(line: &str) -> String {
    hex::encode(Sha256::digest(line))
}

impl SignedTranscripts {
    /// Signs lines. `authority` signs a text as the certificate authority, if the cluster has its key.
    pub fn sign<E>(
        audit_key: AuditKey<'_>,
        lines: &[String],
        now_ms: u64,
        authority: impl FnOnce(&str) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Self, E> {
        let pair = key_pair(audit_key);
        let mut signed = Self {
            time: rfc3339(Date::from_unix_ms(now_ms)),
            lines: lines.iter().map(|line| hash(line)).collect(),
            key: BASE64.encode(pair.public_key().as_ref()),
            authority_signature: String::new(),
            signature: String::new(),
        };
        let by_authority = authority(&signed.text())?;
        signed.authority_signature = BASE64.encode(by_authority.unwrap_or_default());
        let signature = pair.sign(signed.whole_text().as_bytes());
        signed.signature = BASE64.encode(signature.as_ref());
        Ok(signed)
    }

    /// The file.
    #[must_use]
    pub fn file(&self, lines: &[String]) -> String {
        let last = serde_json::to_string(self).expect("texts can be encoded");
        lines.iter().chain([&last]).flat_map(|line| [line, "\n"]).collect()
    }

    /// Checks that a file is as it was signed by the owner of [`Self::key`]. Compare the key with the cluster's, or verify the
    /// signature of its authority.
    ///
    /// # Errors
    /// When any byte was changed.
    pub fn verify(file: &str) -> Result<(Vec<&str>, Self), TranscriptsError> {
        let mut lines: Vec<&str> = file.split_inclusive('\n').collect();
        let last = lines
            .pop()
            .and_then(|last| last.strip_suffix('\n'))
            .ok_or(TranscriptsError::Signature)?;
        let signed: Self = serde_json::from_str(last).map_err(|_| TranscriptsError::Signature)?;
        // The same values can be written differently.
        let is_same = serde_json::to_string(&signed).is_ok_and(|text| text == last);
        if !is_same || !signed.is_valid() {
            return Err(TranscriptsError::Signature);
        }
        let lines: Vec<&str> = lines.iter().map(|line| line.trim_end_matches('\n')).collect();
        let mut pairs = (1..).zip(lines.iter().zip(&signed.lines));
        if let Some((number, _)) = pairs.find(|(_, (line, signed))| hash(line) != **signed) {
            return Err(TranscriptsError::Line(number));
        }
        if lines.len() != signed.lines.len() {
            return Err(TranscriptsError::Count { found: lines.len(), signed: signed.lines.len() });
        }
        Ok((lines, signed))
    }

    /// The signature of the certificate authority, if there is one.
    #[must_use]
    pub fn authority_signature(&self) -> Option<Vec<u8>> {
        let signature = BASE64.decode(&self.authority_signature).ok();
        signature.filter(|signature| !signature.is_empty())
    }

    /// The text that the certificate authority signs.
    #[must_use]
    pub fn text(&self) -> String {
        format!(
            "holdfast ceremony transcripts\n{}\n{}\n{}",
            self.key,
            self.time,
            self.lines.join("\n")
        )
    }

    fn whole_text(&self) -> String {
        format!("{}\n{}", self.text(), self.authority_signature)
    }

    fn is_valid(&self) -> bool {
        let (Ok(key), Ok(signature)) = (BASE64.decode(&self.key), BASE64.decode(&self.signature))
        else {
            return false;
        };
        let key = UnparsedPublicKey::new(&ED25519, key);
        key.verify(self.whole_text().as_bytes(), &signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_memory::SecretKey;
    use std::convert::Infallible;

    fn signed(audit_key: u8) -> String {
        let key = SecretKey::from_bytes(&mut [audit_key; 32]);
        let lines = [r#"{"number":1}"#, r#"{"number":2}"#].map(str::to_owned);
        let authority = |_: &str| Ok::<_, Infallible>(Some(vec![1, 2, 3]));
        let Ok(signed) = SignedTranscripts::sign(AuditKey::new(&key), &lines, 1, authority);
        signed.file(&lines)
    }

    #[test]
    fn every_changed_byte_is_found() {
        let file = signed(7);
        let (lines, _) = SignedTranscripts::verify(&file).unwrap();
        assert_eq!(lines, [r#"{"number":1}"#, r#"{"number":2}"#]);
        for at in 0..file.len() {
            let mut changed = file.clone().into_bytes();
            changed[at] ^= 1;
            let changed = String::from_utf8(changed).unwrap();
            let why = SignedTranscripts::verify(&changed).unwrap_err();
            // Each of the two lines has twelve bytes.
            if at < 25 && at != 12 {
                assert_eq!(why, TranscriptsError::Line(1 + at / 13), "byte {at}");
            }
        }
    }

    #[test]
    fn missing_and_added_lines_are_found() {
        let file = signed(7);
        let (first, rest) = file.split_once('\n').unwrap();
        let removed = SignedTranscripts::verify(rest).unwrap_err();
        assert_eq!(removed, TranscriptsError::Line(1));
        let (_, last) = rest.split_once('\n').unwrap();
        let only = format!("{first}\n{last}");
        let removed = SignedTranscripts::verify(&only).unwrap_err();
        let expected = TranscriptsError::Count { found: 1, signed: 2 };
        assert_eq!(removed, expected);
        for text in ["", "\n", "{}\n", first, &file[..file.len() - 1]] {
            let refused = SignedTranscripts::verify(text).unwrap_err();
            assert_eq!(refused, TranscriptsError::Signature, "{text}");
        }
    }

    /// Operators choose the digest of a report, so it must not be taken for a transcript.
    #[test]
    fn signature_of_a_report_is_none_of_transcripts() {
        let key = SecretKey::from_bytes(&mut [7; 32]);
        let file = signed(7);
        let (_, mut forged) = SignedTranscripts::verify(&file).unwrap();
        let digest = crate::report_digest(forged.whole_text().as_bytes());
        forged.signature = crate::sign_report(AuditKey::new(&key), &digest, "", 1).signature;
        let file = forged.file(&[r#"{"number":1}"#, r#"{"number":2}"#].map(str::to_owned));
        let refused = SignedTranscripts::verify(&file).unwrap_err();
        assert_eq!(refused, TranscriptsError::Signature);
    }
}
