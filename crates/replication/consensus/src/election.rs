//! When a leader sends heartbeats, and when a voter stands for election.
//!
//! openraft's own election timer is off, because it adds its timeout to the leader's lease and cannot adapt. A voter
//! stands when the leader has been silent for [`crate::Timing::election_max`], and for two more delays:
//!
//! - *Patience*: a multiple of the recent delays of this process and of the leader's answers. It is near zero on a healthy
//!   machine, and keeps a starved cluster from replacing a leader that is only late.
//! - One *slot* for each voter that ranks higher, in which that voter's election reaches this node.

use crate::inner::{Inner, leadership};
use crate::leader_rank;
use crate::quorum_gate;
use crate::raft_types::{LeaderId, Raft, Vote};
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time by which a voter postpones an election because of slow scheduling or slow responses of the leader.
const PATIENCE_MAX: Duration = Duration::from_secs(3);
/// The patience is this multiple of the longest recent delay, because a heartbeat passes several tasks on two nodes.
const PATIENCE_FACTOR: u32 = 4;
/// Time after which a delay counts half.
const HALF_LIFE: Duration = Duration::from_secs(5);

/// The patience, and when it was last raised.
#[derive(Default)]
pub(crate) struct Patience(Mutex<Option<(Duration, Instant)>>);

impl Patience {
    /// Takes in by how much a timer or an answer was late.
    pub(crate) fn observe(&self, delay: Duration, now: Instant) {
        let patience = delay.saturating_mul(PATIENCE_FACTOR).min(PATIENCE_MAX);
        let mut peak = self.0.lock();
        if patience > decayed(*peak, now) {
            *peak = Some((patience, now));
        }
    }

    pub(crate) fn at(&self, now: Instant) -> Duration {
        decayed(*self.0.lock(), now)
    }
}

fn decayed(peak: Option<(Duration, Instant)>, now: Instant) -> Duration {
    peak.map_or(Duration::ZERO, |(patience, at)| {
        let halvings = now.saturating_duration_since(at).as_millis() / HALF_LIFE.as_millis();
        patience / (1_u32 << halvings.min(31))
    })
}

/// What Raft knows of its leader.
struct Standing {
    vote: Vote,
    leads: bool,
    /// Time since the last message of the leader, or since the vote changed.
    silence: Duration,
    voters: Vec<u64>,
}

/// Asks Raft itself, so that the messages in its queue are processed first.
async fn standing(raft: &Raft) -> Option<Standing> {
    let standing = raft.with_raft_state(|state| Standing {
        vote: *state.vote_ref(),
        leads: state.server_state == ServerState::Leader,
        silence: state.vote_last_modified().map_or(Duration::MAX, |at| at.elapsed()),
        voters: state.membership_state.effective().voter_ids().collect(),
    });
    standing.await.ok()
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    let mut retry_at = Instant::now();
    loop {
        let mut pause = inner.timing.heartbeat;
        if let Ok(raft) = inner.raft() {
            if leadership(&raft).leads {
                quorum_gate::update(&inner, &raft);
                // `watch_raft` reports a Raft that has stopped.
                let _stopped = raft.trigger().heartbeat().await;
            } else if let Some(wait) = follow(&inner, &raft, &mut retry_at).await {
                pause = pause.min(wait);
            }
        }
        let due = Instant::now() + pause;
        tokio::time::sleep_until(due).await;
        inner.patience.observe(due.elapsed(), Instant::now());
    }
}

/// Stands if it is time. Returns when to look again.
async fn follow(inner: &Inner, raft: &Raft, retry_at: &mut Instant) -> Option<Duration> {
    let asked_at = Instant::now();
    let standing = standing(raft).await.filter(|standing| !standing.leads)?;
    let (now, timing) = (Instant::now(), &inner.timing);
    inner.patience.observe(now - asked_at, now);
    // A vote that is not committed belongs to an election in progress.
    let leader = standing.vote.committed.then_some(standing.vote.leader_id.node_id);
    let timeout = leader.map_or(timing.election_min, |_| timing.election_max);
    if standing.silence < timeout {
        return Some(timeout - standing.silence);
    }
    let overdue = standing.silence - timeout;
    let others: Vec<u64> = standing
        .voters
        .iter()
        .copied()
        .filter(|id| *id != inner.node() && Some(*id) != leader)
        .collect();
    let (ahead, round_trip) = leader_rank::competitors(inner, &others);
    // A pre-vote, the vote request, and the time for the candidate's disk.
    let slot = round_trip.min(timing.heartbeat) * 2 + timing.heartbeat / 2;
    let patience = inner.patience.at(now);
    // The other voters may have got the leader's last message a moment later.
    let delay = timing.heartbeat / 10 + patience + slot * ahead;
    let wait = delay
        .saturating_sub(overdue)
        .max(inner.link.leases.promise_left())
        .max(retry_at.saturating_duration_since(now));
    if !wait.is_zero() {
        return Some(wait);
    }
    let retry = (overdue / 2).min(timing.election_max).max(slot);
    *retry_at = now + retry;
    if standing.voters == [inner.node()] {
        stand_alone(inner, raft, standing.vote).await;
    } else {
        raft.trigger().elect(true).await.ok()?;
    }
    Some(retry)
}

/// Starts an election if this node is the only voter, as soon as its promise allows. Returns whether it did.
pub(crate) async fn elect_if_alone(inner: &Inner, raft: &Raft) -> bool {
    let is_alone = |standing: &Standing| standing.voters == [inner.node()];
    while let Some(standing) = standing(raft).await.filter(is_alone) {
        let left = inner.link.leases.promise_left();
        if standing.leads || left.is_zero() {
            return standing.leads || stand_alone(inner, raft, standing.vote).await;
        }
        tokio::time::sleep(left).await;
    }
    false
}

/// The only voter sends no vote request, where its promise would be checked.
async fn stand_alone(inner: &Inner, raft: &Raft, vote: Vote) -> bool {
    let node_id = inner.node();
    // If the vote is its own already, it may be winning with that one.
    let term = vote.leader_id.term + u64::from(vote.leader_id.node_id != node_id);
    let candidate = LeaderId { term, node_id };
    inner.link.leases.may_vote(candidate, false) && raft.trigger().elect(false).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_follows_the_longest_delay_and_fades() {
        let (patience, start) = (Patience::default(), Instant::now());
        let ms = Duration::from_millis;
        assert_eq!(patience.at(start), Duration::ZERO);
        patience.observe(ms(100), start);
        patience.observe(ms(1), start + ms(1));
        assert_eq!(patience.at(start + ms(2)), ms(400));
        assert_eq!(patience.at(start + HALF_LIFE * 2), ms(100));
        assert_eq!(patience.at(start + HALF_LIFE * 1000), Duration::ZERO);
        patience.observe(Duration::MAX, start + HALF_LIFE);
        assert_eq!(patience.at(start + HALF_LIFE), PATIENCE_MAX);
    }
}
