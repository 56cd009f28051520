//! One attempt for a batch of proposals: one call into Raft on the leader, and one message to it from another node.
//!
//! Each proposal is a log entry of its own and has its own result. Retries are left to `propose.rs`.

use crate::cluster_time;
use crate::inner::{Inner, leader_after, leadership};
use crate::link::LinkError;
use crate::raft_types::{Answer, CommandBytes, Raft, TypeConfig};
use crate::timing::millis;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use holdfast_machine::Command;
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::{WriteOption, WriteResult};
use pb::propose_response::Result as Answered;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for the local apply of a whole batch. After it, each proposal waits for its own index.
const APPLY_WAIT: Duration = Duration::from_millis(10);

/// The result of one attempt.
#[derive(Clone)]
pub(crate) enum Attempt {
    Applied(Answer),
    /// Not proposed. Holds the leader, if known.
    NotLeader(Option<u64>),
    /// Not proposed. Another attempt may succeed.
    Busy,
    /// Not proposed: it writes a key that is reserved for another node.
    Reserved,
    /// It may still be applied.
    Unknown,
}

/// The leader that another node has named.
#[derive(Clone, Copy)]
pub(crate) struct Hint {
    pub(crate) named: u64,
    /// The leader that this node knew then. Once it knows another one, the hint is outdated.
    pub(crate) known: Option<u64>,
}

/// A proposal that waits for its batch.
pub(crate) struct Queued {
    pub(crate) hint: Option<Hint>,
    pub(crate) takes_turns: bool,
    /// The command without the leader's time.
    pub(crate) command: Bytes,
    pub(crate) traceparent: String,
}

/// The permits of [`Inner::proposals`] that a command of this size takes.
pub(crate) fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX)
}

/// Proposes a batch to the leader.
pub(crate) async fn send(inner: &Inner, batch: Vec<Queued>, time: Duration) -> Vec<Attempt> {
    let target = inner.raft().ok().and_then(|raft| {
        let known = leadership(&raft).leader;
        let hints = batch.iter().filter_map(|queued| queued.hint);
        let hint = hints.rev().find(|hint| hint.known == known);
        let leader = hint.map(|hint| hint.named).or(known)?;
        Some((raft, leader))
    });
    let Some((raft, leader)) = target else {
        return vec![Attempt::NotLeader(None); batch.len()];
    };
    let attempts = tokio::select! {
        biased;
        attempts = to_leader(inner, leader, &batch, time) => attempts,
        // A new leader can be asked. The old one may still commit the entries.
        _ = leader_after(&raft, leader) => vec![Attempt::Unknown; batch.len()],
    };
    // Once for the batch, so that each proposer is woken only once.
    let applied = attempts.iter().filter_map(|attempt| match attempt {
        Attempt::Applied(answer) => Some(answer.index),
        _ => None,
    });
    let last = applied.max().unwrap_or(0);
    let _behind = inner.applied.reach(last, APPLY_WAIT).await;
    attempts
}

async fn to_leader(inner: &Inner, leader: u64, batch: &[Queued], time: Duration) -> Vec<Attempt> {
    if leader == inner.node() {
        let commands = batch
            .iter()
            .map(|queued| Command::borrow_from(&queued.command))
            .map(|command| command.expect("this node has encoded it"));
        let takes_turns = batch.iter().map(|queued| queued.takes_turns);
        write_in_turn(inner, leader, commands.zip(takes_turns).collect(), time).await
    } else if inner.peers.accepts_batches(leader) {
        forward(inner, leader, batch, time).await
    } else {
        join_all(batch.iter().map(|one| forward_one(inner, leader, one, time))).await
    }
}

/// Proposes one of the leader's own commands, if this node is the leader.
pub(crate) async fn propose_here(inner: &Inner, command: &Command, time: Duration) -> Attempt {
    let encoded = command.to_bytes();
    let command = Command::borrow_from(&encoded).expect("it was just encoded");
    write(inner, vec![command], time).await.pop().unwrap_or(Attempt::Unknown)
}

/// Proposes a node's commands, except those that take turns and must wait for a reservation.
async fn write_in_turn(
    inner: &Inner,
    node: u64,
    commands: Vec<(Command<&[u8]>, bool)>,
    time: Duration,
) -> Vec<Attempt> {
    let mut in_flight = inner.reservations.begin_batch();
    let mut attempts = vec![Attempt::Reserved; commands.len()];
    let (positions, admitted): (Vec<_>, Vec<_>) = commands
        .into_iter()
        .enumerate()
        .filter(|(_, (command, takes_turns))| {
            !takes_turns || !inner.reservations.turns_back(node, command)
        })
        .map(|(position, (command, _))| (position, command))
        .unzip();
    if admitted.is_empty() {
        return attempts;
    }
    for (position, attempt) in positions.into_iter().zip(write(inner, admitted, time).await) {
        if let Attempt::Applied(answer) = &attempt {
            in_flight.applied = answer.index;
        }
        attempts[position] = attempt;
    }
    attempts
}

/// Stamps the commands with the time and proposes them, if this node is the leader.
async fn write(inner: &Inner, commands: Vec<Command<&[u8]>>, time: Duration) -> Vec<Attempt> {
    let count = commands.len();
    let (raft, stamp) = match stamp(inner) {
        Ok(stamped) => stamped,
        Err(refused) => return vec![refused; count],
    };
    let stamped = |command: Command<&[u8]>| CommandBytes(command.stamped(stamp).into());
    let entries: Vec<CommandBytes> = commands.into_iter().map(stamped).collect();
    let mut attempts = Vec::with_capacity(count);
    let written = async {
        let option = WriteOption::default();
        let mut results = raft.client_write_many(entries, option).await.ok()?;
        loop {
            attempts.push(attempt_of(results.next().await?.ok()?));
        }
    };
    let _ended: Result<Option<()>, _> = timeout(time, written).await;
    attempts.resize(count, Attempt::Unknown);
    attempts
}

/// The time for the next entries, if this node may propose them.
fn stamp(inner: &Inner) -> Result<(Raft, u64), Attempt> {
    let raft = inner.raft().map_err(|_| Attempt::NotLeader(None))?;
    let now = leadership(&raft);
    if !now.leads {
        return Err(Attempt::NotLeader(now.leader));
    }
    let clock_check = *inner.clock_check.lock();
    if !clock_check.may_stamp(now.sole_voter) {
        return Err(Attempt::Busy);
    }
    let stamp = cluster_time::stamp(inner, &raft).ok_or(Attempt::Busy)?;
    Ok((raft, stamp))
}

fn attempt_of(result: WriteResult<TypeConfig>) -> Attempt {
    match result {
        Ok(written) => Attempt::Applied(written.response),
        Err(ClientWriteError::ForwardToLeader(forward)) => match forward.reason {
            // A new leader has no acknowledgement of a quorum yet.
            ForwardReason::LeaseExpired => Attempt::Busy,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                Attempt::NotLeader(forward.leader_id)
            }
        },
        Err(ClientWriteError::LogEntryDiscarded(_)) => Attempt::Unknown,
        // The other errors are for membership changes only.
        Err(_) => Attempt::Busy,
    }
}

fn request(queued: &Queued, time: Duration) -> pb::ProposeRequest {
    pb::ProposeRequest {
        command: queued.command.clone(),
        deadline_ms: millis(time),
        takes_turns: queued.takes_turns,
        traceparent: queued.traceparent.clone(),
    }
}

async fn forward(inner: &Inner, leader: u64, batch: &[Queued], time: Duration) -> Vec<Attempt> {
    let proposals = batch.iter().map(|queued| request(queued, time)).collect();
    let body = pb::request::Body::ProposeBatch(pb::ProposeBatchRequest { proposals });
    let all = match inner.link.call(leader, Channel::Forward, body, time).await {
        Ok(pb::response::Body::ProposeBatch(answer)) if answer.results.len() == batch.len() => {
            return answer.results.into_iter().map(received).collect();
        }
        Ok(_) | Err(LinkError::Unknown(_)) => Attempt::Unknown,
        Err(_) => Attempt::NotLeader(None),
    };
    vec![all; batch.len()]
}

/// For a leader of an older version.
async fn forward_one(inner: &Inner, leader: u64, queued: &Queued, time: Duration) -> Attempt {
    let body = pb::request::Body::Propose(request(queued, time));
    match inner.link.call(leader, Channel::Forward, body, time).await {
        Ok(pb::response::Body::Propose(answer)) => received(answer),
        Ok(_) | Err(LinkError::Unknown(_)) => Attempt::Unknown,
        Err(_) => Attempt::NotLeader(None),
    }
}

fn received(answer: pb::ProposeResponse) -> Attempt {
    match answer.result {
        Some(Answered::Applied(applied)) => match postcard::from_bytes(&applied.outcome) {
            Ok(outcome) => {
                Attempt::Applied(Answer { index: applied.index, outcome: Some(outcome) })
            }
            Err(_) => Attempt::Unknown,
        },
        Some(Answered::NotLeader(other)) => {
            Attempt::NotLeader(Some(other.leader).filter(|id| *id != 0))
        }
        Some(Answered::Busy(_)) => Attempt::Busy,
        Some(Answered::Reserved(_)) => Attempt::Reserved,
        Some(Answered::Unknown(_)) | None => Attempt::Unknown,
    }
}

/// Serves a follower's proposals. `None` if there is none or one is malformed; then none is proposed.
pub(crate) async fn serve(
    inner: &Inner,
    raft: &Raft,
    from: u64,
    requests: &[pb::ProposeRequest],
) -> Option<Vec<pb::ProposeResponse>> {
    let commands: Vec<_> = requests
        .iter()
        .map(|request| Some((Command::borrow_from(&request.command)?, request.takes_turns)))
        .collect::<Option<_>>()?;
    let time = requests.iter().map(|request| request.deadline_ms).max()?;
    let bytes = requests.iter().map(|request| request.command.len()).sum();
    let attempts = match inner.proposals.try_acquire_many(permits(bytes)) {
        Ok(_room) => {
            let span = |request: &pb::ProposeRequest| {
                let span = tracing::info_span!(target: "trace", "replicate");
                (inner.traces.set_parent)(&span, &request.traceparent);
                span
            };
            let _spans: Vec<_> = requests.iter().map(span).collect();
            tokio::select! {
                attempts = write_in_turn(inner, from, commands, Duration::from_millis(time)) => attempts,
                // The sender proposes them to the new leader. This node may be stopping and would not see them applied.
                _ = leader_after(raft, inner.node()) => vec![Attempt::Unknown; requests.len()],
            }
        }
        Err(_) => vec![Attempt::Busy; requests.len()],
    };
    Some(attempts.into_iter().map(response).collect())
}

fn response(attempt: Attempt) -> pb::ProposeResponse {
    let result = match attempt {
        Attempt::Applied(Answer { index, outcome: Some(outcome) }) => {
            let outcome = postcard::to_vec(&outcome).expect("an outcome always encodes").into();
            Answered::Applied(pb::Applied { index, outcome })
        }
        Attempt::NotLeader(leader) => {
            Answered::NotLeader(pb::NotLeader { leader: leader.unwrap_or(0) })
        }
        Attempt::Busy => Answered::Busy(pb::Done {}),
        Attempt::Reserved => Answered::Reserved(pb::Done {}),
        Attempt::Applied(_) | Attempt::Unknown => Answered::Unknown(pb::Done {}),
    };
    pb::ProposeResponse { result: Some(result) }
}
