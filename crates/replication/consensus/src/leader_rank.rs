//! Which voter should lead.
//!
//! Voters are ranked by [`Rank`]. A leader hands over by itself when another voter ranks higher and has caught up. It
//! does so only after that was true for [`OUTRANKED_FOR`], and never to a voter of the same rank: while nodes are
//! unsealed one after the other, leadership moves once at most.
//!
//! A voter that ranks higher only because it is in the home region must do so for longer ([`HomeRegion::return_after`]):
//! a leader elsewhere works as well, and each loss of a region costs an election.

use crate::disk;
use crate::disk_stall;
use crate::inner::{Inner, metrics};
use crate::raft_types::Raft;
use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of log entries that a leadership transfer's target may lag; it catches up first.
const LAG_MAX: u64 = 1_000;
/// How long another voter must rank higher before this leader hands over. Several pings: when the whole cluster is
/// sealed or unsealed, answers of different age must not move leadership.
const OUTRANKED_FOR: Duration = Duration::from_secs(3);
/// Maximum time since a peer's last response before it gets the lowest leadership priority.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(3);
/// Maximum time since a voter's last response for which a lower-ranked voter lets it stand first. Peers are pinged every
/// second, and the voters of a lost region must not delay the election.
const COMPETITOR_AGE_MAX: Duration = Duration::from_millis(1_250);

/// The region in which the leader should be, because most writes come from there. The same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeRegion {
    /// The region label of its nodes.
    pub name: String,
    /// How long a voter there must be ready without interruption before it gets leadership back.
    pub return_after: Duration,
}

impl HomeRegion {
    /// A home region that gets leadership back after 30 seconds.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), return_after: Duration::from_secs(30) }
    }
}

/// How well a voter suits as leader: greater is better. The order of the fields is their weight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// A leader with a wrong clock cannot write.
    correct_clock: bool,
    /// A leader with a stalled disk answers no write.
    disk_responds: bool,
    /// A follower with a full disk can refuse entries and stays alive; a leader cannot.
    has_room: bool,
    /// A sealed leader cannot do the leader's work on secrets, such as ending leases.
    unsealed: bool,
    /// A leader near the clients saves them a round trip between regions.
    at_home: bool,
}

impl Rank {
    /// Whether this voter could do more than the other one, wherever it is.
    fn is_abler_than(self, other: Self) -> bool {
        let ability = |rank: Self| Self { at_home: false, ..rank };
        ability(self) > ability(other)
    }
}

fn is_home(inner: &Inner, region: &str) -> bool {
    let home = inner.home_region.as_ref();
    home.is_some_and(|home| home.name == region)
}

/// This node's own rank.
fn own_rank(inner: &Inner) -> Rank {
    Rank {
        correct_clock: !inner.clock_check.lock().is_wrong,
        disk_responds: !disk_stall::is_stall(disk_stall::own_delay(inner)),
        has_room: disk::has_room(inner.disks.lock().own),
        unsealed: inner.unsealed.load(Ordering::Relaxed),
        at_home: is_home(inner, &inner.own_info.region),
    }
}

/// A peer's rank by its last answer.
fn peer_rank(inner: &Inner, id: u64) -> Rank {
    let view = inner.peers.get(id);
    let Some(view) = view.filter(|view| view.answered_at.elapsed() < ANSWER_AGE_MAX) else {
        return Rank::default();
    };
    let (now, wall_ms, tolerance) = (Instant::now(), inner.clock.now_ms(), inner.clock_skew_max);
    let trusted = inner.clock_check.lock().trusted;
    let correct_ms = trusted.time_ms(now, wall_ms, tolerance);
    let skew = Duration::from_millis(view.skew_ms(correct_ms, now).unsigned_abs());
    Rank {
        correct_clock: skew <= tolerance,
        disk_responds: !view.is_disk_stalled(),
        has_room: disk::has_room(view.disk),
        unsealed: view.unsealed,
        at_home: is_home(inner, &view.info.region),
    }
}

/// The other voters that have caught up, best first: by rank, then by log, then by lowest id so that the choice is
/// predictable.
pub(crate) fn successors(inner: &Inner, raft: &Raft) -> Vec<(Rank, u64)> {
    let metrics = metrics(raft);
    let Some(replication) = metrics.replication else {
        return Vec::new();
    };
    let last = metrics.last_log_index.unwrap_or(0);
    let voters = metrics.membership_config.membership().voter_ids();
    let mut successors: Vec<_> = voters
        .filter(|id| *id != inner.node())
        .filter_map(|id| {
            let matched = replication.get(&id).copied().flatten()?.index;
            let caught_up = matched + LAG_MAX >= last;
            caught_up.then(|| (peer_rank(inner, id), matched, Reverse(id)))
        })
        .collect();
    successors.sort_unstable();
    successors.into_iter().rev().map(|(rank, _, Reverse(id))| (rank, id)).collect()
}

/// How many of these voters answer and should stand for election before this node, and the longest round trip to one that
/// answers. Among equals the higher id is first, because it wins if both stand in the same term.
pub(crate) fn competitors(inner: &Inner, voters: &[u64]) -> (u32, Duration) {
    let own = (own_rank(inner), inner.node());
    let (mut ahead, mut round_trip) = (0, Duration::ZERO);
    for id in voters {
        let view = inner.peers.get(*id).filter(|view| view.in_service);
        if let Some(view) = view.filter(|view| view.answered_at.elapsed() < COMPETITOR_AGE_MAX) {
            ahead += u32::from((peer_rank(inner, *id), *id) > own);
            round_trip = round_trip.max(view.rtt);
        }
    }
    (ahead, round_trip)
}

/// Whether a voter could win an election, as far as it says. A transfer to another one only interrupts writes.
fn reaches_quorum(inner: &Inner, raft: &Raft, id: u64) -> bool {
    let Some(view) = inner.peers.get(id).and_then(|view| view.own_view) else {
        return true;
    };
    let config = metrics(raft).membership_config;
    let hears = |voter: &u64| {
        view.contact_ms.get(voter).is_some_and(|ms| Duration::from_millis(*ms) < ANSWER_AGE_MAX)
    };
    let voters = || config.membership().voter_ids();
    (voters().filter(hears).count() + 1) * 2 > voters().count()
}

/// The best voter if it ranks higher than this leader, and for how long it must do so before it gets leadership.
pub(crate) fn higher_ranked(inner: &Inner, raft: &Raft) -> Option<(u64, Duration)> {
    let is_responsive = |id| inner.peers.disk_delay(id).is_none_or(disk_stall::is_responsive);
    let (rank, id) = successors(inner, raft)
        .into_iter()
        .find(|(_, id)| is_responsive(*id) && reaches_quorum(inner, raft, *id))?;
    let own = own_rank(inner);
    let home = inner.home_region.as_ref();
    let wait =
        home.filter(|_| !rank.is_abler_than(own)).map_or(OUTRANKED_FOR, |home| home.return_after);
    (rank > own).then_some((id, wait))
}

/// Since when another voter has ranked higher than this leader, and how long that must last.
#[derive(Debug, Default)]
pub(crate) struct Outranked(Option<(Instant, Duration)>);

impl Outranked {
    /// Takes in for how long another voter must rank higher; `None` if none does now. True when it did so for long
    /// enough; the time then starts again, so that a failed transfer is not repeated at once.
    pub(crate) fn is_due(&mut self, wait: Option<Duration>, now: Instant) -> bool {
        let Some(wait) = wait else {
            self.0 = None;
            return false;
        };
        // Another wait means another reason, which must last for itself.
        let since = match self.0 {
            Some((since, same)) if same == wait => since,
            _ => now,
        };
        self.0 = Some((since, wait));
        let due = now.saturating_duration_since(since) >= wait;
        if due {
            self.0 = None;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_weighs_more_than_seal() {
        let rank = |correct_clock, unsealed| Rank { correct_clock, unsealed, ..Rank::default() };
        assert!(rank(true, false) > rank(false, true));
        assert!(rank(true, true) > rank(true, false));
        assert!(rank(false, true) > Rank::default());
    }

    #[test]
    fn home_region_decides_between_equally_able_voters() {
        let home = Rank { at_home: true, ..Rank::default() };
        let unsealed = Rank { unsealed: true, ..Rank::default() };
        assert!(home > Rank::default() && !home.is_abler_than(Rank::default()));
        assert!(unsealed > home && unsealed.is_abler_than(home));
    }

    #[test]
    fn leader_must_be_outranked_without_interruption() {
        let mut outranked = Outranked::default();
        let start = Instant::now();
        let almost = OUTRANKED_FOR - Duration::from_millis(1);
        let higher = Some(OUTRANKED_FOR);
        assert!(!outranked.is_due(higher, start));
        assert!(!outranked.is_due(higher, start + almost));
        assert!(!outranked.is_due(None, start + OUTRANKED_FOR));
        let again = start + OUTRANKED_FOR;
        assert!(!outranked.is_due(higher, again));
        assert!(outranked.is_due(higher, again + OUTRANKED_FOR));
        assert!(!outranked.is_due(higher, again + OUTRANKED_FOR), "starts again");
    }

    #[test]
    fn each_reason_must_last_for_itself() {
        let mut outranked = Outranked::default();
        let start = Instant::now();
        let home = Some(Duration::from_secs(30));
        assert!(!outranked.is_due(home, start));
        let later = start + Duration::from_secs(29);
        assert!(!outranked.is_due(Some(OUTRANKED_FOR), later), "just sealed");
        assert!(!outranked.is_due(home, later));
        assert!(!outranked.is_due(home, later + OUTRANKED_FOR));
        assert!(outranked.is_due(home, later + Duration::from_secs(30)));
    }
}
