//! Responses that clients have not received yet.
//!
//! A client decides how fast it receives, and until then its responses are in memory. So each part of a response has a time
//! limit, which is shorter while all of them together use too much. Then the connection is ended. A part counts until its
//! last byte was passed to the system, whichever buffer it is in.

use crate::connection::Running;
use crate::dispatch::Origin;
use crate::limits::Limits;
use crate::slots::Slot;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Instant;

/// How long a client may take while there is no memory left.
const SHORT_TIME: Duration = Duration::from_secs(2);

/// What the clients of a listener have not received.
pub(crate) struct Unsent {
    time: Duration,
    rate_min: u64,
    bytes_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    parts: BTreeMap<u64, Waiting>,
    bytes: usize,
    /// Parts so far.
    count: u64,
}

struct Waiting {
    length: usize,
    since: Instant,
    due: Instant,
    receiver: Receiver,
}

/// The connection that a response is sent on.
#[derive(Clone)]
pub(crate) struct Receiver {
    connection: Arc<Slot>,
    /// Keeps the connection open.
    _running: Option<Arc<Running>>,
}

impl Receiver {
    pub(crate) fn of(origin: &Origin) -> Self {
        Self { connection: Arc::clone(&origin.connection), _running: origin.running.clone() }
    }
}

impl Unsent {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            time: limits.response_time,
            rate_min: limits.body_rate_min.max(1),
            bytes_max: limits.response_bytes_total,
            state: Mutex::default(),
        }
    }

    /// The same response, counted until the client has received it.
    pub(crate) fn watch(self: &Arc<Self>, body: Body, receiver: Receiver) -> Body {
        if body.is_end_stream() {
            return body;
        }
        Body::new(Watched { body, unsent: Arc::clone(self), receiver })
    }

    /// Ends the connections of clients that take too long.
    pub(crate) fn end_overdue(&self, now: Instant) {
        let mut ended = Vec::new();
        let mut state = self.state.lock();
        let State { parts, bytes, .. } = &mut *state;
        parts.retain(|_, part| {
            let is_short = *bytes > self.bytes_max;
            let stays = part.due > now && !(is_short && part.since + SHORT_TIME <= now);
            if !stays {
                *bytes -= part.length;
                ended.push(Arc::clone(&part.receiver.connection));
            }
            stays
        });
        drop(state);
        for connection in ended {
            connection.revoke();
        }
    }

    fn part(self: &Arc<Self>, bytes: Bytes, receiver: &Receiver) -> Bytes {
        let length = bytes.len();
        let since = Instant::now();
        let waiting = Waiting {
            length,
            since,
            due: since + self.time + Duration::from_secs(length as u64 / self.rate_min),
            receiver: receiver.clone(),
        };
        let mut state = self.state.lock();
        state.count += 1;
        state.bytes += length;
        let number = state.count;
        state.parts.insert(number, waiting);
        drop(state);
        Bytes::from_owner(Part { bytes, number, unsent: Arc::clone(self) })
    }
}

/// A part of a response, dropped when the client has received it or is gone.
struct Part {
    bytes: Bytes,
    number: u64,
    unsent: Arc<Unsent>,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let mut state = self.unsent.state.lock();
        let waiting = state.parts.remove(&self.number);
        state.bytes -= waiting.as_ref().map_or(0, |part| part.length);
        drop(state);
    }
}

/// A response whose parts are counted.
struct Watched {
    body: Body,
    unsent: Arc<Unsent>,
    receiver: Receiver,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let counted = |data: Bytes| self.unsent.part(data, &self.receiver);
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(counted))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slots::{SlotPool, Source};

    /// Begins to send responses of these lengths, each on a connection of its own.
    fn send<const N: usize>(unsent: &Arc<Unsent>, lengths: [usize; N]) -> [(Bytes, Arc<Slot>); N] {
        let pool = SlotPool::new(N, N);
        lengths.map(|length| {
            let connection = pool.take(Source::of([127, 0, 0, 1].into())).unwrap();
            let receiver = Receiver { connection: Arc::clone(&connection), _running: None };
            let part = unsent.part(Bytes::from(vec![0; length]), &receiver);
            (part, connection)
        })
    }

    fn limits() -> Limits {
        Limits {
            response_time: Duration::from_secs(10),
            response_bytes_total: 2000,
            body_rate_min: 100,
            ..Limits::default()
        }
    }

    #[test]
    fn connection_ends_when_its_response_is_not_received() {
        let unsent = Arc::new(Unsent::new(&limits()));
        let [small, large, received] = send(&unsent, [1, 1000, 1]);
        drop(received.0);
        let later = |seconds| Instant::now() + Duration::from_secs(seconds);
        unsent.end_overdue(later(5));
        assert!(small.1.in_use().is_some());
        unsent.end_overdue(later(15));
        assert!(small.1.in_use().is_none());
        assert!(large.1.in_use().is_some(), "it has time for its length");
        unsent.end_overdue(later(25));
        assert!(large.1.in_use().is_none());
        assert!(received.1.in_use().is_some());
    }

    #[test]
    fn oldest_response_gives_way_when_memory_is_short() {
        let unsent = Arc::new(Unsent::new(&limits()));
        let [first, second] = send(&unsent, [1500, 1500]);
        unsent.end_overdue(Instant::now());
        assert!(first.1.in_use().is_some());
        unsent.end_overdue(Instant::now() + SHORT_TIME);
        assert!(first.1.in_use().is_none());
        assert!(second.1.in_use().is_some());
    }
}
