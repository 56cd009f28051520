//! Proposals, from any node through the leader.
//!
//! The answer is `NotProposed` only if no attempt can still be applied. After an attempt with an unknown result, the
//! same transaction is proposed again with its id, which the state machine recognises, until there is an answer or the
//! deadline passes.

use crate::inner::{Inner, leader_after, leadership};
use crate::link::LinkError;
use crate::raft_types::{Answer, CommandBytes, Raft};
use bytes::Bytes;
use holdfast_machine::{Command, Malformed, Outcome, ProposeError, Unavailable};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use holdfast_types::limits::TXN_BYTES_MAX;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Instrument as _;

/// Maximum total size of a node's in-flight Raft proposals in KiB.
pub(crate) const IN_FLIGHT_KIB_MAX: usize = 256 * 1024;
/// Minimum backoff before a Raft proposal is retried. It doubles with each attempt.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);
/// Maximum backoff before a Raft proposal is retried.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);

/// The result of one attempt.
pub(crate) enum Attempt {
    Applied(Answer),
    /// Not proposed. Holds the leader, if known.
    NotLeader(Option<u64>),
    /// Not proposed. Another attempt may succeed.
    Busy,
    /// It may still be applied.
    Unknown,
}

/// A proposal in progress.
struct Proposal<'a> {
    inner: &'a Inner,
    command: Command,
    /// The command without the leader's time, as other nodes get it.
    encoded: Bytes,
    until: Instant,
    /// Longest wait for a leader while no attempt has an unknown result.
    leader_until: Instant,
    /// An attempt may still be applied.
    uncertain: bool,
    last_known: Unavailable,
}

/// See [`holdfast_machine::Replica::propose`].
pub(crate) async fn propose(
    inner: &Inner,
    command: Command,
    deadline: Duration,
) -> Result<Outcome, ProposeError> {
    let now = Instant::now();
    let until = now + deadline;
    let encoded = Bytes::from(command.to_bytes());
    let size = encoded.len();
    if size > TXN_BYTES_MAX {
        return Ok(Outcome::Malformed(Malformed::Rows));
    }
    let permits = u32::try_from(size / 1024 + 1).unwrap_or(u32::MAX);
    let room = tokio::time::timeout_at(until, inner.proposals.acquire_many(permits)).await;
    let Ok(Ok(_room)) = room else {
        let why = Unavailable::Stopped("too many proposals are waiting".to_owned());
        return Err(ProposeError::NotProposed(why));
    };
    let proposal = Proposal {
        inner,
        command,
        encoded,
        until,
        leader_until: until.min(now + inner.timing.failover()),
        uncertain: false,
        last_known: Unavailable::NoLeader,
    };
    proposal.run().await
}

impl Proposal<'_> {
    async fn run(mut self) -> Result<Outcome, ProposeError> {
        let mut hint = None;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let now = Instant::now();
            let until = if self.uncertain {
                self.until
            } else {
                self.leader_until
            };
            if now >= until {
                return Err(self.give_up());
            }
            let raft = match self.inner.raft() {
                Ok(raft) => raft,
                Err(why) => {
                    self.last_known = why;
                    return Err(self.give_up());
                }
            };
            let hinted = hint.take();
            let target = hinted.or_else(|| leadership(&raft).leader);
            let attempt = match target {
                Some(leader) => {
                    tokio::select! {
                        attempt = self.attempt(leader, now) => attempt,
                        // A new leader can be asked. The old one may still commit the entry.
                        _ = leader_after(&raft, leader) => Attempt::Unknown,
                    }
                }
                None => Attempt::NotLeader(None),
            };
            match attempt {
                Attempt::Applied(answer) => return self.finish(answer).await,
                // While leadership moves, the former leader and the next one name each other.
                Attempt::NotLeader(next)
                    if next.is_some() && next != target && hinted.is_none() =>
                {
                    hint = next;
                    continue;
                }
                Attempt::NotLeader(_) => self.last_known = Unavailable::NoLeader,
                Attempt::Busy => self.last_known = Unavailable::NoQuorum,
                Attempt::Unknown => {
                    self.last_known = Unavailable::NoQuorum;
                    self.uncertain = true;
                    if !matches!(self.command, Command::Transaction(_)) {
                        return Err(self.give_up());
                    }
                }
            }
            tokio::select! {
                () = tokio::time::sleep_until((Instant::now() + pause).min(until)) => {
                    pause = (pause * 2).min(RETRY_PAUSE_MAX);
                }
                _ = leader_after(&raft, target.unwrap_or(0)) => pause = RETRY_PAUSE_MIN,
            }
        }
    }

    async fn attempt(&mut self, leader: u64, now: Instant) -> Attempt {
        let time = (self.until - now).min(self.inner.timing.failover());
        if leader == self.inner.node() {
            let span = tracing::info_span!(target: "trace", "replicate");
            let proposed = propose_here(self.inner, &mut self.command, time);
            proposed.instrument(span).await
        } else {
            let span = tracing::info_span!(target: "trace", "forward", otel.kind = "client");
            let forwarded = forward(self.inner, leader, self.encoded.clone(), time);
            forwarded.instrument(span).await
        }
    }

    /// Waits until this node has applied the entry too.
    async fn finish(self, answer: Answer) -> Result<Outcome, ProposeError> {
        let rest = self.until.saturating_duration_since(Instant::now());
        match (
            self.inner.applied.reach(answer.index, rest).await,
            answer.outcome,
        ) {
            // An earlier attempt may have been applied.
            (Ok(_), Some(Outcome::OutsideWindow)) if self.uncertain => {
                Err(ProposeError::Unknown(self.last_known))
            }
            (Ok(_), Some(outcome)) => Ok(outcome),
            (Ok(_), None) => Err(ProposeError::Unknown(Unavailable::NoQuorum)),
            (Err(behind), _) => Err(ProposeError::Unknown(behind)),
        }
    }

    fn give_up(self) -> ProposeError {
        if self.uncertain {
            ProposeError::Unknown(self.last_known)
        } else {
            ProposeError::NotProposed(self.last_known)
        }
    }
}

/// Stamps the command with the time and proposes it, if this node is the leader.
pub(crate) async fn propose_here(inner: &Inner, command: &mut Command, time: Duration) -> Attempt {
    let Ok(raft) = inner.raft() else {
        return Attempt::NotLeader(None);
    };
    let now = leadership(&raft);
    if !now.leads {
        return Attempt::NotLeader(now.leader);
    }
    let clock_check = *inner.clock_check.lock();
    if !clock_check.may_stamp(now.sole_voter) {
        return Attempt::Busy;
    }
    let machine_ms = || inner.state.applied().position.time_ms;
    let wall_ms = inner.clock.now_ms();
    let wall_ms = clock_check
        .trusted
        .time_ms(Instant::now(), wall_ms, inner.clock_skew_max);
    let stamp = inner
        .leader_clock
        .lock()
        .stamp(now.term, wall_ms, Instant::now(), machine_ms);
    command.stamp(stamp);
    let data = CommandBytes(command.to_bytes().into());
    let Ok(written) = tokio::time::timeout(time, raft.client_write(data)).await else {
        return Attempt::Unknown;
    };
    match written {
        Ok(response) => Attempt::Applied(response.data),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            match forward.reason {
                // A new leader has no acknowledgement of a quorum yet.
                ForwardReason::LeaseExpired => Attempt::Busy,
                ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                    Attempt::NotLeader(forward.leader_id)
                }
            }
        }
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_)) => {
            Attempt::Unknown
        }
        // The other errors are for membership changes only.
        Err(RaftError::APIError(_)) => Attempt::Busy,
    }
}

async fn forward(inner: &Inner, leader: u64, command: Bytes, time: Duration) -> Attempt {
    let body = pb::request::Body::Propose(pb::ProposeRequest {
        command,
        deadline_ms: crate::timing::millis(time),
        traceparent: (inner.traces.current)(),
    });
    let answer = match inner.link.call(leader, Channel::Forward, body, time).await {
        Ok(pb::response::Body::Propose(answer)) => answer,
        Ok(_) | Err(LinkError::Unknown(_)) => return Attempt::Unknown,
        Err(_) => return Attempt::NotLeader(None),
    };
    match answer.result {
        Some(pb::propose_response::Result::Applied(applied)) => {
            match postcard::from_bytes(&applied.outcome) {
                Ok(outcome) => Attempt::Applied(Answer {
                    index: applied.index,
                    outcome: Some(outcome),
                }),
                Err(_) => Attempt::Unknown,
            }
        }
        Some(pb::propose_response::Result::NotLeader(other)) => {
            Attempt::NotLeader(Some(other.leader).filter(|id| *id != 0))
        }
        Some(pb::propose_response::Result::Busy(_)) => Attempt::Busy,
        Some(pb::propose_response::Result::Unknown(_)) | None => Attempt::Unknown,
    }
}

/// Serves a follower's proposal. `None` if the command is malformed.
pub(crate) async fn serve(
    inner: &Inner,
    raft: &Raft,
    request: &pb::ProposeRequest,
) -> Option<pb::ProposeResponse> {
    use pb::propose_response::Result as Answered;
    let mut command = Command::from_bytes(&request.command)?;
    let permits = u32::try_from(request.command.len() / 1024 + 1).ok()?;
    let attempt = match inner.proposals.try_acquire_many(permits) {
        Ok(_room) => {
            let time = Duration::from_millis(request.deadline_ms);
            let span = tracing::info_span!(target: "trace", "replicate");
            (inner.traces.set_parent)(&span, &request.traceparent);
            tokio::select! {
                attempt = propose_here(inner, &mut command, time).instrument(span) => attempt,
                // The sender proposes it to the new leader. This node may be stopping and would not see the entry applied.
                _ = leader_after(raft, inner.node()) => Attempt::Unknown,
            }
        }
        Err(_) => Attempt::Busy,
    };
    let result = match attempt {
        Attempt::Applied(Answer {
            index,
            outcome: Some(outcome),
        }) => {
            let outcome = postcard::to_allocvec(&outcome).ok()?;
            Answered::Applied(pb::Applied {
                index,
                outcome: outcome.into(),
            })
        }
        Attempt::NotLeader(leader) => Answered::NotLeader(pb::NotLeader {
            leader: leader.unwrap_or(0),
        }),
        Attempt::Busy => Answered::Busy(pb::Done {}),
        Attempt::Applied(_) | Attempt::Unknown => Answered::Unknown(pb::Done {}),
    };
    Some(pb::ProposeResponse {
        result: Some(result),
    })
}
