//! Verifies the hash chain of audit files.

use crate::chain::{Checkpoint, Link, check_signature};
use serde_json::Value as Json;

/// The first problem in a chain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A line that is no record of a chain.
    #[error("line {0} is not an audit record, or was altered")]
    NotARecord(u64),
    /// The last line has no end.
    #[error("record {0} is cut off")]
    CutOff(u64),
    /// The hash in the next record does not match.
    #[error("record {0} was altered")]
    Altered(u64),
    /// Records are missing before the end.
    #[error("records {0} to {1} are missing")]
    Missing(u64, u64),
    /// A record has a lower number than the one before.
    #[error("record {0} is repeated or out of order")]
    Repeated(u64),
    /// A checkpoint was not signed by the node.
    #[error("checkpoint {0} has a wrong signature")]
    Signature(u64),
    /// The cluster stored another hash for this record: the file was written anew.
    #[error("record {0} differs from the checkpoint in the cluster")]
    Differs(u64),
    /// The cluster knows later records.
    #[error("records {0} to {1} are missing at the end")]
    MissingAtEnd(u64, u64),
}

/// Reads the lines of one device on one node, in order. They can come from several rotated files.
#[derive(Debug, Default)]
pub struct Verifier {
    /// Number of the first record.
    pub first: Option<u64>,
    /// Number of lines read.
    pub lines: u64,
    /// Number of the last checkpoint.
    pub checkpoint: u64,
    /// Device, node and public key, from the checkpoints.
    pub source: Option<(String, u64, String)>,
    last: Link,
    /// The cluster's checkpoints.
    known: Vec<Checkpoint>,
}

impl Verifier {
    /// A verifier that also compares the records with the cluster's checkpoints.
    #[must_use]
    pub fn new(known: Vec<Checkpoint>) -> Self {
        Self { known, ..Self::default() }
    }

    /// Number of the last record.
    #[must_use]
    pub const fn last(&self) -> u64 {
        self.last.seq
    }

    /// Whether a line directly follows the last one, for example at the beginning of the next file.
    #[must_use]
    pub fn is_followed_by(&self, line: &[u8]) -> bool {
        let record: Option<Json> = serde_json::from_slice(line).ok();
        let prev = record.as_ref().and_then(|record| record.get("prev"));
        self.lines > 0 && prev.and_then(Json::as_str) == Some(&self.last.hash)
    }

    /// Reads a line with its line break.
    ///
    /// # Errors
    /// The first problem, which can be in the previous line.
    pub fn read(&mut self, line: &[u8]) -> Result<(), Problem> {
        self.lines += 1;
        let Some(line) = line.strip_suffix(b"\n") else {
            return Err(Problem::CutOff(self.last.seq + 1));
        };
        let record: Option<Json> = serde_json::from_slice(line).ok();
        let (Some(record), Some(link)) = (record, Link::after(line)) else {
            return Err(Problem::NotARecord(self.lines));
        };
        let expected = self.last.seq + 1;
        if self.first.is_none() {
            self.first = Some(link.seq);
        } else if link.seq > expected {
            return Err(Problem::Missing(expected, link.seq - 1));
        } else if link.seq < expected {
            return Err(Problem::Repeated(link.seq));
        } else if record.get("prev").and_then(Json::as_str) != Some(&self.last.hash) {
            return Err(Problem::Altered(self.last.seq));
        }
        if record.get("type").and_then(Json::as_str) == Some("checkpoint") {
            let source = check_signature(&record).ok_or(Problem::Signature(link.seq))?;
            if self.source.as_ref().is_some_and(|known| *known != source) {
                return Err(Problem::Signature(link.seq));
            }
            self.source = Some(source);
            self.checkpoint = link.seq;
        }
        self.last = link;
        let differs =
            |known: &&Checkpoint| known.seq == self.last.seq && known.hash != self.last.hash;
        if self.known_here().any(|known| differs(&known)) {
            return Err(Problem::Differs(self.last.seq));
        }
        Ok(())
    }

    /// The cluster's checkpoints of this device and node.
    fn known_here(&self) -> impl Iterator<Item = &Checkpoint> {
        let source = self.source.as_ref();
        let is_here = move |known: &&Checkpoint| {
            source.is_some_and(|(device, node, _)| known.device == *device && known.node == *node)
        };
        self.known.iter().filter(is_here)
    }

    /// Checks that the last records are there.
    ///
    /// # Errors
    /// When the cluster knows later records, or its key for the node is another one.
    pub fn finish(&self) -> Result<(), Problem> {
        for known in self.known_here() {
            if self.source.as_ref().is_some_and(|(_, _, key)| *key != known.key) {
                return Err(Problem::Signature(self.checkpoint));
            }
            if known.seq > self.last.seq {
                return Err(Problem::MissingAtEnd(self.last.seq + 1, known.seq));
            }
        }
        Ok(())
    }

    /// Whether the cluster has a checkpoint to compare with.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.known_here().next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::Signer;
    use aws_lc_rs::signature::Ed25519KeyPair;

    fn lines() -> (Vec<Vec<u8>>, Checkpoint) {
        let signer = Signer {
            key: Ed25519KeyPair::generate().unwrap(),
            device: "file_1".to_owned(),
            node: 1,
        };
        let (mut link, mut bytes) = (Link::default(), Vec::new());
        signer.append(&mut link, &mut bytes, 1);
        for number in 2..6 {
            link.append(&format!(r#"{{"a":{number}}}"#), &mut bytes);
        }
        let last = signer.append(&mut link, &mut bytes, 2);
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        (lines.map(<[u8]>::to_vec).collect(), last)
    }

    fn verify(lines: &[Vec<u8>], known: &Checkpoint) -> Result<(), Problem> {
        let mut verifier = Verifier::new(vec![known.clone()]);
        for line in lines {
            verifier.read(line)?;
        }
        verifier.finish()
    }

    #[test]
    fn first_changed_record_is_named() {
        let (lines, known) = lines();
        assert_eq!(verify(&lines, &known), Ok(()));
        assert_eq!(verify(&lines[3..], &known), Ok(()), "after a rotation");
        let changed = |change: &dyn Fn(&mut Vec<Vec<u8>>)| {
            let mut lines = lines.clone();
            change(&mut lines);
            verify(&lines, &known).unwrap_err()
        };
        let edit = changed(&|lines| lines[2][5] ^= 1);
        assert_eq!(edit, Problem::Altered(3));
        let removed = changed(&|lines| drop(lines.drain(2..4)));
        assert_eq!(removed, Problem::Missing(3, 4));
        let tail = changed(&|lines| lines.truncate(4));
        assert_eq!(tail, Problem::MissingAtEnd(5, 6));
        let half = changed(&|lines| lines[5].truncate(9));
        assert_eq!(half, Problem::CutOff(6));
        assert_eq!(changed(&|lines| lines.swap(2, 3)), Problem::Missing(3, 3));
        assert_eq!(changed(&|lines| lines[1] = b"{}\n".to_vec()), Problem::NotARecord(2));
    }

    #[test]
    fn file_written_anew_is_found() {
        let (_, known) = lines();
        let (forged, other) = lines();
        assert_eq!(verify(&forged, &known), Err(Problem::Differs(6)));
        let known = Checkpoint { key: known.key, ..other };
        assert_eq!(verify(&forged, &known), Err(Problem::Signature(6)));
    }
}
