//! Sends append requests to one peer: log entries in a pipeline, and heartbeats.
//!
//! - A request leaves when those before it are answered, or [`SPACING`] after the last one. So batches grow with the load
//!   on a fast link, and no entry or commit index waits for a round trip on a slow one.
//! - Raft learns that the peer has an entry only when every holder of a read lease has it too (`lease/`).
//! - Every result comes from the peer, because Raft counts each as a confirmation of its leadership.

use crate::append_window::AppendWindow;
use crate::codec;
use crate::disk_stall;
use crate::link::{Link, LinkError};
use crate::network::{RpcResult, check_term, malformed_answer, rpc_error};
use crate::peers::Peers;
use crate::raft_types::{AppendResult, Entry, LogId, TypeConfig, Vote};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesOrdered, FuturesUnordered};
use futures::{Stream, StreamExt as _};
use holdfast_proto::peer::v1 as pb;
use holdfast_store::LogStore;
use holdfast_transport::Channel;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint};
use pb::request::Body as Ask;
use pb::response::Body as Answer;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Shortest interval between append requests that are in flight together.
const SPACING: Duration = Duration::from_millis(5);
/// Maximum number of AppendEntries requests to one peer that are in flight, or whose responses wait for lease holders.
const OUTSTANDING_MAX: usize = 256;
/// Maximum number of copies of a heartbeat that are in flight to one peer.
const COPIES_MAX: u32 = 8;
/// Longest wait for a slow disk before a request is sent again, in case it was lost.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(1);

type Request = AppendEntriesRequest<TypeConfig>;
/// What Raft learns of one request.
pub(crate) type Appended = RpcResult<AppendResult>;
type Called = Result<Answer, LinkError>;

/// The sender of append requests to one peer.
pub(crate) struct Appender {
    link: Arc<Link>,
    log: Arc<LogStore>,
    peers: Arc<Peers>,
    target: u64,
    window: AppendWindow,
    /// The last committed entry when replication to this peer began.
    committed: Option<LogId>,
}

/// A request that has left.
struct Sent {
    vote: Vote,
    prev: Option<LogId>,
    last: Option<LogId>,
    /// Whether it has all entries that Raft wanted to send.
    is_whole: bool,
    /// The size of its entries, and that of the entries in flight before it.
    bytes: usize,
    ahead: usize,
    wait: AnswerWait,
    at: Instant,
    /// The reading of the lease clock when it left; `None` if it asks for no promise.
    lease_clock: Option<Duration>,
}

/// How long a request waits for its answer.
#[derive(Clone, Copy)]
struct AnswerWait {
    /// A copy of the request leaves after each such interval.
    interval: Duration,
    deadline: Duration,
}

impl AnswerWait {
    /// Returns the first result, and whether it is that of a copy.
    async fn call(self, link: &Link, target: u64, channel: Channel, body: Ask) -> (Called, bool) {
        if self.deadline <= self.interval {
            return (link.call(target, channel, body, self.deadline).await, false);
        }
        let mut copies = FuturesUnordered::new();
        loop {
            let (call, is_copy) =
                (link.call(target, channel, body.clone(), self.deadline), !copies.is_empty());
            copies.push(async move { (call.await, is_copy) });
            if let Ok(Some(called)) = tokio::time::timeout(self.interval, copies.next()).await {
                return called;
            }
        }
    }
}

impl Appender {
    /// `fast`: see [`AppendWindow::new`].
    pub(crate) fn new(
        link: Arc<Link>,
        log: Arc<LogStore>,
        peers: Arc<Peers>,
        target: u64,
        fast: Duration,
    ) -> Self {
        // Only for a hint. Raft does not start with an ID that cannot be decoded.
        let committed = log.committed().and_then(|bytes| codec::to_log_id_bytes(&bytes).ok());
        Self { link, log, peers, target, window: AppendWindow::new(fast), committed }
    }

    /// Sends a heartbeat, and a copy after each `interval` without an answer. Raft sends one at a time, so a lost one
    /// would otherwise be followed by a long silence, or a late answer would not count.
    pub(crate) async fn heartbeat(
        &self,
        rpc: &Request,
        interval: Duration,
        deadline: Duration,
    ) -> Appended {
        let (sent, body) = self.prepare(rpc, 0)?;
        let wait = AnswerWait { interval, deadline: deadline.min(interval * COPIES_MAX) };
        let call = wait.call(&self.link, self.target, Channel::Heartbeat, body);
        self.record(&sent, self.decode(&sent, call.await.0)?)
    }

    /// Sends the requests, and returns their results in order. It ends early if Raft must start again from the last result.
    pub(crate) fn pipeline<'a, S>(&'a mut self, requests: S) -> BoxStream<'a, Appended>
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        let link = Arc::clone(&self.link);
        let pipeline = Pipeline {
            appender: self,
            requests: Some(Box::pin(requests)),
            in_flight: FuturesOrdered::new(),
            bytes: 0,
            sent_at: Instant::now(),
            answered: VecDeque::new(),
        };
        let advance = |(pipeline, link): (Pipeline<'a>, Arc<Link>)| async move {
            let (result, pipeline) = link.panic_alarm.watch(pipeline.advance()).await?;
            Some((result, (pipeline, link)))
        };
        stream::unfold((pipeline, link), advance).boxed()
    }

    /// Where Raft tries next if the peer lacks `missing`: after the last committed entry, which most peers have.
    /// Otherwise a new leader would bisect its whole log, at one round trip for each step, before it commits anything.
    ///
    /// A wrong hint costs one round trip. One before the start of the log would cost a snapshot.
    fn hint(&self, missing: LogId) -> Option<ConflictHint<TypeConfig>> {
        let committed = self.committed?;
        let start = self.log.bounds().purged.map_or(0, |purged| purged.index);
        (start..missing.index)
            .contains(&committed.index)
            .then(|| ConflictHint::new(vec![committed]))
    }

    fn prepare(&self, rpc: &Request, ahead: usize) -> RpcResult<(Sent, Ask)> {
        if self.link.acknowledged.has_lost(self.target) {
            return Err(lost_entries());
        }
        let at = Instant::now();
        if !self.link.gate.is_open(at) {
            let text = "no quorum answers: replication is paused";
            return Err(Unreachable::from_string(text).into());
        }
        let (entries, bytes) = self.fitting(&rpc.entries);
        let last = entries.len().checked_sub(1);
        let transfer = self.window.deadline(entries.len(), ahead + bytes);
        let answer = transfer.saturating_add(self.link.gate.patience());
        let promise_ms = self.link.leases.promise_ms();
        let syncs = disk_stall::allowance(self.peers.disk_delay(self.target).unwrap_or_default());
        let sent = Sent {
            vote: rpc.vote,
            prev: rpc.prev_log_id,
            last: last.map_or(rpc.prev_log_id, |last| Some(rpc.entries[last].log_id)),
            is_whole: entries.len() == rpc.entries.len(),
            bytes,
            ahead,
            wait: AnswerWait {
                interval: answer.saturating_add(syncs.min(SYNC_WAIT_MAX)),
                deadline: answer.saturating_add(syncs),
            },
            at,
            lease_clock: (promise_ms > 0).then(|| self.link.leases.now()),
        };
        let body = Ask::Append(pb::AppendRequest {
            vote: Some(codec::vote(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(codec::log_id),
            entries,
            leader_commit: rpc.leader_commit.as_ref().map(codec::log_id),
            promise_ms,
        });
        Ok((sent, body))
    }

    /// The first entries, as many as fit in one append request but at least one, and their size in bytes.
    fn fitting(&self, entries: &[Entry]) -> (Vec<pb::Entry>, usize) {
        let (mut first, mut carried) = (Vec::new(), 0);
        for entry in entries {
            let entry = codec::entry(entry);
            let size = entry.encoded_len();
            if !self.window.has_room(carried, size) {
                break;
            }
            carried += size;
            first.push(entry);
        }
        (first, carried)
    }

    fn adapt_window(&mut self, sent: &Sent, is_answered: bool) {
        let (carried, took) = (sent.ahead + sent.bytes, sent.at.elapsed());
        if is_answered {
            self.window.on_response(carried, took);
        } else if took >= sent.wait.deadline {
            self.window.on_timeout(carried);
        } else {
            self.window.on_disconnect();
        }
    }

    fn decode(&self, sent: &Sent, called: Called) -> Appended {
        let Answer::Append(answer) = called.map_err(rpc_error)? else {
            return Err(malformed_answer());
        };
        let result = codec::to_append_result(&answer, sent.prev, sent.last)
            .map_err(|_| malformed_answer())?;
        if let Err(AppendError::HigherVote(vote)) = &result {
            check_term(&self.link, vote)?;
        }
        Ok(result)
    }

    /// Records what the peer has, and returns the result for Raft.
    fn record(&self, sent: &Sent, mut result: AppendResult) -> Appended {
        let (link, target) = (&self.link, self.target);
        match &mut result {
            Ok(Some(last)) if sent.last == Some(*last) => {
                link.acknowledged.record(target, sent.vote, *last);
                let leader = sent.vote.leader_id;
                link.leases.acknowledge(leader, target, last.index, sent.lease_clock);
            }
            Err(AppendError::Conflict { log_id, hint }) => {
                if link.acknowledged.is_lost(target, sent.vote, *log_id) {
                    return Err(lost_entries());
                }
                *hint = self.hint(*log_id);
            }
            _ => {}
        }
        Ok(result)
    }
}

fn lost_entries() -> RPCError<TypeConfig> {
    Unreachable::from_string("the node has lost entries that it had acknowledged").into()
}

struct Pipeline<'a> {
    appender: &'a mut Appender,
    /// The requests that Raft wants to send; `None` once no more are sent.
    requests: Option<BoxStream<'static, Request>>,
    in_flight: FuturesOrdered<BoxFuture<'static, (Sent, (Called, bool))>>,
    /// The size of the entries in flight.
    bytes: usize,
    sent_at: Instant,
    /// Results, each with the index that must be released before Raft gets it.
    answered: VecDeque<(u64, Appended)>,
}

impl Pipeline<'_> {
    async fn advance(mut self) -> Option<(Appended, Self)> {
        loop {
            let outstanding = self.in_flight.len() + self.answered.len();
            assert!(outstanding <= OUTSTANDING_MAX, "outstanding requests are bounded");
            let leases = &self.appender.link.leases;
            let held = self.answered.front().map(|(index, _)| *index);
            if held.is_some_and(|index| leases.blocked_for(index).is_none()) {
                let (_, result) = self.answered.pop_front()?;
                return Some((result, self));
            }
            let may_send = self.requests.is_some()
                && outstanding < OUTSTANDING_MAX
                && self.appender.window.has_room(self.bytes, 1);
            let send_at = (!self.in_flight.is_empty()).then(|| self.sent_at + SPACING);
            tokio::select! {
                biased;
                Some((sent, called)) = self.in_flight.next() => self.receive(&sent, called),
                () = leases.released(held.unwrap_or(0)), if held.is_some() => {}
                request = next(&mut self.requests, send_at), if may_send => self.send(request),
                else => return None,
            }
        }
    }

    fn send(&mut self, request: Option<Request>) {
        let Some(rpc) = request else {
            self.requests = None;
            return;
        };
        assert!(
            self.bytes == 0 || !self.in_flight.is_empty(),
            "only requests in flight are counted"
        );
        let (sent, body) = match self.appender.prepare(&rpc, self.bytes) {
            Ok(prepared) => prepared,
            Err(error) => return self.end(Some(Err(error))),
        };
        // Raft's next request would begin after the entries that were left out.
        if !sent.is_whole {
            assert!(sent.bytes > 0, "a request carries at least the first entry");
            self.requests = None;
        }
        self.bytes += sent.bytes;
        self.sent_at = sent.at;
        let (link, target) = (Arc::clone(&self.appender.link), self.appender.target);
        self.in_flight.push_back(Box::pin(async move {
            let called = sent.wait.call(&link, target, Channel::Log, body).await;
            (sent, called)
        }));
    }

    fn receive(&mut self, sent: &Sent, (called, is_copy): (Called, bool)) {
        assert!(sent.bytes <= self.bytes, "a request is counted until it is answered");
        self.bytes -= sent.bytes;
        self.appender.adapt_window(sent, called.is_ok());
        let result = match self.appender.decode(sent, called) {
            // It may have overtaken the entries before it, so it does not show that the peer lacks any.
            Ok(Err(AppendError::Conflict { .. })) if sent.ahead > 0 => return self.end(None),
            Ok(result) => self.appender.record(sent, result),
            Err(error) => Err(error),
        };
        match result {
            Ok(Ok(matching)) => {
                let index = matching.map_or(0, |id| id.index);
                self.answered.push_back((index, Ok(Ok(matching))));
                let is_complete = sent.is_whole && matching == sent.last;
                // If it needed a copy, those after it are probably lost too, and each would wait longer for its own.
                if !is_complete || is_copy {
                    self.end(None);
                }
            }
            failed => self.end(Some(failed)),
        }
    }

    /// Sends nothing more, and ignores what is in flight.
    fn end(&mut self, last: Option<Appended>) {
        self.requests = None;
        self.in_flight = FuturesOrdered::new();
        self.answered.extend(last.map(|result| (0, result)));
    }
}

async fn next(
    requests: &mut Option<BoxStream<'static, Request>>,
    not_before: Option<Instant>,
) -> Option<Request> {
    if let Some(time) = not_before {
        tokio::time::sleep_until(time).await;
    }
    requests.as_mut()?.next().await
}
