//! Answers of the cluster, each for the token that got it.

use super::TOKEN;
use super::upstream::{Answer, Forward, Unreachable, Upstream, is_read, whole};
use crate::config::Cache;
use crate::pause;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use quick_cache::Weighter;
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep};

/// How long after the cluster accepted a token its cached answers are given.
const TOKEN_TIME: Duration = Duration::from_secs(60);
/// Maximum size in bytes of a response that the agent caches. Larger ones are only forwarded.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Memory of an entry besides its body.
const ENTRY_BYTES: u64 = 1024;
/// Maximum number of recently validated tokens that the agent's cache tracks.
const TOKENS_MAX: usize = 10_000;
/// How often leases are checked.
const LEASE_CHECK: Duration = Duration::from_secs(5);
/// Minimum TTL of a lease that the agent caches.
const LEASE_MIN: Duration = Duration::from_secs(30);

type Key = [u8; 32];
type Flight = Arc<OnceCell<Result<Answer, Unreachable>>>;

/// An answer and where it comes from.
pub(super) struct Found {
    pub(super) answer: Answer,
    /// The value of `X-Cache`.
    pub(super) from: &'static str,
    pub(super) age: Duration,
}

/// An answer that is kept.
struct Kept {
    answer: Answer,
    token: Key,
    /// Headers with which its lease is renewed.
    headers: HeaderMap,
    target: String,
    since: Instant,
    lease: Option<Lease>,
}

struct Lease {
    id: String,
    first: Duration,
    /// When it has to be renewed, and when it ends.
    times: Mutex<(Instant, Instant)>,
}

#[derive(Clone)]
struct Bytewise;

impl Weighter<Key, Arc<Kept>> for Bytewise {
    fn weight(&self, _: &Key, kept: &Arc<Kept>) -> u64 {
        kept.answer.body.len() as u64 + ENTRY_BYTES
    }
}

/// All answers that are kept, within a limit of memory.
pub(super) struct Answers {
    upstream: Arc<Upstream>,
    kept: quick_cache::sync::Cache<Key, Arc<Kept>, Bytewise>,
    /// Reads under way. Equal ones wait for the same answer. A write through this proxy empties it, so that no read that
    /// begins later gets an older answer.
    flights: Mutex<BTreeMap<Key, Flight>>,
    /// When the cluster accepted a token.
    tokens: Mutex<BTreeMap<Key, Instant>>,
    /// When the cluster last answered.
    contact: Mutex<Instant>,
    outage_time: Duration,
}

/// Removes a read from the list when it has its answer, or when no client waits for it any longer.
struct Waiting<'a> {
    answers: &'a Answers,
    key: Key,
    flight: Flight,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut flights = self.answers.flights.lock();
        let current = flights.get(&self.key);
        let is_current = current.is_some_and(|current| Arc::ptr_eq(current, &self.flight));
        // If nobody else waits, the only references are that in the list and this one.
        let is_over = self.flight.initialized() || Arc::strong_count(&self.flight) == 2;
        if is_current && is_over {
            flights.remove(&self.key);
        }
    }
}

/// Whether an answer can be shared or kept. Others are passed on while they arrive.
pub(super) fn is_eligible(forward: &Forward) -> bool {
    let path = path(&forward.target);
    let is_own = ["sys/", "auth/", "cubbyhole/", "identity/"]
        .iter()
        .any(|start| path.starts_with(start));
    // The other headers of Vault and Holdfast change the answer.
    let changes_answer = |name: &HeaderName| {
        let name = name.as_str();
        let is_plain = ["x-vault-token", "x-vault-namespace", "x-vault-request"].contains(&name);
        let is_ours = name.starts_with("x-vault-") || name.starts_with("x-holdfast-");
        name == "cache-control" || is_ours && !is_plain
    };
    // The web UI knows users by their cookies, and its pages set new ones.
    forward.target.starts_with("/v1/")
        && is_read(&forward.method)
        && forward.method != Method::HEAD
        && !is_own
        && !forward.headers.keys().any(changes_answer)
        && forward.headers.contains_key(&TOKEN)
}

/// The path without `/v1/` and query.
fn path(target: &str) -> &str {
    let path = target.split('?').next().unwrap_or_default();
    path.strip_prefix("/v1/").unwrap_or(path)
}

impl Answers {
    pub(super) fn new(cache: &Cache, upstream: Arc<Upstream>) -> Self {
        Self {
            upstream,
            kept: quick_cache::sync::Cache::with_weighter(10_000, cache.bytes, Bytewise),
            flights: Mutex::default(),
            tokens: Mutex::default(),
            contact: Mutex::new(Instant::now()),
            outage_time: cache.outage_time,
        }
    }

    pub(super) fn clear(&self) {
        self.flights.lock().clear();
        self.kept.clear();
    }

    /// The kept answer, or a new one. Equal requests that arrive together cause one.
    pub(super) async fn get(&self, forward: &Forward) -> Result<Found, Unreachable> {
        let (key, token) = keys(forward);
        let kept = self.kept.get(&key);
        if let Some(kept) = kept.as_ref().filter(|kept| kept.is_leased())
            && self.accepts(token, forward).await
        {
            return Ok(kept.found("HIT"));
        }
        let flight = Arc::clone(self.flights.lock().entry(key).or_default());
        let waiting = Waiting {
            answers: self,
            key,
            flight,
        };
        let flight = &waiting.flight;
        let answer = flight.get_or_init(|| self.fetch(forward, key, token, flight));
        let answer = answer.await.clone();
        drop(waiting);
        match answer {
            Ok(answer) if !is_outage(&answer) => Ok(Found {
                answer,
                from: "MISS",
                age: Duration::ZERO,
            }),
            other => match kept.filter(|_| self.is_in_outage_time(token)) {
                Some(kept) => Ok(kept.found("STALE")),
                None => other.map(|answer| Found {
                    answer,
                    from: "MISS",
                    age: Duration::ZERO,
                }),
            },
        }
    }

    /// Whether the cluster accepts the token, or did a short time ago.
    async fn accepts(&self, token: Key, forward: &Forward) -> bool {
        let last = self.tokens.lock().get(&token).copied();
        if last.is_some_and(|last| last.elapsed() < TOKEN_TIME) {
            return true;
        }
        let lookup = Forward {
            method: Method::GET,
            target: "/v1/auth/token/lookup-self".to_owned(),
            headers: identity(&forward.headers),
            body: Bytes::new(),
        };
        match self.upstream.send(&lookup).await {
            Ok(response) if response.status().is_success() => {
                self.accepted(token);
                true
            }
            Ok(response) if response.status() == StatusCode::FORBIDDEN => {
                self.forget(token);
                false
            }
            _ => false,
        }
    }

    fn accepted(&self, token: Key) {
        let now = Instant::now();
        *self.contact.lock() = now;
        let mut tokens = self.tokens.lock();
        if tokens.len() >= TOKENS_MAX {
            tokens.retain(|_, last| last.elapsed() < TOKEN_TIME);
        }
        if tokens.len() < TOKENS_MAX {
            tokens.insert(token, now);
        }
    }

    /// Removes everything that a token got.
    fn forget(&self, token: Key) {
        self.tokens.lock().remove(&token);
        self.kept.retain(|_, kept| kept.token != token);
    }

    async fn fetch(
        &self,
        forward: &Forward,
        key: Key,
        token: Key,
        flight: &Flight,
    ) -> Result<Answer, Unreachable> {
        let answer = whole(self.upstream.send(forward).await?).await?;
        if is_outage(&answer) {
            return Ok(answer);
        }
        *self.contact.lock() = Instant::now();
        if answer.status == StatusCode::FORBIDDEN {
            // Its policies may not allow this path, or it is revoked. Then everything that it got is removed.
            self.tokens.lock().remove(&token);
            self.kept.remove(&key);
            self.accepts(token, forward).await;
            return Ok(answer);
        }
        self.accepted(token);
        // After a write, the answer may be too old to keep.
        let is_current = self
            .flights
            .lock()
            .get(&key)
            .is_some_and(|current| Arc::ptr_eq(current, flight));
        let kept = Kept::new(forward, token, &answer)
            .filter(|kept| kept.is_leased() || !self.outage_time.is_zero());
        match kept.filter(|_| is_current) {
            Some(kept) => self.kept.insert(key, Arc::new(kept)),
            None => drop(self.kept.remove(&key)),
        }
        Ok(answer)
    }

    /// Whether kept answers are given in place of the cluster's, to a token that it accepted last.
    fn is_in_outage_time(&self, token: Key) -> bool {
        let is_accepted = self.tokens.lock().contains_key(&token);
        is_accepted && self.contact.lock().elapsed() < self.outage_time
    }

    /// Removes what a write may have changed.
    pub(super) fn after_write(&self, forward: &Forward) {
        if is_read(&forward.method) {
            return;
        }
        self.flights.lock().clear();
        let path = path(&forward.target);
        let ends_something = path.contains("revoke")
            || path.starts_with("sys/seal")
            || path.starts_with("sys/mounts");
        let mount = path.split('/').next().unwrap_or_default();
        self.kept.retain(|_, kept| {
            let is_near = self::path(&kept.target).split('/').next() == Some(mount);
            !ends_something && (kept.lease.is_some() || !is_near)
        });
    }

    /// Renews the leases of kept answers, until this is cancelled.
    pub(super) async fn renew_leases(self: Arc<Self>) {
        loop {
            sleep(pause::spread(LEASE_CHECK)).await;
            let all: Vec<(Key, Arc<Kept>)> = self.kept.iter().collect();
            for (key, kept) in all {
                let Some(lease) = &kept.lease else { continue };
                let (due, end) = *lease.times.lock();
                let goes_on = Instant::now() < end
                    && (Instant::now() < due || self.renew(&kept, lease).await);
                if !goes_on {
                    self.kept.remove(&key);
                }
            }
        }
    }

    /// Returns whether the lease goes on.
    async fn renew(&self, kept: &Kept, lease: &Lease) -> bool {
        let mut headers = kept.headers.clone();
        headers.insert("content-type", HeaderValue::from_static("application/json"));
        let body = json!({ "lease_id": lease.id, "increment": lease.first.as_secs() });
        let renewal = Forward {
            method: Method::POST,
            target: "/v1/sys/leases/renew".to_owned(),
            headers,
            body: Bytes::from(body.to_string()),
        };
        let Ok(response) = self.upstream.send(&renewal).await else {
            return true;
        };
        let Ok(answer) = whole(response).await else {
            return true;
        };
        if !answer.status.is_success() {
            return is_outage(&answer);
        }
        let renewed: Json = serde_json::from_slice(&answer.body).unwrap_or_default();
        let time = Duration::from_secs(renewed["lease_duration"].as_u64().unwrap_or(0));
        *lease.times.lock() = times(time);
        // Near its longest time, the next request gets new credentials.
        time * 2 >= lease.first
    }
}

impl Kept {
    /// `None` if the answer is not a secret that can be given twice.
    fn new(forward: &Forward, token: Key, answer: &Answer) -> Option<Self> {
        if answer.status != StatusCode::OK || answer.body.len() > ANSWER_BYTES_MAX {
            return None;
        }
        let body: Json = serde_json::from_slice(&answer.body).ok()?;
        let time = Duration::from_secs(body["lease_duration"].as_u64().unwrap_or(0));
        let id = body["lease_id"].as_str().filter(|id| !id.is_empty());
        let lease = id.filter(|_| time >= LEASE_MIN).map(|id| Lease {
            id: id.to_owned(),
            first: time,
            times: Mutex::new(times(time)),
        });
        let is_kv =
            id.is_none() && (!time.is_zero() || body["data"]["metadata"]["version"].is_u64());
        if lease.is_none() && !is_kv {
            return None;
        }
        Some(Self {
            answer: answer.clone(),
            token,
            headers: identity(&forward.headers),
            target: forward.target.clone(),
            since: Instant::now(),
            lease,
        })
    }

    /// Whether its lease is valid.
    fn is_leased(&self) -> bool {
        let lease = self.lease.as_ref();
        lease.is_some_and(|lease| Instant::now() < lease.times.lock().1)
    }

    fn found(&self, from: &'static str) -> Found {
        Found {
            answer: self.answer.clone(),
            from,
            age: self.since.elapsed(),
        }
    }
}

/// When to renew a lease of this length, and its end.
fn times(time: Duration) -> (Instant, Instant) {
    let now = Instant::now();
    (now + pause::spread(time / 2), now + time)
}

/// Whether the cluster cannot answer now. A sealed cluster can, and its answer is a refusal.
fn is_outage(answer: &Answer) -> bool {
    let text = String::from_utf8_lossy(
        answer
            .body
            .get(..answer.body.len().min(1024))
            .unwrap_or_default(),
    );
    let status = answer.status.as_u16();
    matches!(status, 502 | 504) || status == 503 && !text.contains("sealed")
}

/// Token and namespace of a request.
fn identity(headers: &HeaderMap) -> HeaderMap {
    let mut identity = HeaderMap::new();
    for name in ["x-vault-token", "x-vault-namespace"] {
        if let Some(value) = headers.get(name) {
            identity.insert(name, value.clone());
        }
    }
    identity.insert("x-vault-request", HeaderValue::from_static("true"));
    identity
}

/// Hashes of the whole request, and of its token and namespace.
fn keys(forward: &Forward) -> (Key, Key) {
    let hash = |parts: &[&[u8]]| -> Key {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    };
    let header = |name: &str| {
        forward
            .headers
            .get(name)
            .map_or(&b""[..], HeaderValue::as_bytes)
    };
    let (token, namespace) = (header("x-vault-token"), header("x-vault-namespace"));
    let request = [
        forward.method.as_str().as_bytes(),
        forward.target.as_bytes(),
        &forward.body,
    ];
    let all = [&[token, namespace][..], &request].concat();
    (hash(&all), hash(&[token, namespace]))
}

#[cfg(test)]
mod tests;
