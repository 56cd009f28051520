//! Bodies that are sent or received in parts, because they can be larger than memory.

use crate::body::discard;
use crate::dispatch::Origin;
use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use holdfast_contract::{Parts, Upload};
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Parts of a request's body that wait for the pipeline.
const PARTS_WAITING: usize = 4;
/// Longest silence while a body arrives.
const SILENCE: Duration = Duration::from_secs(30);
/// Maximum number of bytes drained from a rejected upload so that the client sees the response.
const DISCARDED_MAX: usize = 256 * 1024 * 1024;

/// Passes a request's body on while it arrives, no faster than the pipeline takes it. Reads nothing before the pipeline has
/// accepted the request, because bodies of callers without rights must not use memory.
pub(crate) fn receive(mut body: Body) -> Upload {
    let (sender, parts) = mpsc::channel(PARTS_WAITING);
    let (wanted, is_wanted) = oneshot::channel();
    tokio::spawn(async move {
        if is_wanted.await.is_err() {
            return discard(body, DISCARDED_MAX).await;
        }
        // A body that is too slow or broken off ends without the empty part.
        loop {
            let arrived = tokio::select! {
                arrived = timeout(SILENCE, body.frame()) => arrived,
                () = sender.closed() => return discard(body, DISCARDED_MAX).await,
            };
            let Ok(frame) = arrived else { return };
            let part = match frame {
                None => Bytes::new(),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if !data.is_empty() => data,
                    _ => continue,
                },
                Some(Err(_)) => return,
            };
            let last = part.is_empty();
            if sender.send(part).await.is_err() {
                return discard(body, DISCARDED_MAX).await;
            }
            if last {
                return;
            }
        }
    });
    Upload::new(parts, wanted)
}

/// A response body. The connection stays open for it. Without the empty part at its end it is broken off, so that the
/// client does not take it for complete.
pub(crate) fn send(parts: Parts, origin: &Origin) -> Body {
    let held = (origin.running.clone(), origin.connection.in_use());
    let state = Some((parts, held));
    Body::from_stream(stream::unfold(state, |state| async move {
        let (mut parts, held) = state?;
        match parts.recv().await {
            Some(part) if part.is_empty() => None,
            Some(part) => Some((Ok(part), Some((parts, held)))),
            None => Some((Err("the response is incomplete"), None)),
        }
    }))
}
