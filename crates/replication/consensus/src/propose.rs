//! Proposals, from any node through the leader.
//!
//! The answer is `NotProposed` only if no attempt can still be applied. After an attempt with an unknown result, the
//! same transaction is proposed again with its id, which the state machine recognises, until there is an answer or the
//! deadline passes. The answer to any attempt counts, because a slow commit is as slow the next time.

use crate::batcher::Unanswered;
use crate::inner::{Inner, leader_after, leadership};
use crate::propose_batch::{Attempt, Hint, Queued, permits};
use crate::raft_types::Answer;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, select_all};
use holdfast_machine::{Command, Malformed, Outcome, ProposeError, Unavailable};
use holdfast_types::limits::TXN_BYTES_MAX;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::Instrument as _;

/// Maximum total size of a node's in-flight Raft proposals in KiB.
pub(crate) const IN_FLIGHT_KIB_MAX: usize = 256 * 1024;
/// Minimum backoff before a Raft proposal is retried. It doubles with each attempt.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);
/// Maximum backoff before a Raft proposal is retried.
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);

/// A proposal in progress.
struct Proposal<'a> {
    inner: &'a Inner,
    /// Only a transaction has an id, with which it can be proposed again.
    is_transaction: bool,
    /// Whether the leader may turn it back because of a reservation.
    takes_turns: bool,
    /// The command without the leader's time.
    encoded: Bytes,
    until: Instant,
    /// Longest wait for a leader while no attempt has an unknown result.
    leader_until: Instant,
    /// An attempt may still be applied.
    uncertain: bool,
    /// Attempts without an answer after the time of a failover. They are slow or lost.
    overdue: Vec<BoxFuture<'a, Attempt>>,
    last_known: Unavailable,
}

/// See [`holdfast_machine::Replica::propose_in_turn`].
pub(crate) async fn propose(
    inner: &Inner,
    command: Command,
    deadline: Duration,
    takes_turns: bool,
) -> Result<Option<Outcome>, ProposeError> {
    let now = Instant::now();
    let until = now + deadline;
    let encoded = Bytes::from(command.to_bytes());
    let is_transaction = matches!(command, Command::Transaction(_));
    drop(command);
    let size = encoded.len();
    if size > TXN_BYTES_MAX {
        return Ok(Some(Outcome::Malformed(Malformed::Rows)));
    }
    let room = tokio::time::timeout_at(until, inner.proposals.acquire_many(permits(size))).await;
    let Ok(Ok(_room)) = room else {
        let why = Unavailable::Stopped("too many proposals are waiting".to_owned());
        return Err(ProposeError::NotProposed(why));
    };
    let proposal = Proposal {
        inner,
        is_transaction,
        takes_turns,
        encoded,
        until,
        leader_until: until.min(now + inner.timing.failover()),
        uncertain: false,
        overdue: Vec::new(),
        last_known: Unavailable::NoLeader,
    };
    proposal.run().await
}

impl<'a> Proposal<'a> {
    async fn run(mut self) -> Result<Option<Outcome>, ProposeError> {
        let mut hint = None;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let now = Instant::now();
            let until = if self.uncertain { self.until } else { self.leader_until };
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
            let known = leadership(&raft).leader;
            let target = hinted.or(known);
            let hinted = hinted.map(|named| Hint { named, known });
            let attempt = match target {
                Some(leader) => self.attempt(leader, hinted).await,
                None => Attempt::NotLeader(None),
            };
            match attempt {
                Attempt::Applied(answer) => return self.finish(answer).await.map(Some),
                Attempt::Reserved if self.takes_turns => return Ok(None),
                // While leadership moves, the former leader and the next one name each other.
                Attempt::NotLeader(next)
                    if next.is_some() && next != target && hinted.is_none() =>
                {
                    hint = next;
                    continue;
                }
                Attempt::NotLeader(_) => self.last_known = Unavailable::NoLeader,
                Attempt::Busy | Attempt::Reserved => self.last_known = Unavailable::NoQuorum,
                Attempt::Unknown => {
                    self.last_known = Unavailable::NoQuorum;
                    self.uncertain = true;
                    // Only the log can tell whether it was applied.
                    self.takes_turns = false;
                    if !self.is_transaction {
                        return Err(self.give_up());
                    }
                }
            }
            tokio::select! {
                () = tokio::time::sleep_until((Instant::now() + pause).min(until)) => {
                    pause = (pause * 2).min(RETRY_PAUSE_MAX);
                }
                _ = leader_after(&raft, target.unwrap_or(0)) => pause = RETRY_PAUSE_MIN,
                answer = self.late_answer() => return self.finish(answer).await.map(Some),
            }
        }
    }

    async fn attempt(&mut self, leader: u64, hint: Option<Hint>) -> Attempt {
        let mut sent = self.send(leader, hint);
        let patience = self.inner.timing.failover();
        tokio::select! {
            biased;
            attempt = &mut sent => attempt,
            answer = self.late_answer() => Attempt::Applied(answer),
            () = sleep(patience), if self.is_transaction => {
                self.overdue.push(sent);
                Attempt::Unknown
            }
        }
    }

    /// Waits until an overdue attempt is applied, which may never happen.
    async fn late_answer(&mut self) -> Answer {
        while !self.overdue.is_empty() {
            let (attempt, position, _) = select_all(&mut self.overdue).await;
            drop(self.overdue.swap_remove(position));
            if let Attempt::Applied(answer) = attempt {
                return answer;
            }
        }
        std::future::pending().await
    }

    fn send(&self, leader: u64, hint: Option<Hint>) -> BoxFuture<'a, Attempt> {
        let (span, traceparent) = if leader == self.inner.node() {
            let span = tracing::info_span!(target: "trace", "replicate");
            (span, String::new())
        } else {
            let span = tracing::info_span!(target: "trace", "forward", otel.kind = "client");
            let traceparent = span.in_scope(self.inner.traces.current);
            (span, traceparent)
        };
        let bytes = self.encoded.len();
        let queued = Queued {
            hint,
            takes_turns: self.takes_turns,
            command: self.encoded.clone(),
            traceparent,
        };
        let joined = self.inner.writes.join(queued, bytes, self.until);
        Box::pin(joined.instrument(span).map(|result| match result {
            Ok(attempt) => attempt,
            Err(Unanswered::Full | Unanswered::Stopped) => Attempt::Busy,
            Err(Unanswered::Stopping | Unanswered::TimedOut) => Attempt::Unknown,
        }))
    }

    /// Waits until this node has applied the entry too.
    async fn finish(self, answer: Answer) -> Result<Outcome, ProposeError> {
        let rest = self.until.saturating_duration_since(Instant::now());
        match (self.inner.applied.reach(answer.index, rest).await, answer.outcome) {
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
