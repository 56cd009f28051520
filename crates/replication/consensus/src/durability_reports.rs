//! What nodes have reported about how far their logs are durable, to detect a node that lost acknowledged data.
//!
//! A disk that is restored from an older image loses its journal too, so the node alone cannot see that a vote or an
//! acknowledged entry is missing. Therefore every node reports its last durable batch in pings, and its peers report
//! back what an earlier process of the same data directory had reported. Vote requests carry the same
//! (`vote_guard.rs`). A node that found less than that when it started quarantines itself, whoever leads.
//!
//! Only reports of *another* process of the same data directory count, so a delayed ping of the running process does no
//! harm. Peers remember reports while they run, and a quarantined node keeps reporting the batch that it lost. When all
//! nodes that know a report stop at the same time, it is forgotten.

use crate::host;
use bytes::Bytes;
use holdfast_proto::peer::v1 as pb;
use holdfast_store::{LogStore, Stores};
use holdfast_types::StoreId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of processes per peer whose durability reports are kept. The running process
/// reports continuously, so it is never evicted.
const PROCESSES_MAX: usize = 8;

/// This node's own report, and those of its peers.
pub(crate) struct DurabilityReports {
    /// Random id of this process.
    process: u64,
    /// The last durable batch when this process started.
    batch_at_start: u64,
    /// The last batch that an earlier process of this data directory reported, as far as peers say.
    batch_reported: AtomicU64,
    by_peer: Mutex<BTreeMap<u64, Vec<Report>>>,
}

/// The last report of one process. Each peer's are in the order in which they were last updated.
struct Report {
    store: StoreId,
    process: u64,
    batch: u64,
}

impl DurabilityReports {
    /// For a process that opened these stores.
    pub(crate) fn new(stores: &Stores) -> Self {
        let mut process = [0; 8];
        host::fill(&mut process);
        Self::starting_at(u64::from_be_bytes(process), stores.log.batches().found)
    }

    pub(crate) const fn starting_at(process: u64, batch_at_start: u64) -> Self {
        Self {
            process,
            batch_at_start,
            batch_reported: AtomicU64::new(0),
            by_peer: Mutex::new(BTreeMap::new()),
        }
    }

    /// This node's report. It includes a batch that was lost, because peers may have restarted since it was reported.
    pub(crate) fn own(&self, log: &LogStore) -> pb::Promise {
        let reported = self.batch_reported.load(Ordering::Relaxed);
        pb::Promise { life: self.process, batch: log.batches().durable.max(reported) }
    }

    /// This process and the last durable batch that it found when it started.
    pub(crate) const fn own_start(&self) -> pb::Promise {
        pb::Promise { life: self.process, batch: self.batch_at_start }
    }

    /// Remembers a peer's report.
    pub(crate) fn record(&self, peer: u64, store: StoreId, report: &pb::Promise) {
        let mut by_peer = self.by_peer.lock();
        let reports = by_peer.entry(peer).or_default();
        let mut batch = report.batch;
        let known =
            reports.iter().position(|known| known.store == store && known.process == report.life);
        if let Some(known) = known {
            batch = batch.max(reports.remove(known).batch);
        } else if reports.len() == PROCESSES_MAX {
            let dropped = reports.remove(0);
            // Another process of the same data directory keeps the highest batch.
            let other = reports.iter_mut().find(|one| one.store == dropped.store);
            if let Some(other) = other {
                other.batch = other.batch.max(dropped.batch);
            }
        }
        reports.push(Report { store, process: report.life, batch });
    }

    /// The highest batch that a peer's data directory had reported in another process than this one; 0 if none did.
    pub(crate) fn of_other_processes(&self, peer: u64, store: StoreId, process: u64) -> u64 {
        let by_peer = self.by_peer.lock();
        let reports = by_peer.get(&peer).into_iter().flatten();
        let others = reports.filter(|one| one.store == store && one.process != process);
        others.map(|one| one.batch).max().unwrap_or(0)
    }

    /// All reports of a peer, to send back to it.
    pub(crate) fn of_peer(&self, peer: u64) -> Vec<pb::Told> {
        let by_peer = self.by_peer.lock();
        let reports = by_peer.get(&peer).into_iter().flatten();
        let messages = reports.map(|one| pb::Told {
            store_id: Bytes::copy_from_slice(&one.store.0),
            promise: Some(pb::Promise { life: one.process, batch: one.batch }),
        });
        messages.collect()
    }

    /// The highest batch that an earlier process of this data directory had reported, by the reports that a peer sent
    /// back.
    pub(crate) fn of_earlier_processes(&self, own_store: StoreId, reports: &[pb::Told]) -> u64 {
        let of_this_store = reports.iter().filter(|one| one.store_id[..] == own_store.0);
        let reports = of_this_store.filter_map(|one| one.promise.as_ref());
        let earlier = reports.filter(|report| report.life != self.process);
        earlier.map(|report| report.batch).max().unwrap_or(0)
    }

    /// Whether a peer's process lacks data that an earlier process of the same data directory had reported as durable.
    pub(crate) fn has_peer_lost_data(
        &self,
        peer: u64,
        store: StoreId,
        start: &pb::Promise,
    ) -> bool {
        self.of_other_processes(peer, store, start.life) > start.batch
    }

    /// Whether this node lacks a batch that an earlier process had reported. For reports of unknown peers: not
    /// remembered.
    pub(crate) fn lacks(&self, reported: u64) -> bool {
        reported > self.batch_at_start
    }

    /// The same for reports of members. Remembered, so that this node goes on reporting the batch.
    pub(crate) fn lacks_remembered(&self, reported: u64) -> bool {
        self.batch_reported.fetch_max(reported, Ordering::Relaxed);
        self.lacks(reported)
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.by_peer.lock().retain(|peer, _| keep(*peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: StoreId = StoreId([1; 16]);

    fn report(process: u64, batch: u64) -> pb::Promise {
        pb::Promise { life: process, batch }
    }

    #[test]
    fn only_other_processes_of_the_same_store_count() {
        let reports = DurabilityReports::starting_at(1, 7);
        assert_eq!(reports.of_other_processes(2, STORE, 10), 0, "no report yet");
        reports.record(2, STORE, &report(10, 5));
        assert_eq!(reports.of_other_processes(2, STORE, 10), 0, "same process");
        assert_eq!(reports.of_other_processes(2, STORE, 11), 5);
        reports.record(2, STORE, &report(11, 6));
        // A delayed report of the earlier process.
        reports.record(2, STORE, &report(10, 4));
        assert_eq!(reports.of_other_processes(2, STORE, 11), 5);
        assert_eq!(reports.of_other_processes(2, STORE, 12), 6);
        let other_store = StoreId([2; 16]);
        assert_eq!(reports.of_other_processes(2, other_store, 12), 0);
        assert_eq!(reports.of_other_processes(3, STORE, 12), 0);
        reports.retain(|peer| peer != 2);
        assert_eq!(reports.of_other_processes(2, STORE, 12), 0);
    }

    #[test]
    fn higher_reported_batch_is_a_loss() {
        let reports = DurabilityReports::starting_at(1, 7);
        assert!(!reports.lacks_remembered(0) && !reports.lacks_remembered(7));
        assert!(reports.lacks_remembered(8));
    }

    #[test]
    fn dropped_process_leaves_its_highest_batch() {
        let reports = DurabilityReports::starting_at(1, 7);
        for process in 0..100 {
            reports.record(2, STORE, &report(process, 1000 - process));
        }
        assert_eq!(reports.by_peer.lock()[&2].len(), PROCESSES_MAX);
        assert_eq!(reports.of_other_processes(2, STORE, 100), 1000);
    }
}
