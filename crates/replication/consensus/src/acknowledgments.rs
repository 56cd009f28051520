//! The entries that each follower has acknowledged to this leader, to detect a follower that lost some.
//!
//! An acknowledgement means that the entries are durable. If a follower lacks them later, because its disk was restored
//! from an older image for example, entries committed with its help may be lost with the next leader. openraft would
//! panic the leader. Instead, this leader stops replicating to that follower and reports the loss in its pings, and the
//! follower quarantines itself. Losses under earlier leaders are detected by `durability_reports.rs`.

use crate::raft_types::{LogId, Vote};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// Acknowledgements by follower.
#[derive(Default)]
pub(crate) struct Acknowledged {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last acknowledged entry of each follower, and this leader's vote at the time.
    last: BTreeMap<u64, (Vote, LogId)>,
    lost: BTreeSet<u64>,
}

impl Acknowledged {
    /// Records that `follower` has all entries up to `acked`.
    pub(crate) fn record(&self, follower: u64, vote: Vote, acked: LogId) {
        let mut state = self.state.lock();
        let last = state.last.entry(follower).or_insert((vote, acked));
        // Requests of an earlier leadership stay in flight until they are answered.
        if *last < (vote, acked) {
            *last = (vote, acked);
        }
    }

    /// `follower` reported that it does not have `prev`. Returns true if it had acknowledged that entry in this term.
    pub(crate) fn is_lost(&self, follower: u64, vote: Vote, prev: LogId) -> bool {
        let mut state = self.state.lock();
        let lost = state
            .last
            .get(&follower)
            .is_some_and(|(acked_under, acked)| *acked_under == vote && prev <= *acked);
        if lost && state.lost.insert(follower) {
            tracing::error!(follower, "follower lost acknowledged entries");
        }
        lost
    }

    /// Whether `follower` is known to have lost entries.
    pub(crate) fn has_lost(&self, follower: u64) -> bool {
        self.state.lock().lost.contains(&follower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::LeaderId;

    fn id(index: u64) -> LogId {
        let leader_id = LeaderId { term: 1, node_id: 1 };
        LogId { leader_id, index }
    }

    fn vote(term: u64) -> Vote {
        Vote { leader_id: LeaderId { term, node_id: 1 }, committed: true }
    }

    #[test]
    fn late_acknowledgement_of_an_earlier_term_is_ignored() {
        let acknowledged = Acknowledged::default();
        acknowledged.record(2, vote(2), id(9));
        acknowledged.record(2, vote(1), id(5));
        assert!(acknowledged.is_lost(2, vote(2), id(9)));
    }

    #[test]
    fn only_acknowledgements_of_the_same_term_count() {
        let acknowledged = Acknowledged::default();
        assert!(!acknowledged.is_lost(2, vote(1), id(5)), "still probing");
        acknowledged.record(2, vote(1), id(9));
        acknowledged.record(2, vote(1), id(7));
        assert!(!acknowledged.is_lost(2, vote(1), id(10)));
        assert!(!acknowledged.is_lost(2, vote(2), id(9)), "another term");
        assert!(!acknowledged.has_lost(2));
        assert!(acknowledged.is_lost(2, vote(1), id(9)));
        assert!(acknowledged.has_lost(2) && !acknowledged.has_lost(3));
    }
}
