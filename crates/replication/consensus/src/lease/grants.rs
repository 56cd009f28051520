//! The leader's record of what each member has received and promised, and of the leases that it must wait for.

use super::{Round, less_drift};
use crate::raft_types::LeaderId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of promises for which a member gets no lease after it has lacked an entry for a whole one. Otherwise a slow
/// member would get a lease whenever there are no writes, and delay the next one.
const BARRED_PROMISES: u32 = 4;

/// A lease as the leader grants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) round: Round,
    /// For how long from now the leader waits for the holder.
    pub(super) duration: Duration,
    /// Entries up to this index may be committed without the holder.
    pub(super) floor: u64,
}

#[derive(Debug, Default)]
struct Member {
    /// The index up to which it has this leader's log.
    received: u64,
    /// When the latest request that it accepted was sent. Its promise began later.
    promised_at: Option<Duration>,
    /// The time until which the leader waits for it. Its lease ends before then.
    counted_until: Duration,
    floor: u64,
    /// The latest time for which it has all entries that existed then.
    complete_at: Option<Duration>,
    /// An entry that it lacked when it asked for a lease, and that time.
    owed: Option<(u64, Duration)>,
    barred_until: Duration,
}

impl Member {
    fn check_progress(&mut self, last: u64, now: Duration, length: Duration) {
        if let Some((index, since)) = self.owed {
            if self.received >= index {
                (self.complete_at, self.owed) = (Some(since), None);
            } else if now >= since + length {
                self.barred_until = now + length * BARRED_PROMISES;
            }
        }
        if self.received >= last {
            self.complete_at = Some(now);
        } else if self.owed.is_none() {
            self.owed = Some((last, now));
        }
    }
}

/// The state of this node's latest leadership.
#[derive(Debug)]
pub(super) struct Grants {
    /// The length of a promise.
    length: Duration,
    round: Option<Round>,
    /// Number of recalls in progress.
    pauses: usize,
    has_ended: bool,
    members: BTreeMap<u64, Member>,
}

impl Grants {
    pub(super) const fn new(length: Duration) -> Self {
        Self { length, round: None, pauses: 0, has_ended: false, members: BTreeMap::new() }
    }

    /// The current round, unless this leadership is not the latest. All leases have ended when a later one begins.
    fn round_of(&mut self, leader: LeaderId) -> Option<Round> {
        if self.round.is_none_or(|round| round.leader < leader) {
            self.round = Some(Round { leader, number: 0 });
            self.has_ended = false;
            self.members.clear();
        }
        self.round.filter(|round| round.leader == leader)
    }

    pub(super) fn acknowledge(
        &mut self,
        leader: LeaderId,
        id: u64,
        index: u64,
        sent_at: impl Into<Option<Duration>>,
    ) {
        if self.round_of(leader).is_some() {
            let member = self.members.entry(id).or_default();
            member.received = member.received.max(index);
            member.promised_at = member.promised_at.max(sent_at.into());
        }
    }

    /// The earliest beginning of the latest promise of each member that has the entry at `index`.
    pub(super) fn promises(&mut self, leader: LeaderId, index: u64) -> BTreeMap<u64, Duration> {
        if self.round_of(leader).is_none() {
            return BTreeMap::new();
        }
        let members = self.members.iter();
        members
            .filter(|(_, member)| member.received >= index)
            .filter_map(|(id, member)| Some((*id, member.promised_at?)))
            .collect()
    }

    /// Grants or renews a lease that ends by `until`, and by one promise after the oldest entry that the member lacks.
    /// `last` is the index of the leader's last entry.
    pub(super) fn grant(
        &mut self,
        (leader, id): (LeaderId, u64),
        last: u64,
        now: Duration,
        until: Duration,
    ) -> Option<Grant> {
        let round = self.round_of(leader)?;
        if self.pauses > 0 || self.has_ended {
            return None;
        }
        let member = self.members.get_mut(&id)?;
        member.check_progress(last, now, self.length);
        let until = until.min(member.complete_at? + less_drift(self.length));
        if until <= now || now < member.barred_until {
            return None;
        }
        if member.counted_until <= now {
            member.floor = last;
        }
        member.counted_until = member.counted_until.max(until);
        Some(Grant { round, duration: until - now, floor: member.floor })
    }

    /// Makes a member's next leases independent of what it has acknowledged so far.
    pub(super) fn raise_floor(&mut self, id: u64, last: u64) {
        if let Some(member) = self.members.get_mut(&id) {
            member.floor = member.floor.max(last);
        }
    }

    /// When the last lease ends of the holders that lack this entry; `None` if all have it.
    pub(super) fn blocked_until(&self, index: u64, now: Duration) -> Option<Duration> {
        let lacking = self.members.values().filter(|m| m.received < index);
        let until = lacking.map(|member| member.counted_until).max()?;
        (until > now).then_some(until)
    }

    /// Stops granting until [`Self::unpause`]. Returns the round that this ends, and its holders.
    pub(super) fn pause(&mut self, now: Duration) -> Option<(Round, Vec<u64>)> {
        self.pauses += 1;
        let round = self.round.as_mut()?;
        let ended = *round;
        round.number += 1;
        let holders = self.members.iter().filter(|(_, m)| m.counted_until > now);
        Some((ended, holders.map(|(id, _)| *id).collect()))
    }

    /// Records that a holder has given back its lease. Call it only during the pause that recalled it.
    pub(super) fn give_back(&mut self, leader: LeaderId, id: u64) {
        if self.round_of(leader).is_some()
            && let Some(member) = self.members.get_mut(&id)
        {
            member.counted_until = Duration::ZERO;
        }
    }

    pub(super) const fn unpause(&mut self) {
        self.pauses -= 1;
    }

    /// Stops granting for the rest of this leadership, and returns its last round.
    pub(super) fn end(&mut self, leader: LeaderId) -> Option<Round> {
        let round = self.round_of(leader)?;
        self.has_ended = true;
        Some(round)
    }
}

/// The latest time since which a majority of each set of voters has made a promise.
pub(super) fn promised_by_quorum(
    configs: &[BTreeSet<u64>],
    promises: &BTreeMap<u64, Duration>,
) -> Option<Duration> {
    let of_majority = |voters: &BTreeSet<u64>| {
        let mut times: Vec<Duration> =
            voters.iter().filter_map(|id| promises.get(id).copied()).collect();
        times.sort_unstable();
        times.into_iter().nth_back(voters.len() / 2)
    };
    // `None` is the least.
    configs.iter().map(of_majority).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: LeaderId = LeaderId { term: 2, node_id: 1 };
    const HOLDER: (LeaderId, u64) = (LEADER, 3);
    const LATE: Duration = Duration::from_secs(100);

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Leases last 1,500 ms. The holder has 10 entries.
    fn grants() -> Grants {
        let mut grants = Grants::new(ms(1600));
        grants.acknowledge(LEADER, 3, 10, ms(0));
        grants
    }

    #[test]
    fn entry_waits_until_the_holder_has_it_or_its_lease_ends() {
        let mut grants = grants();
        assert_eq!(grants.blocked_until(11, ms(0)), None);
        let grant = grants.grant(HOLDER, 10, ms(100), ms(900)).unwrap();
        assert_eq!((grant.duration, grant.floor), (ms(800), 10));
        assert_eq!(grants.blocked_until(10, ms(100)), None);
        assert_eq!(grants.blocked_until(11, ms(899)), Some(ms(900)));
        assert_eq!(grants.blocked_until(11, ms(900)), None);
        grants.acknowledge(LEADER, 3, 11, ms(200));
        assert_eq!(grants.blocked_until(11, ms(300)), None);
    }

    #[test]
    fn floor_rises_only_after_a_gap_or_a_restart() {
        let mut grants = grants();
        let mut floor = |last, now| {
            grants.acknowledge(LEADER, 3, last, ms(now));
            grants.grant(HOLDER, last, ms(now), ms(now + 500)).unwrap().floor
        };
        assert_eq!([floor(10, 0), floor(20, 499), floor(30, 999)], [10, 10, 30]);
        grants.raise_floor(3, 31);
        let renewed = grants.grant(HOLDER, 31, ms(1000), LATE);
        assert_eq!(renewed.unwrap().floor, 31);
    }

    #[test]
    fn holder_that_receives_nothing_delays_writes_once() {
        let mut grants = grants();
        assert!(grants.grant(HOLDER, 10, ms(0), LATE).is_some());
        for now in [100, 700, 1400] {
            assert!(grants.grant(HOLDER, 11, ms(now), LATE).is_some());
            assert_eq!(grants.blocked_until(11, ms(now)), Some(ms(1500)));
        }
        assert_eq!(grants.grant(HOLDER, 11, ms(1700), LATE), None);
        grants.acknowledge(LEADER, 3, 11, ms(1800));
        assert_eq!(grants.grant(HOLDER, 11, ms(1900), LATE), None);
        assert!(grants.grant(HOLDER, 11, ms(8100), LATE).is_some());
    }

    #[test]
    fn granting_resumes_after_a_recall_but_not_after_a_transfer() {
        let mut grants = grants();
        let first = grants.grant(HOLDER, 10, ms(0), LATE).unwrap();
        assert_eq!(grants.pause(ms(1)), Some((first.round, vec![3])));
        assert_eq!(grants.grant(HOLDER, 10, ms(2), LATE), None);
        grants.give_back(LEADER, 3);
        assert_eq!(grants.blocked_until(u64::MAX, ms(3)), None);
        grants.unpause();
        assert!(grants.grant(HOLDER, 10, ms(4), LATE).unwrap().round > first.round);
        assert!(grants.end(LEADER).is_some());
        assert_eq!(grants.grant(HOLDER, 10, ms(5), LATE), None);
    }

    #[test]
    fn promises_count_for_their_leader_and_with_the_stored_length() {
        let mut grants = grants();
        assert_eq!(grants.promises(LEADER, 10).len(), 1);
        assert!(grants.promises(LEADER, 11).is_empty());
        let next = LeaderId { term: 3, ..LEADER };
        assert!(grants.promises(next, 10).is_empty());
        grants.acknowledge(LEADER, 3, 10, ms(5));
        assert!(grants.promises(next, 10).is_empty());
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        let promises = BTreeMap::from([(1, ms(30)), (2, ms(20)), (4, ms(10))]);
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4]));
        let since = |configs: Vec<BTreeSet<u64>>| promised_by_quorum(&configs, &promises);
        assert_eq!(since(vec![old.clone()]), Some(ms(20)));
        assert_eq!(since(vec![old.clone(), new]), Some(ms(10)));
        assert_eq!(since(vec![old, BTreeSet::from([1, 3])]), None);
    }
}
