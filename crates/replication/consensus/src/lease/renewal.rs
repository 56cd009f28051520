//! Asks for leases, grants them, and recalls them before a leadership transfer. The leader grants its own like any other.

use super::grants::{Grant, promised_by_quorum};
use super::{Leases, Round, less_drift, promise};
use crate::codec;
use crate::inner::{Inner, leadership};
use crate::raft_types::{LeaderId, Raft};
use futures::future::join_all;
use holdfast_machine::ReadLeaseStatus;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::NodeId;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum interval at which a holder renews its read lease. It does so eight times per promise if that is more often.
const RENEW_INTERVAL_MAX: Duration = Duration::from_millis(150);
/// Applied entries are remembered for at least this long, for reads that began before them.
const REMEMBER_TIME: Duration = Duration::from_millis(250);
/// Maximum age of a peer's ping response by which it is listed as the holder of a read lease.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(2);

/// Keeps this node's lease. Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    let leases = &inner.link.leases;
    leases.turned_on.notified().await;
    let (mut applied, mut applied_at) = (0, Instant::now());
    let mut is_first = true;
    loop {
        let next = Instant::now() + (leases.length / 8).min(RENEW_INTERVAL_MAX);
        let asked_at = leases.now();
        if let Some(grant) = ask(&inner, is_first).await {
            is_first = false;
            leases.holder.write().accept(grant, asked_at);
        }
        if applied_at.elapsed() >= REMEMBER_TIME {
            leases.holder.write().pending.forget(applied);
            (applied, applied_at) = (inner.applied.now(), Instant::now());
        }
        tokio::time::sleep_until(next).await;
    }
}

async fn ask(inner: &Inner, is_first: bool) -> Option<Grant> {
    let leases = &inner.link.leases;
    let raft = inner.raft().ok()?;
    let leader = leadership(&raft).leader?;
    if leader == inner.node() {
        return grant(inner, &raft, leader, is_first).await;
    }
    // Without the row, the leader may be of a version that does not know the request.
    if !leases.is_holder.load(Ordering::SeqCst) || promise::stored(inner).ok()?.1.is_zero() {
        return None;
    }
    let request = Ask::Lease(pb::LeaseRequest { is_first });
    let wait = leases.length / 2;
    let asked = inner.link.call(leader, Channel::Heartbeat, request, wait);
    let Ok(Answer::Lease(answer)) = asked.await else {
        return None;
    };
    Some(Grant {
        round: to_round(answer.round?, leader)?,
        duration: Duration::from_micros(answer.duration_us).min(super::PROMISE_MAX),
        floor: answer.floor,
    })
}

/// Grants a member a lease that ends before the promises of a quorum do, if this node leads.
async fn grant(inner: &Inner, raft: &Raft, to: u64, is_first: bool) -> Option<Grant> {
    let (leases, own) = (&inner.link.leases, inner.node());
    let (stored_at, stored) = promise::stored(inner).ok()?;
    if !leases.is_on() || stored < leases.length {
        return None;
    }
    let vote = raft.server_metrics().borrow_watched().vote;
    let leader = Some(vote.leader_id).filter(|leader| vote.committed && leader.node_id == own)?;
    // Before the membership is read: the voters of any later one then make later promises when they commit it.
    let promises = {
        let mut grants = leases.grants.lock();
        grants.acknowledge(leader, own, u64::MAX, leases.now());
        grants.promises(leader, stored_at)
    };
    let since = raft.with_raft_state(move |state| {
        let leads = state.server_state == ServerState::Leader && *state.vote_ref() == vote;
        // Until then, a delayed election for an earlier leader's transfer could succeed.
        let has_committed = state.local_committed().is_some_and(|id| id.leader_id == leader);
        let membership = state.membership_state.effective().membership();
        let are_members = [own, to].iter().all(|id| membership.get_node(id).is_some());
        promised_by_quorum(membership.get_joint_config(), &promises)
            .filter(|_| leads && has_committed && are_members)
    });
    let until = since.await.ok()?? + less_drift(leases.length);
    if !leases.promise.lock().make(leader, until) {
        return None;
    }
    // The clock and the last index are read under the lock, so that no entry is released in between.
    let mut grants = leases.grants.lock();
    let last = leases.holder.read().pending.last();
    if is_first {
        grants.raise_floor(to, last);
    }
    grants.grant((leader, to), last, leases.now(), until)
}

/// Answers a member's request for a lease.
pub(crate) async fn serve_request(
    inner: &Inner,
    raft: &Raft,
    from: u64,
    request: pb::LeaseRequest,
) -> pb::LeaseResponse {
    let granted = grant(inner, raft, from, request.is_first).await;
    granted.map_or_else(pb::LeaseResponse::default, |grant| pb::LeaseResponse {
        round: Some(round(grant.round)),
        duration_us: u64::try_from(grant.duration.as_micros()).unwrap_or(0),
        floor: grant.floor,
    })
}

/// The committed index, if this node's own lease shows that it still leads.
pub(crate) async fn committed(inner: &Inner) -> Option<u64> {
    let leader = inner.link.leases.own_leadership()?;
    let raft = inner.raft().ok()?;
    let committed = raft.with_raft_state(move |state| {
        state.local_committed().filter(|id| id.leader_id == leader).map(|id| id.index)
    });
    committed.await.ok().flatten()
}

/// No lease is granted while this exists.
pub(crate) struct Pause<'a>(&'a Leases);

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.grants.lock().unpause();
    }
}

/// Stops granting, and returns when all leases were given back or have run out. That takes one promise at most.
pub(crate) async fn recall(inner: &Inner) -> Pause<'_> {
    let leases = &*inner.link.leases;
    let held = leases.grants.lock().pause(leases.now());
    let pause = Pause(leases);
    if let Some((ended, holders)) = held {
        leases.holder.write().recall(ended);
        let others = holders.into_iter().filter(|id| *id != leases.node);
        let recalls: Vec<_> = others.map(|id| recall_from(inner, id, ended)).collect();
        join_all(recalls).await;
        leases.released(u64::MAX).await;
    }
    pause
}

async fn recall_from(inner: &Inner, id: u64, ended: Round) {
    let (leases, request) = (&inner.link.leases, Ask::Recall(round(ended)));
    let asked = inner.link.call(id, Channel::Heartbeat, request, leases.length);
    if matches!(asked.await, Ok(Answer::Done(_))) {
        leases.grants.lock().give_back(ended.leader, id);
        leases.progress.notify_waiters();
    }
}

/// Gives back this node's lease. `None` if the round is not the sender's.
pub(crate) fn serve_recall(inner: &Inner, from: u64, ended: pb::LeaseRound) -> Option<pb::Done> {
    let ended = to_round(ended, from)?;
    inner.link.leases.holder.write().recall(ended);
    Some(pb::Done {})
}

/// See [`holdfast_machine::Replica::read_lease_status`].
pub(crate) fn status(inner: &Inner) -> ReadLeaseStatus {
    let leases = &inner.link.leases;
    let peers = inner.peers.all().into_iter();
    let mut holders: Vec<NodeId> = peers
        .filter(|(_, view)| view.holds_read_lease && view.answered_at.elapsed() < ANSWER_AGE_MAX)
        .map(|(id, _)| NodeId(id))
        .collect();
    if inner.has_read_lease() {
        holders.push(NodeId(inner.node()));
    }
    holders.sort_unstable();
    ReadLeaseStatus {
        enabled: leases.is_on(),
        holders,
        local_reads: leases.local_reads.load(Ordering::Relaxed),
        fallbacks: leases.fallbacks.load(Ordering::Relaxed),
    }
}

fn round(round: Round) -> pb::LeaseRound {
    pb::LeaseRound { leader: Some(codec::leader_id(&round.leader)), number: round.number }
}

fn to_round(round: pb::LeaseRound, sender: u64) -> Option<Round> {
    let leader = round.leader.filter(|leader| leader.node == sender)?;
    let leader = LeaderId { term: leader.term, node_id: leader.node };
    Some(Round { leader, number: round.number })
}
