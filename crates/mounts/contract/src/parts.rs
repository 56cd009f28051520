//! Bodies that are too large for memory. They are passed on in parts.

use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{mpsc, oneshot};

/// The parts of a body. The last one is empty; without it the body is incomplete and must not be used.
pub type Parts = mpsc::Receiver<Bytes>;

/// The parts, and what tells that somebody wants them.
type Waiting = (Parts, oneshot::Sender<()>);

/// The body of a request, while it arrives. Only its first reader gets it.
#[derive(Clone)]
pub struct Upload(Arc<Mutex<Option<Waiting>>>);

impl Upload {
    /// A body with these parts. `wanted` gets a message when they are taken, and is closed if they never are.
    #[must_use]
    pub fn new(parts: Parts, wanted: oneshot::Sender<()>) -> Self {
        Self(Arc::new(Mutex::new(Some((parts, wanted)))))
    }

    /// The parts; `None` if they were taken before.
    #[must_use]
    pub fn take(&self) -> Option<Parts> {
        let mut body = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (parts, wanted) = body.take()?;
        wanted.send(()).ok()?;
        Some(parts)
    }
}
