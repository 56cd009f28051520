//! Records the operations of all clients, and responses that contradict the API documentation.
//!
//! An operation is recorded as unknown before it is sent, and its outcome is added later. So an operation that is still
//! outstanding at the end is recorded correctly.

use crate::exchange::{Exchange, Flaw, Kind, Nodes, Request, Response, judge};
use holdfast_check::{Action, Operation, Outcome, Seen};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of recorded unexpected responses. Others are only counted.
const UNEXPECTED_MAX: usize = 50_000;

/// The record of all operations. Clones share it.
#[derive(Clone)]
pub struct Recorder(Arc<Inner>);

struct Inner {
    started: Instant,
    limit: usize,
    state: Mutex<State>,
    /// Called with each completed operation.
    observer: Box<dyn Fn(&Operation) + Send + Sync>,
}

#[derive(Default)]
struct State {
    operations: Vec<Operation>,
    finished: bool,
    clients: u64,
    counts: Counts,
    unexpected: UnexpectedResponses,
}

/// Number of operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Successful.
    pub ok: u64,
    /// Certainly without effect.
    pub refused: u64,
    /// Possibly with effect.
    pub unknown: u64,
    /// Time of the last acknowledged write, nanoseconds since the start; 0 before the first.
    pub last_write_ns: u64,
}

/// A response that contradicts the API documentation, without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnexpectedResponse {
    /// The node that gave it.
    pub node: u64,
    /// Kind of the request: `read`, `write`, …
    pub request: &'static str,
    /// HTTP status.
    pub status: u16,
    /// Whether the status is valid but the body is not: wrong format, or a value that no client wrote.
    pub invalid_body: bool,
    /// Time of the request, nanoseconds since the start of the run.
    pub invoked_ns: u64,
    /// Time of the response.
    pub returned_ns: u64,
    /// Id of the operation in the history; `None` for requests that are not recorded there.
    pub operation: Option<u64>,
}

impl UnexpectedResponse {
    /// Description without the time.
    #[must_use]
    pub fn describe(&self) -> String {
        let body = if self.invalid_body { " with an invalid body" } else { "" };
        format!("{} to a {}{body}", self.status, self.request)
    }
}

/// All such responses of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnexpectedResponses {
    /// The recorded ones, in order.
    pub kept: Vec<UnexpectedResponse>,
    /// Number of further ones.
    pub missed: u64,
}

impl Recorder {
    /// Creates a record that starts now. After `limit` operations no more are sent.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self::observed(Instant::now(), limit, |_| {})
    }

    /// Creates a record whose times count from `started`. `observer` is called with each completed operation.
    pub fn observed(
        started: Instant,
        limit: usize,
        observer: impl Fn(&Operation) + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Inner {
            started,
            limit,
            state: Mutex::default(),
            observer: Box::new(observer),
        }))
    }

    /// Nanoseconds since the start.
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.0.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// The number of a new logical client.
    pub(crate) fn client(&self) -> u64 {
        let mut state = self.0.state.lock();
        state.clients += 1;
        state.clients
    }

    /// Records an operation before it is sent. `None` if the record is full or finished: then it must not be sent.
    pub(crate) fn invoke(&self, client: u64, node: u64, action: Action) -> Option<u64> {
        let mut state = self.0.state.lock();
        if state.finished || state.operations.len() >= self.0.limit {
            return None;
        }
        let id = state.operations.len() as u64;
        state.operations.push(Operation {
            id,
            client,
            node,
            invoked_ns: self.now_ns(),
            returned_ns: None,
            action,
            outcome: Outcome::Unknown,
        });
        Some(id)
    }

    /// Records the outcome. `returned_ns` is the time of the response; `None` without one.
    pub(crate) fn complete(&self, id: u64, returned_ns: Option<u64>, outcome: Outcome) {
        let mut state = self.0.state.lock();
        let State { operations, counts, .. } = &mut *state;
        let place = usize::try_from(id).ok();
        let Some(operation) = place.and_then(|place| operations.get_mut(place)) else {
            return;
        };
        operation.returned_ns = returned_ns;
        operation.outcome = outcome;
        match operation.outcome {
            Outcome::Ok(_) => counts.ok += 1,
            Outcome::Unknown => counts.unknown += 1,
            _ => counts.refused += 1,
        }
        let is_write = operation.consistency().is_none()
            && !matches!(operation.action, Action::Seal | Action::Unseal);
        if operation.is_ok() && is_write {
            counts.last_write_ns = counts.last_write_ns.max(returned_ns.unwrap_or(0));
        }
        let operation = operation.clone();
        drop(state);
        (self.0.observer)(&operation);
    }

    /// Sends a request and records the response if it is unexpected. Returns the outcome and the time of the response.
    /// For `read` see [`judge`]; `operation` is the id in the history.
    pub(crate) async fn send(
        &self,
        nodes: &dyn Nodes,
        node: u64,
        kind: Kind,
        request: Request,
        operation: Option<u64>,
        read: impl FnOnce(&Response) -> Option<Seen>,
    ) -> (Outcome, Option<u64>) {
        let invoked_ns = self.now_ns();
        let exchange = nodes.exchange(node, request).await;
        let returned_ns = self.now_ns();
        let (outcome, flaw) = judge(kind, &exchange, read);
        if let (Some(flaw), Exchange::Answered(response)) = (flaw, &exchange) {
            let unexpected = &mut self.0.state.lock().unexpected;
            if unexpected.kept.len() < UNEXPECTED_MAX {
                unexpected.kept.push(UnexpectedResponse {
                    node,
                    request: kind.name(),
                    status: response.status,
                    invalid_body: flaw == Flaw::Body,
                    invoked_ns,
                    returned_ns,
                    operation,
                });
            } else {
                unexpected.missed += 1;
            }
        }
        let ended = outcome != Outcome::Unknown || matches!(exchange, Exchange::Answered(_));
        (outcome, ended.then_some(returned_ns))
    }

    /// The counts so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.0.state.lock().counts
    }

    /// The unexpected responses so far.
    #[must_use]
    pub fn unexpected(&self) -> UnexpectedResponses {
        self.0.state.lock().unexpected.clone()
    }

    /// All operations so far, in order of invocation; none after [`Self::finish`].
    #[must_use]
    pub fn so_far(&self) -> Vec<Operation> {
        self.0.state.lock().operations.clone()
    }

    /// Ends the record and returns all operations in order of invocation. Later operations are not recorded.
    #[must_use]
    pub fn finish(&self) -> Vec<Operation> {
        let mut state = self.0.state.lock();
        state.finished = true;
        std::mem::take(&mut state.operations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_unknown_until_completed() {
        let recorder = Recorder::new(3);
        let invoke = |client| recorder.invoke(client, 1, Action::Delete { key: client });
        let (first, second) = (invoke(1).unwrap(), invoke(2).unwrap());
        recorder.complete(second, Some(7), Outcome::Ok(Seen::default()));
        assert_eq!(invoke(3), Some(2));
        assert_eq!(invoke(4), None, "it is full");
        recorder.complete(first, None, Outcome::Unavailable);
        let counts = recorder.counts();
        assert_eq!((counts.ok, counts.refused, counts.unknown), (1, 1, 0));
        assert_eq!(counts.last_write_ns, 7);
        let all = recorder.finish();
        assert!(all.is_sorted_by_key(|one| (one.invoked_ns, one.id)));
        assert_eq!(all[1].returned_ns, Some(7));
        assert_eq!(all[2].outcome, Outcome::Unknown);
        recorder.complete(2, None, Outcome::Unavailable);
        assert_eq!(invoke(5), None, "it is finished");
        assert!(recorder.finish().is_empty());
    }
}
