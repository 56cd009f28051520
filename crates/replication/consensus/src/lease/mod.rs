//! Read leases: a holder answers linearizable reads from its own state. `DESIGN.md` explains the rules, and
//! `tests/lease_model.rs` shows that each is needed.
//!
//! - `promise.rs`: a voter does not vote for some time after it has acknowledged a leader.
//! - `grants.rs`: within these promises the leader grants leases, and commits only what every holder has received.
//! - `holder.rs`, `pending_entries.rs`: a holder checks each read against the entries that it has received but not applied.
//! - `renewal.rs`: the messages between them.
//!
//! All times are readings of [`Host::lease_clock`] on this node.

mod grants;
mod holder;
mod pending_entries;
mod promise;
mod renewal;

pub(crate) use promise::{resume, store};
pub(crate) use renewal::{committed, recall, run, serve_recall, serve_request, status};

use crate::host::Host;
use crate::raft_types::{Entry, LeaderId, Payload};
use crate::timing::millis;
use grants::Grants;
use holder::Holder;
use holdfast_machine::ReadSet;
use holdfast_types::NodeId;
use parking_lot::{Mutex, RwLock};
use promise::Promise;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum difference in percent between the rates of two nodes' monotonic clocks with which read leases are safe.
pub const CLOCK_DRIFT_PERCENT_MAX: u32 = 5;
/// Maximum time for which a leader can ask a voter not to vote.
const PROMISE_MAX: Duration = Duration::from_secs(60);

/// Which members hold read leases besides the leader. If both sets are empty, all do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadLeases {
    /// Holders by node id.
    pub nodes: BTreeSet<NodeId>,
    /// Holders by region label.
    pub regions: BTreeSet<String>,
}

impl ReadLeases {
    pub(crate) fn includes(&self, node: NodeId, region: &str) -> bool {
        let is_everyone = self.nodes.is_empty() && self.regions.is_empty();
        is_everyone || self.nodes.contains(&node) || self.regions.contains(region)
    }
}

/// A time on this node's clock that ends before `time` has passed on any other node's.
fn less_drift(time: Duration) -> Duration {
    time - time / 16
}

/// The leases that a leader grants between two recalls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Round {
    leader: LeaderId,
    number: u64,
}

/// This node's part in read leases. With the setting off, it only keeps the promises that a leader asks for.
///
/// `grants` is locked before `holder`.
pub(crate) struct Leases {
    host: Arc<dyn Host>,
    node: u64,
    /// The promise that this node asks for as the leader, while the setting is on.
    length: Duration,
    is_on: AtomicBool,
    /// Whether it asks for a lease as a follower.
    is_holder: AtomicBool,
    /// Whether the setting was ever on in this process. Leases outlast the setting, so their bookkeeping never stops.
    is_tracking: AtomicBool,
    /// Notified when the setting is turned on.
    turned_on: Notify,
    promise: Mutex<Promise>,
    grants: Mutex<Grants>,
    /// Notified when a holder has received entries or has given back its lease.
    progress: Notify,
    holder: RwLock<Holder>,
    local_reads: AtomicU64,
    fallbacks: AtomicU64,
}

impl Leases {
    pub(crate) fn new(host: Arc<dyn Host>, node: u64, length: Duration) -> Self {
        // Messages and the stored row have whole milliseconds.
        let length = Duration::from_millis(millis(length.min(PROMISE_MAX)));
        Self {
            host,
            node,
            length,
            is_on: AtomicBool::new(false),
            is_holder: AtomicBool::new(false),
            is_tracking: AtomicBool::new(false),
            turned_on: Notify::new(),
            promise: Mutex::default(),
            grants: Mutex::new(Grants::new(length)),
            progress: Notify::new(),
            holder: RwLock::default(),
            local_reads: AtomicU64::new(0),
            fallbacks: AtomicU64::new(0),
        }
    }

    #[cfg(test)]
    pub(crate) fn off() -> Arc<Self> {
        let host = Arc::new(crate::host::SystemHost);
        Arc::new(Self::new(host, 0, Duration::ZERO))
    }

    /// Changes the setting of this node, which is in `region`. Granted leases stay valid until they expire.
    pub(crate) fn configure(&self, setting: Option<&ReadLeases>, region: &str) {
        if setting.is_some() {
            self.is_tracking.store(true, Ordering::SeqCst);
            self.turned_on.notify_one();
        }
        let is_holder = setting.is_some_and(|setting| setting.includes(NodeId(self.node), region));
        self.is_holder.store(is_holder, Ordering::SeqCst);
        self.is_on.store(setting.is_some(), Ordering::SeqCst);
    }

    fn is_on(&self) -> bool {
        self.is_on.load(Ordering::SeqCst)
    }

    fn is_tracking(&self) -> bool {
        self.is_tracking.load(Ordering::SeqCst)
    }

    pub(crate) fn now(&self) -> Duration {
        self.host.lease_clock()
    }

    /// The promise that this node asks for with each append request; zero if the setting is off.
    pub(crate) fn promise_ms(&self) -> u32 {
        if self.is_on() { self.length_ms() } else { 0 }
    }

    fn length_ms(&self) -> u32 {
        u32::try_from(millis(self.length)).unwrap_or(u32::MAX)
    }

    /// Makes the promise that a leader has asked for. If it cannot, the request must not be acknowledged.
    pub(crate) fn promise(&self, leader: LeaderId, promise_ms: u32) -> bool {
        let length = Duration::from_millis(u64::from(promise_ms));
        length.is_zero()
            || length <= PROMISE_MAX && self.promise.lock().make(leader, self.now() + length)
    }

    /// For how long this node must not vote.
    pub(crate) fn promise_left(&self) -> Duration {
        self.promise.lock().left(self.now())
    }

    /// Whether this node's vote may take effect, also one for itself. If so, it makes no more promises to earlier leaders.
    pub(crate) fn may_vote(&self, candidate: LeaderId, is_transfer: bool) -> bool {
        self.promise.lock().vote(candidate, is_transfer, self.now())
    }

    /// Records that a follower has the log up to `index`. `sent_at` is the time of the request, if it asked for a promise.
    pub(crate) fn acknowledge(
        &self,
        leader: LeaderId,
        id: u64,
        index: u64,
        sent_at: Option<Duration>,
    ) {
        if self.is_tracking() {
            self.grants.lock().acknowledge(leader, id, index, sent_at);
            self.progress.notify_waiters();
        }
    }

    /// For how long at most a holder keeps this entry from being committed; `None` if none does.
    pub(crate) fn blocked_for(&self, index: u64) -> Option<Duration> {
        if !self.is_tracking() {
            return None;
        }
        let grants = self.grants.lock();
        let now = self.now();
        Some(grants.blocked_until(index, now)? - now)
    }

    /// Waits until every holder has received this entry, or its lease has run out. Raft must not learn of an
    /// acknowledgement of the entry before.
    pub(crate) async fn released(&self, index: u64) {
        loop {
            let progress = self.progress.notified();
            let Some(wait) = self.blocked_for(index) else {
                return;
            };
            let _ran_out = tokio::time::timeout(wait, progress).await;
        }
    }

    /// Ends the granting of this leadership for good, and returns whether no lease is left. Only then may it be
    /// transferred, because voters ignore their promises in that election.
    pub(crate) fn end_for_transfer(&self, leader: LeaderId) -> bool {
        // Also with the setting off, which can be turned on before the election.
        let Some(round) = self.grants.lock().end(leader) else {
            return false;
        };
        self.holder.write().recall(round);
        self.blocked_for(u64::MAX).is_none()
    }

    /// Notes what entries change, before they are appended to this node's log. Returns whether they must be
    /// [released](Self::released).
    pub(crate) fn note(&self, entries: &[Entry]) -> bool {
        let mut holder = self.holder.write();
        // Decided under the lock, so that the floor of the first lease covers every entry that is not tracked.
        if !self.is_tracking() {
            if let Some(last) = entries.last() {
                holder.pending.reset(last.log_id.index);
            }
            return false;
        }
        for entry in entries {
            let command = match &entry.payload {
                Payload::Normal(command) => Some(&command.0[..]),
                Payload::Blank | Payload::Membership(_) => None,
            };
            holder.pending.note(entry.log_id.index, command);
        }
        true
    }

    /// Notes that the log now ends at this index.
    pub(crate) fn note_truncation(&self, last: u64) {
        self.holder.write().pending.reset(last);
    }

    /// This node's leadership, while its own lease confirms it.
    pub(crate) fn own_leadership(&self) -> Option<LeaderId> {
        let leader = self.is_on().then(|| self.holder.read().leader(self.now()))?;
        leader.filter(|leader| leader.node_id == self.node)
    }

    /// See [`holdfast_machine::Replica::has_read_lease`].
    pub(crate) fn is_usable(&self, applied: impl FnOnce() -> u64) -> bool {
        if !self.is_on() {
            return false;
        }
        let applied = applied();
        self.holder.read().covers(applied, self.now())
    }

    /// See [`holdfast_machine::Replica::confirm_read`].
    pub(crate) fn confirm(&self, index: u64, reads: &ReadSet) -> bool {
        let holder = self.holder.read();
        let is_confirmed =
            holder.covers(index, self.now()) && !holder.pending.touches(index, reads);
        drop(holder);
        let count = if is_confirmed { &self.local_reads } else { &self.fallbacks };
        count.fetch_add(1, Ordering::Relaxed);
        is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margin_covers_the_stated_drift() {
        let time = Duration::from_millis(300);
        assert!(less_drift(time) * (100 + CLOCK_DRIFT_PERCENT_MAX) / 100 < time);
    }

    #[test]
    fn holders_are_chosen_by_id_or_region() {
        assert!(ReadLeases::default().includes(NodeId(1), "eu"));
        let chosen = ReadLeases {
            nodes: BTreeSet::from([NodeId(1)]),
            regions: BTreeSet::from(["us".to_owned()]),
        };
        assert!(chosen.includes(NodeId(1), "eu") && chosen.includes(NodeId(2), "us"));
        assert!(!chosen.includes(NodeId(2), "eu"));
    }
}
