//! Handing leadership over to a named voter or to the best one (`leader_rank.rs`).
//!
//! openraft stops taking writes when a transfer begins and cannot cancel it. So the target must have caught up, and it
//! is pinged first. Read leases are recalled before, while writes continue.

use crate::disk_stall;
use crate::inner::{Inner, leadership};
use crate::leader_rank;
use crate::lease;
use crate::raft_types::Raft;
use crate::timing::millis;
use holdfast_machine::Unavailable;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two attempts to find a target.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// See [`holdfast_machine::Replica::step_down`].
pub(crate) async fn step_down(
    inner: &Inner,
    to: Option<u64>,
    deadline: Duration,
) -> Result<(), Unavailable> {
    let raft = inner.raft()?;
    let now = leadership(&raft);
    if now.leads {
        return hand_over(inner, &raft, to, Instant::now() + deadline).await;
    }
    let leader = now.leader.ok_or(Unavailable::NoLeader)?;
    if to == Some(leader) {
        return Ok(());
    }
    let body = pb::request::Body::StepDown(pb::StepDownRequest {
        to: to.unwrap_or(0),
        deadline_ms: millis(deadline),
    });
    match inner.link.call(leader, Channel::Forward, body, deadline).await {
        Ok(_) => Ok(()),
        Err(_) => Err(Unavailable::NoQuorum),
    }
}

/// Hands over from this node, which must be the leader.
pub(crate) async fn hand_over(
    inner: &Inner,
    raft: &Raft,
    to: Option<u64>,
    until: Instant,
) -> Result<(), Unavailable> {
    if to == Some(inner.node()) {
        return Ok(());
    }
    let target = loop {
        if let Some(target) = reachable_target(inner, raft, to).await {
            break target;
        }
        if Instant::now() + RETRY_PAUSE >= until || !leadership(raft).leads {
            return Err(Unavailable::NoQuorum);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    let _no_leases = lease::recall(inner).await;
    tracing::info!(to = target, "transferring leadership");
    inner.last_transfer.note(leadership(raft).term);
    let stopped = |_| Unavailable::Stopped("Raft has stopped".to_owned());
    raft.trigger().transfer_leader(target).await.map_err(stopped)?;
    let mut server = raft.server_metrics();
    loop {
        let now = leadership(raft);
        if now.leader.is_some_and(|leader| leader != inner.node()) && !now.leads {
            return Ok(());
        }
        match tokio::time::timeout_at(until, server.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Unavailable::Stopped("Raft has stopped".to_owned())),
            // With a stalled disk, Raft cannot save its vote, and only pings show the new leader.
            Err(_) if inner.peers.get(target).is_some_and(|view| view.leader == Some(target)) => {
                return Ok(());
            }
            Err(_) => return Err(Unavailable::NoQuorum),
        }
    }
}

/// The named voter, or the best one, if it has caught up and answers.
async fn reachable_target(inner: &Inner, raft: &Raft, to: Option<u64>) -> Option<u64> {
    for (_, id) in leader_rank::successors(inner, raft) {
        if to.is_none_or(|to| to == id) && is_reachable(inner, id).await {
            return Some(id);
        }
    }
    None
}

async fn is_reachable(inner: &Inner, target: u64) -> bool {
    let request = pb::PingRequest::default();
    let pong = inner.link.ping(target, request, inner.timing.heartbeat * 2).await;
    pong.is_ok_and(|(pong, _)| {
        pong.phase() == pb::ping_response::Phase::Member
            && !disk_stall::is_stall(Duration::from_millis(pong.disk_delay_ms()))
    })
}
