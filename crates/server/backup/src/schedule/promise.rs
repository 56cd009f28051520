//! Which files a schedule may delete, apart from what its settings say.
//!
//! Invariant: a file is deleted only by the schedule that wrote it, and only after every retention that was promised for it has
//! passed, unless an operator has asked for that with `prune`.

use super::{Schedule, load, load_status, names, root};
use holdfast_barrier::snapshot::continuous::time_text;
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Which of its location's files a schedule owns, and which it must keep. Times are cluster time in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetentionPromise {
    /// The time and the log index at which the schedule began to write to its location.
    owns_after: (u64, u64),
    hold: Option<RetentionHold>,
    /// When an operator last ended all holds.
    pruned_ms: u64,
    /// The [`time_text`] from which on nothing was deleted; empty before the first deletion.
    pub(crate) floor: String,
    /// The URL of the snapshot of that time.
    pub(crate) floor_url: String,
}

impl Stored for RetentionPromise {
    const VERSION: u8 = 1;
}

/// The files from before one time stay until another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetentionHold {
    pub(crate) before_ms: u64,
    pub(crate) until_ms: u64,
}

impl RetentionHold {
    fn merged(self, other: Self) -> Self {
        Self {
            before_ms: self.before_ms.max(other.before_ms),
            until_ms: self.until_ms.max(other.until_ms),
        }
    }
}

impl RetentionPromise {
    pub(super) fn name(schedule: &str) -> Name {
        root().with("retention").with(schedule)
    }

    pub(crate) fn load(txn: &mut Txn, schedule: &str) -> Result<Self, TxnError> {
        let stored = txn.load::<Self>(&Self::name(schedule))?;
        let mut promise = stored.map(Arc::unwrap_or_clone).unwrap_or_default();
        // Earlier releases know only this time.
        let created_ms = load_status(txn, schedule)?.created_ms;
        promise.owns_after = promise.owns_after.max((created_ms, 0));
        Ok(promise)
    }

    pub(crate) fn store(&self, txn: &mut Txn, schedule: &str) -> Result<(), TxnError> {
        txn.store(&Self::name(schedule), self)
    }

    /// The promise of a schedule that begins at a location now. It owns none of the files that are there already.
    pub(super) fn begin(txn: &Txn) -> Self {
        Self { owns_after: (txn.now_ms(), txn.index()), ..Self::default() }
    }

    /// The time and the index in the names of its files are higher than these.
    pub(crate) fn owns_after(&self) -> (String, u64) {
        (time_text(self.owns_after.0), self.owns_after.1)
    }

    /// Keeps all existing files for this time.
    pub(crate) fn hold_for(&mut self, txn: &Txn, period_ms: u64) {
        let new = RetentionHold {
            before_ms: txn.now_ms(),
            until_ms: txn.now_ms().saturating_add(period_ms),
        };
        self.hold = Some(self.hold.map_or(new, |old| old.merged(new)));
    }

    pub(super) fn end_holds(&mut self, txn: &Txn) {
        let loss_ms = txn.history_loss().map_or(0, |loss| loss.at_ms);
        (self.hold, self.pruned_ms) = (None, txn.now_ms().max(loss_ms));
    }

    /// The hold that applies now. A restore or a quorum recovery begins one, because it may have lost a longer retention.
    pub(crate) fn hold(&self, txn: &Txn, schedule: &Schedule) -> Option<RetentionHold> {
        let since_ms = self.pruned_ms.max(self.owns_after.0);
        let loss = txn.history_loss().filter(|loss| loss.at_ms > since_ms);
        let of_loss = loss.map(|loss| RetentionHold {
            before_ms: loss.at_ms,
            until_ms: loss.at_ms.saturating_add(schedule.window_ms()),
        });
        let all = self.hold.into_iter().chain(of_loss);
        all.filter(|hold| hold.until_ms > txn.now_ms()).reduce(RetentionHold::merged)
    }
}

/// The other schedules that would take the files of this one for their own, if they had the same store.
pub(crate) fn namesakes(
    txn: &mut Txn,
    name: &str,
    schedule: &Schedule,
) -> Result<Vec<(String, Arc<Schedule>)>, TxnError> {
    let mut all = Vec::new();
    for other in names(txn)? {
        if other != name
            && let Some(found) = load(txn, &other)?.filter(|it| it.has_prefix_of(schedule))
        {
            all.push((other, found));
        }
    }
    Ok(all)
}

/// Why a schedule deletes nothing.
pub(crate) fn shared_with(other: &str) -> String {
    format!("schedule {other} has the same folder and file_prefix, so neither deletes anything")
}

/// Before a schedule leaves its location. Its namesakes cannot tell its files from their own.
pub(super) fn leave(txn: &mut Txn, name: &str, schedule: &Schedule) -> Result<(), TxnError> {
    let hold = RetentionPromise::load(txn, name)?.hold(txn, schedule);
    let held_ms = hold.map_or(0, |hold| hold.until_ms - txn.now_ms());
    for (other, _) in namesakes(txn, name, schedule)? {
        let mut promise = RetentionPromise::load(txn, &other)?;
        promise.hold_for(txn, schedule.window_ms().max(held_ms));
        promise.store(txn, &other)?;
    }
    Ok(())
}
