//! Marks a transaction as one attempt of a request that its client may send again. Needs format 18.
//!
//! The mark has the form of an assert, so the transaction's hash covers it. It stays in the log, and is never a row.

use crate::command::{Key, Outcome, Transaction};

/// Begins the key of the assert. It is in the space of system rows, none of which has such a name.
const PREFIX: &[u8] = b"\x02attempt/";

/// What the response to an attempt consists of. The numbers are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ResponseShape {
    /// Nothing but success.
    Empty = 0,
    /// It has data or a credential.
    Content = 1,
    /// The request goes on after this transaction.
    Unfinished = 2,
}

/// The mark of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptMark {
    /// Tells the attempts with one transaction ID apart.
    pub nonce: [u8; 8],
    /// What a repetition can know of its response.
    pub response: ResponseShape,
    /// The transaction takes effect only while cluster time is before this.
    pub deadline_ms: u64,
}

impl AttemptMark {
    /// An attempt that is always late. It keeps all others with its transaction ID from taking effect.
    pub const LATE: Self = Self { nonce: [0; 8], response: ResponseShape::Empty, deadline_ms: 0 };

    /// The form in [`Transaction::asserts`].
    #[must_use]
    pub fn to_assert(self) -> (Key, u64) {
        ([PREFIX, &[self.response as u8], &self.nonce].concat(), self.deadline_ms)
    }

    fn from_assert(key: &[u8], deadline_ms: u64) -> Option<Self> {
        let (response, nonce) = key.strip_prefix(PREFIX)?.split_first()?;
        let shapes = [ResponseShape::Empty, ResponseShape::Content, ResponseShape::Unfinished];
        Some(Self {
            nonce: nonce.try_into().ok()?,
            response: *shapes.get(usize::from(*response))?,
            deadline_ms,
        })
    }

    /// The mark of a transaction, which is its first assert.
    #[must_use]
    pub fn of(txn: &Transaction<impl AsRef<[u8]>>) -> Option<Self> {
        let (key, deadline_ms) = txn.asserts.first()?;
        Self::from_assert(key.as_ref(), *deadline_ms)
    }
}

impl Outcome {
    pub(crate) fn late() -> Self {
        Self::Conflict { key: PREFIX.to_vec() }
    }

    /// Whether the transaction came after the deadline of its [`AttemptMark`].
    #[must_use]
    pub fn is_late(&self) -> bool {
        matches!(self, Self::Conflict { key } if key.starts_with(PREFIX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_that_of_format_18() {
        let mark = AttemptMark {
            nonce: *b"12345678",
            response: ResponseShape::Unfinished,
            deadline_ms: 7,
        };
        let key = b"\x02attempt/\x0212345678";
        assert_eq!(mark.to_assert(), (key.to_vec(), 7));
        assert_eq!(AttemptMark::from_assert(key, 7), Some(mark));
    }
}
