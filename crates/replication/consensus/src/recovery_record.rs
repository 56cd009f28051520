//! What the replicated state knows about the last recovery from the loss of a majority.

use crate::inner::Inner;
use crate::records;
use holdfast_machine::{SystemKey, Unavailable, View as _};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// First byte of the stored form.
const FORMAT: u8 = 1;

/// The value of the [`SystemKey::Recovery`] row. The default stands for a cluster that was never recovered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecoveryRecord {
    /// Counts the recoveries of this cluster. A node that knows a lower number was left behind.
    pub(crate) number: u64,
    /// The node that formed the new cluster, and the last entry that it kept.
    pub(crate) from: (u64, u64),
    /// Members that were left behind in any recovery, with their addresses. They stay reachable, so that they learn of
    /// it.
    pub(crate) left_behind: BTreeMap<u64, String>,
    /// Members that get a vote once they have caught up.
    pub(crate) get_vote: BTreeSet<u64>,
}

impl RecoveryRecord {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![FORMAT])
            .expect("numbers and strings always encode")
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let rest = bytes.strip_prefix(&[FORMAT])?;
        postcard::from_bytes(rest).ok()
    }
}

/// The record as applied here, and the index at which it was written.
pub(crate) fn read(inner: &Inner) -> Result<(u64, RecoveryRecord), Unavailable> {
    let Some(row) = inner
        .state
        .view()
        .get(&SystemKey::Recovery.to_bytes())
        .map_err(|fault| Unavailable::Stopped(fault.to_string()))?
    else {
        return Ok((0, RecoveryRecord::default()));
    };
    match RecoveryRecord::from_bytes(&row.value) {
        Some(record) => Ok((row.written_at, record)),
        None => Err(Unavailable::Stopped("the recovery record is unreadable".to_owned())),
    }
}

/// Replaces the record that was written at `replaces`. Does nothing if it has changed since.
pub(crate) async fn put(inner: &Inner, replaces: u64, record: &RecoveryRecord) {
    records::put_row(inner, SystemKey::Recovery, replaces, record.to_bytes()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_form_matches_golden_bytes() {
        let record = RecoveryRecord {
            number: 2,
            from: (4, 300),
            left_behind: BTreeMap::from([(1, "a:1".to_owned())]),
            get_vote: BTreeSet::from([5]),
        };
        let golden = b"\x01\x02\x04\xac\x02\x01\x01\x03a:1\x01\x05";
        assert_eq!(record.to_bytes(), golden);
        assert_eq!(RecoveryRecord::from_bytes(golden), Some(record));
        assert_eq!(RecoveryRecord::from_bytes(&[2, 0]), None);
    }
}
