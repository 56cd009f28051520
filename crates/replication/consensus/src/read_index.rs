//! A read-index round: asks the leader for its committed index, after a quorum has confirmed that it still leads.
//!
//! A follower's request names its vote, which confirms that as well as its answer to a heartbeat would. Where the leader
//! and this follower are a quorum, as among three voters, the leader answers without asking anyone. So does a leader
//! that holds a read lease.

use crate::batcher::Unanswered;
use crate::codec;
use crate::inner::{Inner, leader_after, leadership};
use crate::lease;
use crate::propose::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use crate::raft_types::{Raft, Vote};
use crate::timing::millis;
use holdfast_machine::Unavailable;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy, ServerState};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The answer of the node that was asked.
enum Reply {
    Index(u64),
    /// Holds the leader that it knows.
    NotLeader(Option<u64>),
    /// The leader reached no quorum, or did not answer.
    NoQuorum,
}

/// Joins the next round, and returns the index that a reader must have applied.
pub(crate) async fn join(inner: &Inner, until: Instant) -> Result<u64, Unavailable> {
    let stopped = |why: &str| Err(Unavailable::Stopped(why.to_owned()));
    match inner.reads.join((), 0, until).await {
        Ok(result) => result,
        Err(Unanswered::Full) => stopped("too many reads are waiting"),
        Err(Unanswered::Stopped | Unanswered::Stopping) => stopped("this node is stopping"),
        Err(Unanswered::TimedOut) => Err(why_unanswered(&inner.raft()?)),
    }
}

fn why_unanswered(raft: &Raft) -> Unavailable {
    match leadership(raft).leader {
        Some(_) => Unavailable::NoQuorum,
        None => Unavailable::NoLeader,
    }
}

/// Like [`round`], but a leader with a read lease asks no one.
pub(crate) async fn leased_round(inner: &Inner, time: Duration) -> Result<u64, Unavailable> {
    match lease::committed(inner).await {
        Some(index) => Ok(index),
        None => round(inner, time).await,
    }
}

/// Asks the leader, or the next one if leadership moves. Like a write, it gives up after the time of a failover.
pub(crate) async fn round(inner: &Inner, time: Duration) -> Result<u64, Unavailable> {
    let start = Instant::now();
    let until = start + time;
    let leader_until = until.min(start + inner.timing.failover());
    let (mut hint, mut pause) = (None, RETRY_PAUSE_MIN);
    loop {
        let (now, raft) = (Instant::now(), inner.raft()?);
        if now >= leader_until {
            return Err(why_unanswered(&raft));
        }
        let time = (until - now).min(inner.timing.election_max * 2);
        let known = leadership(&raft).leader;
        let leader = hint.take().or(known);
        let reply = match leader {
            Some(id) if id == inner.node() => on_leader(&raft, time).await?,
            Some(id) => {
                tokio::select! {
                    reply = ask(inner, id, time) => reply,
                    other = leader_after(&raft, id) => Reply::NotLeader(Some(other)),
                }
            }
            None => Reply::NotLeader(None),
        };
        match reply {
            Reply::Index(index) => {
                // Every write acknowledged before `now` is at or below the index, which also bounds the age of this
                // node's state.
                inner.freshness.record(index, now);
                return Ok(index);
            }
            Reply::NotLeader(next) if next != leader => hint = next,
            Reply::NotLeader(_) | Reply::NoQuorum => {}
        }
        let wait = if hint.is_some() { RETRY_PAUSE_MIN } else { pause };
        tokio::select! {
            biased;
            _ = leader_after(&raft, known.unwrap_or(0)) => pause = RETRY_PAUSE_MIN,
            () = tokio::time::sleep_until((Instant::now() + wait).min(leader_until)) => {
                pause = (pause * 2).min(RETRY_PAUSE_MAX);
            }
        }
    }
}

async fn on_leader(raft: &Raft, time: Duration) -> Result<Reply, Unavailable> {
    let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(time);
    match raft.get_read_linearizer(option).await {
        Ok(linearizer) => Ok(Reply::Index(linearizer.read_log_id().index())),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Ok(Reply::NotLeader(forward.leader_id))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Ok(Reply::NoQuorum),
        Err(RaftError::Fatal(fatal)) => Err(Unavailable::Stopped(fatal.to_string())),
    }
}

async fn ask(inner: &Inner, leader: u64, time: Duration) -> Reply {
    use pb::read_index_response::Result as Answered;
    // A vote is saved before it is granted, so this node has helped to elect no later leader so far.
    let vote = inner.log.vote().and_then(|saved| codec::to_vote_bytes(&saved).ok());
    let body = pb::request::Body::ReadIndex(pb::ReadIndexRequest {
        deadline_ms: millis(time),
        vote: vote.as_ref().map(codec::vote),
    });
    match inner.link.call(leader, Channel::Heartbeat, body, time).await {
        Ok(pb::response::Body::ReadIndex(answer)) => match answer.result {
            Some(Answered::Index(index)) => Reply::Index(index),
            Some(Answered::NotLeader(other)) => {
                Reply::NotLeader(Some(other.leader).filter(|id| *id != 0))
            }
            Some(Answered::NoQuorum(_)) | None => Reply::NoQuorum,
        },
        Ok(_) | Err(_) => Reply::NoQuorum,
    }
}

/// The committed index, if this node leads with the follower's vote, and the two are a quorum.
///
/// Both had this vote after the follower's reads arrived, and every quorum includes one of them. So no later leader had been
/// elected by then, and this one has committed every write that the reads must see.
async fn confirmed_by(raft: &Raft, pair: [u64; 2], vote: Vote) -> Option<u64> {
    let confirmed = raft.with_raft_state(move |state| {
        let is_majority = |voters: &BTreeSet<u64>| {
            pair.iter().filter(|id| voters.contains(id)).count() * 2 > voters.len()
        };
        let membership = state.membership_state.effective().membership();
        let leads = state.server_state == ServerState::Leader && *state.vote_ref() == vote;
        let has_quorum =
            pair[0] != pair[1] && membership.get_joint_config().iter().all(is_majority);
        // Before an entry of its own term, a leader may not know all that is committed.
        let committed = state.local_committed().filter(|id| id.leader_id == vote.leader_id);
        committed.filter(|_| leads && has_quorum).map(|id| id.index)
    });
    confirmed.await.ok().flatten()
}

/// Serves a follower's round on the leader.
pub(crate) async fn serve(
    inner: &Inner,
    raft: &Raft,
    from: u64,
    request: pb::ReadIndexRequest,
) -> Result<pb::ReadIndexResponse, Unavailable> {
    use pb::read_index_response::Result as Answered;
    let time = Duration::from_millis(request.deadline_ms);
    let leased = lease::committed(inner).await;
    let confirmed = match codec::to_vote(request.vote.as_ref()) {
        // A node that lost acknowledged data may have lost a later vote too.
        Ok(vote) if leased.is_none() && !inner.link.acknowledged.has_lost(from) => {
            confirmed_by(raft, [inner.node(), from], vote).await
        }
        _ => leased,
    };
    let reply = match confirmed {
        Some(index) => Reply::Index(index),
        None => on_leader(raft, time).await?,
    };
    let result = match reply {
        Reply::Index(index) => Answered::Index(index),
        Reply::NotLeader(leader) => {
            Answered::NotLeader(pb::NotLeader { leader: leader.unwrap_or(0) })
        }
        Reply::NoQuorum => Answered::NoQuorum(pb::Done {}),
    };
    Ok(pb::ReadIndexResponse { result: Some(result) })
}
