//! The header of encrypted records, and the classes of records.
//!
//! ```text
//! byte 0      format (1)
//! byte 1      suite  (1 = XChaCha20-Poly1305)
//! bytes 2-5   term of the key, big endian
//! bytes 6-21  hash of the transaction that writes the record
//! bytes 22-45 nonce, 24 random bytes
//! then        ciphertext and a 16-byte tag
//! ```

use serde::{Deserialize, Serialize};

/// Size of the header.
pub const RECORD_HEADER_LEN: usize = 46;
/// Size that encryption adds: the header and the tag.
pub const RECORD_OVERHEAD: usize = RECORD_HEADER_LEN + 16;
const FORMAT: u8 = 1;

/// What a record contains. Part of the key and of the associated data, so a record of one class cannot be read as
/// another. The numbers are stored: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u16)]
pub enum Class {
    /// Entries of the mount table.
    Mount = 1,
    /// Policies.
    Policy = 2,
    /// Tokens, by HMAC.
    Token = 3,
    /// Accessors, by HMAC. They refer to tokens.
    Accessor = 4,
    /// Children of a token.
    TokenChild = 5,
    /// Leases.
    Lease = 6,
    /// The expiry index, ordered by time.
    Expiry = 7,
    /// Data of a secrets engine, under its mount.
    Engine = 8,
    /// Data of an auth method, under its mount.
    Auth = 9,
    /// Settings of the cluster.
    Config = 10,
    /// Leases of a token.
    TokenLease = 11,
    /// Namespaces and their keys. Only in the root namespace.
    Namespace = 12,
}

impl Class {
    /// The class with this number.
    #[must_use]
    pub const fn from_number(number: u16) -> Option<Self> {
        Some(match number {
            1 => Self::Mount,
            2 => Self::Policy,
            3 => Self::Token,
            4 => Self::Accessor,
            5 => Self::TokenChild,
            6 => Self::Lease,
            7 => Self::Expiry,
            8 => Self::Engine,
            9 => Self::Auth,
            10 => Self::Config,
            11 => Self::TokenLease,
            12 => Self::Namespace,
            _ => return None,
        })
    }

    /// Whether keys of this class begin with an unencrypted big-endian number that orders them.
    #[must_use]
    pub const fn is_ordered(self) -> bool {
        matches!(self, Self::Expiry)
    }
}

/// The cipher of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum Suite {
    /// XChaCha20-Poly1305 with a random 192-bit nonce.
    XChaCha20Poly1305 = 1,
}

/// Hash of a transaction without its values, computed by `Transaction::hash` in `holdfast-machine`.
///
/// Each record contains the hash of the transaction that writes it, and its encryption authenticates the hash. So no other
/// transaction can write the same record again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnHash(pub [u8; 16]);

/// The unencrypted part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// Cipher.
    pub suite: Suite,
    /// Term of its key.
    pub term: u32,
    /// Hash of the transaction that writes the record.
    pub txn: TxnHash,
    /// Random nonce.
    pub nonce: [u8; 24],
}

/// Why bytes are not a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordHeaderError {
    /// Shorter than a header and a tag.
    #[error("the record is truncated")]
    Truncated,
    /// The format byte is not 1.
    #[error("the record's format is unknown")]
    Format,
    /// The suite is unknown to this version.
    #[error("the record's suite is unknown")]
    Suite,
}

impl RecordHeader {
    /// Parses the header of a complete record.
    ///
    /// # Errors
    /// If the record is truncated, or its format or suite is unknown.
    pub fn parse(record: &[u8]) -> Result<Self, RecordHeaderError> {
        if record.len() < RECORD_OVERHEAD {
            return Err(RecordHeaderError::Truncated);
        }
        let (head, _) =
            record.split_first_chunk::<RECORD_HEADER_LEN>().ok_or(RecordHeaderError::Truncated)?;
        if head[0] != FORMAT {
            return Err(RecordHeaderError::Format);
        }
        if head[1] != Suite::XChaCha20Poly1305 as u8 {
            return Err(RecordHeaderError::Suite);
        }
        let (mut txn, mut nonce) = ([0; 16], [0; 24]);
        txn.copy_from_slice(&head[6..22]);
        nonce.copy_from_slice(&head[22..]);
        let term = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
        Ok(Self { suite: Suite::XChaCha20Poly1305, term, txn: TxnHash(txn), nonce })
    }

    /// Encodes the header. All of it except the nonce is associated data.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; RECORD_HEADER_LEN] {
        let mut out = [0; RECORD_HEADER_LEN];
        out[0] = FORMAT;
        out[1] = self.suite as u8;
        out[2..6].copy_from_slice(&self.term.to_be_bytes());
        out[6..22].copy_from_slice(&self.txn.0);
        out[22..].copy_from_slice(&self.nonce);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_has_the_documented_layout() {
        let header = RecordHeader {
            suite: Suite::XChaCha20Poly1305,
            term: 7,
            txn: TxnHash([0xbb; 16]),
            nonce: [0xaa; 24],
        };
        let mut record = header.to_bytes().to_vec();
        assert_eq!(record[..6], [1, 1, 0, 0, 0, 7]);
        assert_eq!(record[6..22], [0xbb; 16]);
        assert_eq!(record[22..], [0xaa; 24]);
        assert_eq!(RecordHeader::parse(&record), Err(RecordHeaderError::Truncated));
        record.extend_from_slice(&[0; 16]);
        assert_eq!(RecordHeader::parse(&record), Ok(header));
        record[1] = 9;
        assert_eq!(RecordHeader::parse(&record), Err(RecordHeaderError::Suite));
    }
}
