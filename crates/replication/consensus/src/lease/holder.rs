//! This node's own lease.

use super::grants::Grant;
use super::pending_entries::Pending;
use super::{Round, less_drift};
use crate::raft_types::LeaderId;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
struct Lease {
    round: Round,
    until: Duration,
    floor: u64,
}

/// This node as the holder of a lease. While the lease lasts, every committed entry above its floor is in this node's log.
#[derive(Debug, Default)]
pub(super) struct Holder {
    lease: Option<Lease>,
    /// The last round that was recalled. A grant of it or of an earlier one may still be on its way.
    recalled: Option<Round>,
    pub(super) pending: Pending,
}

impl Holder {
    /// Takes a grant. It counts from the request, because nobody knows how long the answer took.
    pub(super) fn accept(&mut self, grant: Grant, asked_at: Duration) {
        let is_recalled = self.lease.is_some_and(|lease| Some(lease.round) <= self.recalled);
        assert!(!is_recalled, "a recalled lease is not held");
        let until = asked_at + less_drift(grant.duration);
        if Some(grant.round) > self.recalled && self.lease.is_none_or(|old| old.until < until) {
            self.lease = Some(Lease { round: grant.round, until, floor: grant.floor });
        }
    }

    pub(super) fn recall(&mut self, round: Round) {
        self.recalled = self.recalled.max(Some(round));
        self.lease = self.lease.filter(|lease| lease.round > round);
    }

    /// Whether the lease can be used now with a view at this index.
    pub(super) fn covers(&self, index: u64, now: Duration) -> bool {
        self.lease.is_some_and(|lease| now < lease.until && index >= lease.floor)
    }

    /// The leader that granted the lease, if it lasts. No later one has been elected.
    pub(super) fn leader(&self, now: Duration) -> Option<LeaderId> {
        let lease = self.lease.filter(|lease| now < lease.until)?;
        Some(lease.round.leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const fn grant(number: u64) -> Grant {
        let leader = LeaderId { term: 2, node_id: 1 };
        Grant { round: Round { leader, number }, duration: ms(160), floor: 7 }
    }

    #[test]
    fn lease_begins_at_its_floor_and_ends_before_the_grant() {
        let mut holder = Holder::default();
        holder.accept(grant(0), ms(1000));
        assert!(holder.covers(7, ms(1149)));
        assert!(!holder.covers(6, ms(1000)) && !holder.covers(7, ms(1150)));
    }

    #[test]
    fn grant_that_arrives_after_its_recall_is_ignored() {
        let mut holder = Holder::default();
        holder.accept(grant(0), ms(0));
        holder.recall(grant(0).round);
        holder.accept(grant(0), ms(1));
        assert!(!holder.covers(7, ms(2)));
        holder.accept(grant(1), ms(1));
        holder.recall(grant(0).round);
        assert!(holder.covers(7, ms(2)));
    }

    #[test]
    #[should_panic = "a recalled lease is not held"]
    fn lease_that_outlives_its_recall_fails_an_assertion() {
        let mut holder = Holder::default();
        holder.accept(grant(0), ms(0));
        holder.recalled = Some(grant(0).round);
        holder.accept(grant(1), ms(1));
    }
}
