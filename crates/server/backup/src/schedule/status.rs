//! The results of a schedule's snapshots, and when the next one is due.

use super::Schedule;
use holdfast_barrier::{Stored, Txn, TxnError};
use serde::{Deserialize, Serialize};

/// Results of scheduled snapshots. Times are in milliseconds since the Unix epoch, 0 = never.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) created_ms: u64,
    pub(super) next_ms: u64,
    /// When the snapshot that is being saved began.
    pub(super) running_ms: u64,
    pub(crate) running_url: String,
    /// The last attempt.
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    /// Its error. If it succeeded: why older snapshots are left, or empty.
    pub(super) error: String,
    /// Number of failures since the last success.
    pub(super) failures: u32,
    /// The last complete snapshot, which was read back.
    pub(crate) saved: Option<Saved>,
}

impl Stored for Status {
    const VERSION: u8 = 1;
}

/// A complete snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) url: String,
    /// Time of its state.
    pub(crate) time_ms: u64,
    pub(crate) index: u64,
    pub(crate) records: u64,
}

impl Status {
    /// Whether the last complete snapshot has other share sets than the cluster.
    pub(super) fn predates_rekey(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        let saved = self.saved.as_ref();
        saved.map_or(Ok(false), |saved| txn.has_rekeyed_since(saved.index, saved.time_ms))
    }

    /// When the next snapshot is due: at once after a rekey or a rotation, unless it waits to repeat a failure.
    pub(crate) fn due_ms(&self, txn: &mut Txn) -> Result<u64, TxnError> {
        let rotated_ms = txn.key_history()?.rotated_ms.min(txn.now_ms());
        let predates_rotation = self.saved.as_ref().is_some_and(|saved| saved.time_ms < rotated_ms);
        if self.failures == 0 && (predates_rotation || self.predates_rekey(txn)?) {
            return Ok(self.next_ms.min(txn.now_ms()));
        }
        Ok(self.next_ms)
    }

    /// Notes that a snapshot begins. It stays due until it ends, so that another leader repeats it after a crash.
    pub(crate) fn begin(&mut self, now_ms: u64, url: &str) {
        self.running_ms = now_ms;
        url.clone_into(&mut self.running_url);
    }

    /// Notes the result and the time of the next snapshot. Failures are repeated sooner.
    pub(crate) fn end(
        &mut self,
        schedule: &Schedule,
        now_ms: u64,
        result: Result<(Saved, Option<String>), String>,
    ) {
        let interval_ms = schedule.interval_s.saturating_mul(1000);
        let started_ms = std::mem::take(&mut self.running_ms);
        self.running_url.clear();
        (self.start_ms, self.end_ms) = (started_ms, now_ms);
        match result {
            Ok((saved, warning)) => {
                self.saved = Some(saved);
                self.failures = 0;
                self.error = warning.unwrap_or_default();
                self.next_ms = started_ms.saturating_add(interval_ms).max(now_ms);
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                self.error = error;
                let wait_ms = 30_000u64 << self.failures.min(16);
                self.next_ms = now_ms.saturating_add(wait_ms.min(interval_ms));
            }
        }
    }
}
