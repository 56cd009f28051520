//! `Idempotency-Key`: lets Holdfast recognise a write that is sent again after its answer was lost.

use crate::client::Client;
use crate::lock;
use crate::request::Request;
use reqwest::header::HeaderValue;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Maximum age of the log index from which a client derives idempotency keys. The cluster
/// recognizes a retried write for the next 32,768 log entries, which can be a few seconds.
const INDEX_AGE_MAX: Duration = Duration::from_secs(1);

/// A log index that the cluster has given out.
#[derive(Default)]
pub(crate) struct LastIndex(Mutex<Option<Known>>);

#[derive(Clone, Copy)]
enum Known {
    At(Instant, u64),
    /// The server is not Holdfast and does not know the header.
    Unsupported,
}

/// A new key; `None` if the server does not support it, or does not answer. With an inline login, each attempt has another
/// token, so the server could not recognise it.
pub(crate) async fn new_key(client: &Client) -> Option<HeaderValue> {
    if !client.wrap_ttl.is_empty() || !client.inline_login.is_empty() {
        return None;
    }
    let Known::At(_, index) = known(client).await? else {
        return None;
    };
    let mut random = [0; 16];
    getrandom::fill(&mut random).ok()?;
    let key = format!("{index}.{:032x}", u128::from_be_bytes(random));
    HeaderValue::from_str(&key).ok()
}

/// Whether an error is that of Vault or OpenBao for a route that only Holdfast has. They check policies first.
pub(crate) async fn is_unsupported(client: &Client, status: Option<u16>) -> bool {
    matches!(status, Some(400..=405)) && matches!(known(client).await, Some(Known::Unsupported))
}

async fn known(client: &Client) -> Option<Known> {
    let last = &client.shared.last_index.0;
    let is_old = |known: &Known| matches!(known, Known::At(at, _) if at.elapsed() >= INDEX_AGE_MAX);
    if let Some(known) = lock(last).filter(|known| !is_old(known)) {
        return Some(known);
    }
    let asked_at = Instant::now();
    let body = client.call(Request::get("sys/leader")).await.ok()?.body?;
    let found = match body["raft_applied_index"].as_u64() {
        Some(index) if body.get("leader_id").is_some() => Known::At(asked_at, index),
        _ => Known::Unsupported,
    };
    *lock(last) = Some(found);
    Some(found)
}
