//! The format of the replicated state: a number with which different versions of the software run together.
//!
//! A version that changes something that the one before it would misread (a new command, another way to apply one, a new
//! version of a stored record) counts up [`Formats::SUPPORTED`] and names the change in `format_gate.rs`. It uses the change
//! only when [`cluster_format`] has reached the new number. The leader raises that when all members support it. So no node
//! meets an entry that it cannot apply.

use crate::command::{Command, Transaction, Write};
use crate::replica::{StorageFault, View};
use crate::row::SystemKey;
use std::fmt;

/// The format of a cluster without the row [`SystemKey::Format`].
const FIRST: u32 = 1;
/// The highest number in the table of [`FormatGate`](crate::FormatGate).
const NEWEST: u32 = 23;

/// The formats that a version of the software supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Formats {
    /// The oldest one.
    pub oldest: u32,
    /// The newest one.
    pub newest: u32,
}

impl Formats {
    /// Those that this version supports. Always includes the newest format of the version before it.
    pub const SUPPORTED: Self = Self { oldest: FIRST, newest: NEWEST };

    /// Checks that this version can take part in a cluster with this format.
    ///
    /// # Errors
    /// When it cannot. The node must stop.
    pub const fn check(self, format: u32) -> Result<(), UnsupportedFormat> {
        if format < self.oldest || format > self.newest {
            return Err(UnsupportedFormat { format, supported: self });
        }
        Ok(())
    }
}

impl fmt::Display for Formats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "only format {}", self.newest)
        } else {
            write!(f, "formats {} to {}", self.oldest, self.newest)
        }
    }
}

/// This version of the software cannot take part in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the cluster's data has format {format}, but this version of Holdfast supports {supported}: {}", advice(.format, .supported))]
pub struct UnsupportedFormat {
    /// The cluster's format.
    pub format: u32,
    /// What this version supports.
    pub supported: Formats,
}

const fn advice(format: &u32, supported: &Formats) -> &'static str {
    if *format > supported.newest {
        "install the version that the other nodes have"
    } else {
        "a version was left out; install the one before this on all nodes first"
    }
}

/// The cluster's format in this view. It never goes back.
pub fn cluster_format(view: &(impl View + ?Sized)) -> Result<u32, StorageFault> {
    let Some(row) = view.get(&SystemKey::Format.to_bytes())? else {
        return Ok(FIRST);
    };
    parse(&row.value)
        .ok_or_else(|| StorageFault("the row with the cluster's format is corrupt".to_owned()))
}

pub(crate) fn parse(value: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(value.try_into().ok()?))
}

impl<B: AsRef<[u8]>> Command<B> {
    /// The format that this command gives the cluster, if it changes that.
    #[must_use]
    pub fn raises_format(&self) -> Option<u32> {
        match self {
            Self::Transaction(txn) => txn.raises_format(),
            _ => None,
        }
    }
}

impl<B: AsRef<[u8]>> Transaction<B> {
    pub(crate) fn raises_format(&self) -> Option<u32> {
        self.writes.iter().find_map(|write| match write {
            Write::Put(put) if SystemKey::Format.is(write.key()) => parse(put.value.as_ref()),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_format_is_an_error_with_advice() {
        let supported = Formats { oldest: 2, newest: 3 };
        assert_eq!(supported.check(2), Ok(()));
        assert_eq!(supported.check(3), Ok(()));
        let text = |format| supported.check(format).unwrap_err().to_string();
        assert!(text(1).contains("one before this"), "{}", text(1));
        assert!(text(4).contains("other nodes"), "{}", text(4));
    }
}
