//! Sends a stream of messages from a task of its own.
//!
//! Nobody polls a response while its client does not receive. The task can still end the stream then, and free what it
//! occupies.

use super::failure::status_of;
use crate::dispatch::Origin;
use crate::events::SEND_TIME;
use futures::stream::{self, BoxStream, StreamExt as _};
use holdfast_contract::Refusal;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;

pub(super) type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Keeps the connection open for the messages. If the origin has a place among the open requests, a new request can
/// take it and end the stream. That bounds the streams of clients without a token.
pub(super) fn relay<T: Send + 'static>(mut source: Messages<T>, origin: Origin) -> Messages<T> {
    let Origin { running, place, mut stopping, .. } = origin;
    let unavailable = |text: &str| status_of(&Refusal::Unavailable(text.to_owned()));
    // `None` marks the regular end.
    let (sender, receiver) = mpsc::channel(1);
    let forward = async move {
        loop {
            let next = tokio::select! {
                () = sender.closed() => break,
                _ = stopping.changed() => Some(Err(unavailable("this node is stopping"))),
                next = source.next() => next,
            };
            let is_last = !matches!(next, Some(Ok(_)));
            let sent = timeout(SEND_TIME, sender.send(next)).await;
            if is_last || !matches!(sent, Ok(Ok(()))) {
                break;
            }
        }
        drop(running);
    };
    tokio::spawn(async move {
        match place {
            Some(place) => tokio::select! { () = forward => {}, () = place.revoked() => {} },
            None => forward.await,
        }
    });
    Box::pin(stream::unfold(Some(receiver), move |receiver| async move {
        let mut receiver = receiver?;
        if let Some(next) = receiver.recv().await {
            return Some((next?, Some(receiver)));
        }
        let text = "the client received too slowly, or this node is overloaded; call again";
        Some((Err(unavailable(text)), None))
    }))
}
