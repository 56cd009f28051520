//! Pauses heartbeats and replication on a leader that no quorum acknowledges.
//!
//! If a leader can send but not receive, its messages keep the followers from electing another one. So the gate is closed
//! for one period, open for the next, and so on. openraft's `quorum_loss_probe_interval` can neither wait longer
//! on a starved machine nor end a pause early.
//!
//! A pause ends when a quorum answers pings. The leader can receive then, and the others may be unable to elect anyone
//! without the entries that only it has.

use crate::gossip::PING_INTERVAL;
use crate::inner::{Inner, metrics};
use crate::peers::PeerView;
use crate::raft_types::Raft;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Whether this leader may send append requests.
pub(crate) struct QuorumGate {
    lease: Duration,
    period: Duration,
    /// When a quorum last acknowledged this leader; `None` while this node does not lead or is the only voter.
    acked_at: Mutex<Option<Instant>>,
    /// Lengthens the lease and the closed periods, see `election.rs`.
    patience: Mutex<Duration>,
    /// The lease has ended, but a quorum has answered pings since.
    hears_quorum: AtomicBool,
}

impl QuorumGate {
    pub(crate) const fn new(lease: Duration, period: Duration) -> Self {
        Self {
            lease,
            period,
            acked_at: Mutex::new(None),
            patience: Mutex::new(Duration::ZERO),
            hears_quorum: AtomicBool::new(false),
        }
    }

    pub(crate) fn set_acked_at(&self, acked_at: Option<Instant>) {
        *self.acked_at.lock() = acked_at;
    }

    fn set_patience(&self, patience: Duration) {
        *self.patience.lock() = patience;
    }

    pub(crate) fn patience(&self) -> Duration {
        *self.patience.lock()
    }

    pub(crate) fn is_open(&self, now: Instant) -> bool {
        let Some(acked_at) = *self.acked_at.lock() else {
            return true;
        };
        if self.hears_quorum.load(Ordering::Relaxed) {
            return true;
        }
        let age = now.saturating_duration_since(acked_at);
        let patience = self.patience();
        let Some(over) = age.checked_sub(self.lease + patience) else {
            return true;
        };
        // The followers are patient too, and must get to stand before the gate opens.
        let closed = self.period + patience * 2;
        over.as_nanos() % (closed + self.period).as_nanos().max(1) >= closed.as_nanos()
    }
}

/// Brings the gate of a leader up to date. Called for each heartbeat.
pub(crate) fn update(inner: &Inner, raft: &Raft) {
    let (gate, now) = (&inner.link.gate, Instant::now());
    gate.set_patience(inner.patience.at(now));
    let lease_end = gate.acked_at.lock().map(|at| at + gate.lease);
    let hears = lease_end.is_some_and(|end| end < now && has_heard_quorum(inner, raft, end));
    gate.hears_quorum.store(hears, Ordering::Relaxed);
}

/// Whether a quorum of voters that could acknowledge this leader has answered pings recently, and after `since`.
fn has_heard_quorum(inner: &Inner, raft: &Raft, since: Instant) -> bool {
    let is_good = |view: PeerView| {
        let is_recent = view.answered_at > since && view.answered_at.elapsed() < PING_INTERVAL * 2;
        is_recent && view.in_service && view.rtt < inner.link.gate.lease
    };
    let is_heard = |id: u64| {
        id == inner.node()
            || !inner.link.acknowledged.has_lost(id) && inner.peers.get(id).is_some_and(is_good)
    };
    let membership = metrics(raft).membership_config;
    let mut configs = membership.membership().get_joint_config().iter();
    configs.all(|voters| voters.iter().filter(|id| is_heard(**id)).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_closes_after_lease_and_reopens_periodically() {
        let gate = QuorumGate::new(Duration::from_millis(300), Duration::from_millis(600));
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert!(gate.is_open(at(5_000)), "not the leader");
        gate.set_acked_at(Some(start));
        assert!(gate.is_open(at(0)) && gate.is_open(at(299)));
        assert!(!gate.is_open(at(300)) && !gate.is_open(at(899)));
        assert!(gate.is_open(at(900)) && gate.is_open(at(1_499)));
        assert!(!gate.is_open(at(1_500)));
        gate.set_acked_at(Some(at(1_500)));
        assert!(gate.is_open(at(1_500)));
        gate.set_patience(Duration::from_millis(200));
        assert!(gate.is_open(at(1_999)) && !gate.is_open(at(2_000)));
        assert!(!gate.is_open(at(2_999)) && gate.is_open(at(3_000)));
    }
}
