//! Request bodies of HTTP/1 that nobody has read. The next request begins after them, so a response may leave the
//! connection open only if its request's body has ended.

use crate::body::BodyBudget;
use axum::body::Body;
use bytes::Bytes;
use http::header::EXPECT;
use http::{Request, Version};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

enum Fate {
    /// It is still being read, or was given up halfway.
    Unfinished,
    Ended,
    /// It was dropped before anybody asked for a part.
    Untouched(Incoming),
}

/// Learns what becomes of a request's body. `None` if the connection does not depend on that.
pub(crate) struct BodyFate(Option<Arc<Mutex<Fate>>>);

struct Tracked {
    /// `None` after an error.
    body: Option<Incoming>,
    fate: Arc<Mutex<Fate>>,
    may_be_skipped: bool,
}

impl BodyFate {
    pub(crate) fn track(request: Request<Incoming>) -> (Request<Body>, Self) {
        if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
            return (request.map(Body::new), Self(None));
        }
        // Reading would ask a client that waits for `100 Continue` to send what was refused.
        let may_be_skipped = !request.headers().contains_key(EXPECT);
        let fate = Arc::new(Mutex::new(Fate::Unfinished));
        let request = request.map(|body| {
            Body::new(Tracked { body: Some(body), fate: Arc::clone(&fate), may_be_skipped })
        });
        (request, Self(Some(fate)))
    }

    /// Skips a body that nobody has read. Returns whether the connection can take another request.
    pub(crate) async fn finish(self, bodies: &BodyBudget) -> bool {
        let Some(fate) = self.0 else {
            return true;
        };
        let fate = std::mem::replace(&mut *fate.lock(), Fate::Unfinished);
        match fate {
            Fate::Unfinished => false,
            Fate::Ended => true,
            Fate::Untouched(body) => Box::pin(bodies.skip(Body::new(body))).await,
        }
    }
}

impl HttpBody for Tracked {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.may_be_skipped = false;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        match &frame {
            // A broken body has no end, whatever it returns afterwards.
            Some(Err(_)) => self.body = None,
            Some(Ok(_)) if !self.is_end_stream() => {}
            Some(Ok(_)) | None => *self.fate.lock() = Fate::Ended,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if self.may_be_skipped
            && let Some(body) = self.body.take()
        {
            *self.fate.lock() = Fate::Untouched(body);
        }
    }
}
