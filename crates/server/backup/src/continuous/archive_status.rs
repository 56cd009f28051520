//! What the cluster knows of a continuous backup. Its position is not stored, because that write would need another segment.

use super::verification::ArchiveVerification;
use crate::schedule;
use holdfast_barrier::snapshot::continuous::SegmentName;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveStatus {
    /// The URL of the folder with the segments.
    pub(crate) folder: String,
    /// The name of the newest anchor; empty before the first.
    pub(crate) anchor: String,
    /// Whether that anchor's chain has ended in a gap.
    pub(crate) is_broken: bool,
    pub(crate) gaps: u64,
    /// Why segments cannot be written, and the cluster time since which changes are not archived.
    pub(crate) failure: Option<(String, u64)>,
}

impl Stored for ArchiveStatus {
    const VERSION: u8 = 1;
}

impl ArchiveStatus {
    pub(crate) fn name(schedule: &str) -> Name {
        schedule::root().with("archive").with(schedule)
    }

    pub(crate) fn load(txn: &mut Txn, schedule: &str) -> Result<Self, TxnError> {
        Ok(txn.load::<Self>(&Self::name(schedule))?.as_deref().cloned().unwrap_or_default())
    }

    pub(crate) fn anchor(&self) -> Option<SegmentName> {
        SegmentName::parse(&self.anchor)
    }
}

/// For each schedule that this node archives, the cluster time before which every change can be restored.
#[derive(Default)]
pub(crate) struct ArchivedUntil(pub(crate) Mutex<BTreeMap<String, Weak<AtomicU64>>>);

/// The metrics of a continuous backup.
pub struct ArchiveHealth {
    pub schedule: String,
    /// How far the backup is behind. Only the leader knows it.
    pub lag_ms: Option<u64>,
    pub gaps: u64,
    pub is_damaged: bool,
}

pub fn health(txn: &mut Txn) -> Result<Vec<ArchiveHealth>, TxnError> {
    let archived = txn.unseal().memory::<ArchivedUntil>().0.lock().clone();
    let mut all = Vec::new();
    // Those that are paused count too, so that an alert can tell that nobody archives them.
    for schedule in schedule::names(txn)? {
        if schedule::load(txn, &schedule)?.is_some_and(|found| found.continuous) {
            let until = archived.get(&schedule).and_then(Weak::upgrade);
            all.push(ArchiveHealth {
                lag_ms: until.map(|ms| txn.now_ms().saturating_sub(ms.load(Ordering::Relaxed))),
                gaps: ArchiveStatus::load(txn, &schedule)?.gaps,
                is_damaged: ArchiveVerification::load(txn, &schedule)?.damage_text().is_some(),
                schedule,
            });
        }
    }
    Ok(all)
}
