//! What the cluster knows of a continuous backup. Its position is not stored, because that write would need another segment.

use super::archive_audit::ArchiveAudit;
use super::schedule;
use holdfast_barrier::snapshot::continuous::SegmentName;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ArchiveStatus {
    /// The URL of the folder with the segments.
    pub(super) folder: String,
    /// The name of the newest anchor; empty before the first.
    pub(super) anchor: String,
    /// Whether that anchor's chain has ended in a gap.
    pub(super) is_broken: bool,
    pub(super) gaps: u64,
    /// Why segments cannot be written, and the cluster time since which changes are not archived.
    pub(super) failure: Option<(String, u64)>,
}

impl Stored for ArchiveStatus {
    const VERSION: u8 = 1;
}

impl ArchiveStatus {
    pub(super) fn name(schedule: &str) -> Name {
        schedule::root().with("archive").with(schedule)
    }

    pub(super) fn load(txn: &mut Txn, schedule: &str) -> Result<Self, TxnError> {
        Ok(txn.load::<Self>(&Self::name(schedule))?.as_deref().cloned().unwrap_or_default())
    }

    pub(super) fn anchor(&self) -> Option<SegmentName> {
        SegmentName::parse(&self.anchor)
    }
}

/// For each schedule that this node archives, the cluster time before which every change can be restored.
#[derive(Default)]
pub(super) struct ArchivedUntil(pub(super) Mutex<BTreeMap<String, Weak<AtomicU64>>>);

/// The metrics of a continuous backup.
pub(crate) struct ArchiveHealth {
    pub(crate) schedule: String,
    /// Only the leader knows it.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) gaps: u64,
    pub(crate) is_damaged: bool,
}

pub(crate) fn health(txn: &mut Txn) -> Result<Vec<ArchiveHealth>, TxnError> {
    let archived = txn.unseal().memory::<ArchivedUntil>().0.lock().clone();
    let mut all = Vec::new();
    // Those that are paused count too, so that an alert can tell that nobody archives them.
    for schedule in schedule::names(txn)? {
        if schedule::load(txn, &schedule)?.is_some_and(|found| found.continuous) {
            let until = archived.get(&schedule).and_then(Weak::upgrade);
            all.push(ArchiveHealth {
                lag_ms: until.map(|ms| txn.now_ms().saturating_sub(ms.load(Ordering::Relaxed))),
                gaps: ArchiveStatus::load(txn, &schedule)?.gaps,
                is_damaged: !ArchiveAudit::load(txn, &schedule)?.damage_text().is_empty(),
                schedule,
            });
        }
    }
    Ok(all)
}
