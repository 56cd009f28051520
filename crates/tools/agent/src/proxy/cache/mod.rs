//! Answers of the cluster, each for the token that got it.

use super::TOKEN;
use super::upstream::{Answer, Forward, Unreachable, Upstream, is_read, streamed, whole};
use crate::config::Cache;
use crate::connection::CHECK_INTERVAL;
use crate::login::Login;
use holdfast_client::{Client, ErrorKind, OUTAGE_WAIT, Renewal, Request, Secret, Token};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use parking_lot::Mutex;
use quick_cache::Weighter;
use reqwest::Body;
use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

/// How long a leased answer is given while the cluster cannot confirm it.
const TOKEN_TIME: Duration = Duration::from_secs(60);
/// Maximum size in bytes of a response that the agent caches. Larger ones are only forwarded.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Memory of an entry besides its body.
const ENTRY_BYTES: u64 = 1024;
/// Maximum number of tokens of its clients that the agent's cache renews.
const TOKENS_MAX: usize = 10_000;
/// Minimum TTL of a lease that the agent caches.
const LEASE_MIN: Duration = Duration::from_secs(30);

/// The CLI asks here before it reads a KV secret, so an outage needs this answer too.
const MOUNT_LOOKUP: &str = "sys/internal/ui/mounts/";

type Key = [u8; 32];
type Flight = Arc<OnceCell<Result<Answer, Unreachable>>>;

/// An answer and where it comes from.
pub(super) struct Found {
    pub(super) answer: Answer,
    /// The value of `X-Cache`.
    pub(super) from: &'static str,
    pub(super) age: Duration,
}

impl Found {
    pub(super) fn response(self) -> Response<Body> {
        let mut response = self.answer.response();
        let headers = response.headers_mut();
        headers.insert("x-cache", HeaderValue::from_static(self.from));
        headers.insert("age", HeaderValue::from(self.age.as_secs()));
        response
    }
}

/// An answer that is kept.
struct Kept {
    answer: Answer,
    token: Key,
    /// It has the token and the namespace of the request.
    client: Client,
    /// With the namespace.
    path: String,
    since: Instant,
    /// Its ID and its renewal.
    lease: Option<(String, Renewal)>,
    checks: Mutex<KeptChecks>,
}

/// What the cluster has said about a kept answer.
#[derive(Clone, Copy)]
struct KeptChecks {
    confirmed: Instant,
    /// As of the last lookup.
    token_end: Option<Instant>,
    /// The first and the last time since then that the cluster was unavailable.
    failed: Option<(Instant, Instant)>,
}

/// Removes what a write may have changed, also if it is cancelled or its outcome is unknown.
struct PassedWrite<'a>(&'a Answers, Option<&'a Forward>);

impl Drop for PassedWrite<'_> {
    fn drop(&mut self) {
        if let Some(forward) = self.1 {
            self.0.after_write(forward);
        }
    }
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
    /// The tokens that clients have obtained here, by their hashes.
    tokens: Mutex<BTreeMap<Key, Renewal>>,
    login: Login,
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
    let is_own =
        ["sys/", "auth/", "cubbyhole/", "identity/"].iter().any(|start| path.starts_with(start))
            && !path.starts_with(MOUNT_LOOKUP);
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
    pub(super) fn new(cache: &Cache, upstream: Arc<Upstream>, login: Login) -> Self {
        Self {
            upstream,
            kept: quick_cache::sync::Cache::with_weighter(10_000, cache.bytes, Bytewise),
            flights: Mutex::default(),
            tokens: Mutex::default(),
            login,
            contact: Mutex::new(Instant::now()),
            outage_time: cache.outage_time,
        }
    }

    pub(super) fn clear(&self) {
        self.flights.lock().clear();
        self.kept.clear();
        self.tokens.lock().clear();
    }

    /// The kept answer, or a new one. Equal requests that arrive together cause one.
    pub(super) async fn get(&self, forward: &Forward) -> Result<Found, Unreachable> {
        let (key, token) = keys(forward);
        let is_failing = |kept: Arc<Kept>| {
            kept.checks.lock().failed.is_some_and(|(_, last)| last.elapsed() < OUTAGE_WAIT)
        };
        if self.kept.get(&key).is_some_and(is_failing)
            && let Some(found) = self.in_outage(key)
        {
            return Ok(found);
        }
        let mut fresh = pin!(self.fresh(forward, key, token));
        let result = match timeout(OUTAGE_WAIT, &mut fresh).await {
            Ok(result) => result,
            Err(_) => match self.after_failure(key) {
                Some(found) => return Ok(found),
                None => fresh.await,
            },
        };
        match result {
            Ok(found) if !is_outage(&found.answer) => Ok(found),
            failed => self.after_failure(key).map_or(failed, Ok),
        }
    }

    async fn fresh(&self, forward: &Forward, key: Key, token: Key) -> Result<Found, Unreachable> {
        if let Some(kept) = self.kept.get(&key)
            && let Some((id, renewal)) = &kept.lease
            && !renewal.has_ended()
        {
            let is_valid = match kept.confirm(id).await {
                Ok(()) => true,
                Err(ErrorKind::InvalidToken | ErrorKind::InvalidRequest) => {
                    self.kept.remove(&key);
                    false
                }
                Err(_) => kept.checks.lock().confirmed.elapsed() < TOKEN_TIME,
            };
            if is_valid && !self.has_expired(&kept) {
                return Ok(kept.found("HIT"));
            }
        }
        let flight = Arc::clone(self.flights.lock().entry(key).or_default());
        let waiting = Waiting { answers: self, key, flight };
        let flight = &waiting.flight;
        let answer = flight.get_or_init(|| self.fetch(forward, key, token, flight)).await;
        Ok(Found { answer: answer.clone()?, from: "MISS", age: Duration::ZERO })
    }

    /// Whether its lease has expired, or the token with which the lease ends.
    fn has_expired(&self, kept: &Kept) -> bool {
        let (Some((_, lease)), Some(token)) = (&kept.lease, kept.client.token_in_use()) else {
            return false;
        };
        let renewed_here = self.tokens.lock().get(&kept.token).map(Renewal::has_expired);
        let token_has_ended = renewed_here.or_else(|| self.login.kept()?.token_has_ended(token));
        lease.has_expired()
            || token_has_ended.unwrap_or_else(|| kept.checks.lock().token_has_ended())
    }

    fn after_failure(&self, key: Key) -> Option<Found> {
        let now = Instant::now();
        self.kept.get(&key)?.checks.lock().failed.get_or_insert((now, now)).1 = now;
        self.in_outage(key)
    }

    /// The answer that is given in place of the cluster's.
    fn in_outage(&self, key: Key) -> Option<Found> {
        let kept = self.kept.get(&key).filter(|kept| !self.has_expired(kept))?;
        let checks = *kept.checks.lock();
        if kept.lease.is_some() && checks.confirmed.elapsed() < TOKEN_TIME {
            return Some(kept.found("HIT"));
        }
        let began = checks.failed?.0.min(*self.contact.lock());
        (began.elapsed() < self.outage_time).then(|| kept.found("STALE"))
    }

    /// Notes when an outage begins, also while no client asks, until this is cancelled.
    pub(super) async fn watch_contact(self: Arc<Self>) {
        while !self.outage_time.is_zero() {
            sleep((self.outage_time / 10).clamp(Duration::from_millis(500), CHECK_INTERVAL)).await;
            let health = Request::get("sys/health").query("standbyok", "true");
            if self.upstream.0.call(health).await.is_ok() {
                *self.contact.lock() = Instant::now();
            }
        }
    }

    /// Removes everything that a token got, if the answer shows that it is invalid.
    fn note_refusal(&self, token: Key, answer: &Answer) {
        if answer.kind() == Some(ErrorKind::InvalidToken) {
            self.tokens.lock().remove(&token);
            self.kept.retain(|_, kept| kept.token != token);
        }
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
        self.note_refusal(token, &answer);
        let kept = Kept::new(self.client(forward), forward, token, &answer)
            .filter(|kept| kept.lease.is_some() || !self.outage_time.is_zero());
        // After a write, the answer may be too old to keep.
        let flights = self.flights.lock();
        let is_current = flights.get(&key).is_some_and(|current| Arc::ptr_eq(current, flight));
        match kept.filter(|kept| is_current || kept.lease.is_some()) {
            Some(kept) => self.kept.insert(key, Arc::new(kept)),
            None => drop(self.kept.remove(&key)),
        }
        Ok(answer)
    }

    fn client(&self, forward: &Forward) -> Client {
        let client = self.upstream.0.with_token(Token::new(header(forward, "x-vault-token")));
        client.with_namespace(header(forward, "x-vault-namespace"))
    }

    /// Forwards a request whose answer is not kept. A token in it is renewed from now on.
    pub(super) async fn pass(&self, forward: &Forward) -> Result<Response<Body>, Unreachable> {
        let mut write = PassedWrite(self, (!is_read(&forward.method)).then_some(forward));
        let response = self.upstream.send(forward).await;
        write.1.take_if(|_| match &response {
            Ok(response) => {
                response.status().is_client_error()
                    || response.headers().contains_key("retry-after")
            }
            Err(why) => !why.was_sent,
        });
        let (response, path) = (response?, full_path(forward));
        let issuer = format!("/{path}")
            .split_once("/auth/")
            .map(|(namespace, _)| namespace.trim_matches('/').to_owned())
            .filter(|_| write.1.is_some() && !path.contains("auth/token/renew"));
        if issuer.is_none() && response.status() != StatusCode::FORBIDDEN {
            return Ok(streamed(response));
        }
        let answer = whole(response).await?;
        self.note_refusal(keys(forward).1, &answer);
        if let Some(namespace) = issuer {
            self.keep_token(&namespace, &answer);
        }
        Ok(answer.response())
    }

    fn keep_token(&self, namespace: &str, answer: &Answer) {
        let body: Json = serde_json::from_slice(&answer.body).unwrap_or_default();
        if has_limited_uses(&body["auth"]) {
            return;
        }
        let Ok(Secret { auth: Some(auth), .. }) = serde_json::from_value(body) else {
            return;
        };
        if auth.lease_duration == 0 {
            return;
        }
        let mut tokens = self.tokens.lock();
        if tokens.len() >= TOKENS_MAX {
            tokens.retain(|_, renewal| !renewal.has_ended());
        }
        if tokens.len() >= TOKENS_MAX {
            tracing::warn!(limit = TOKENS_MAX, "too many tokens, a new one will not be renewed");
            return;
        }
        let renewal = self.upstream.0.with_namespace(namespace).keep_auth(&auth);
        tokens.insert(hash(&[auth.client_token.expose().as_bytes()]), renewal);
    }

    fn after_write(&self, forward: &Forward) {
        self.flights.lock().clear();
        let path = full_path(forward);
        let ends_something =
            ["revoke", "sys/seal", "sys/mounts"].iter().any(|part| path.contains(part));
        let depth =
            header(forward, "x-vault-namespace").split('/').filter(|part| !part.is_empty()).count();
        self.kept.retain(|_, kept| {
            let mut components = kept.path.split('/').zip(path.split('/')).take(depth + 1);
            !ends_something && (kept.lease.is_some() || components.any(|(one, other)| one != other))
        });
    }
}

impl KeptChecks {
    fn confirmed(token_end: Option<Instant>) -> Self {
        Self { confirmed: Instant::now(), token_end, failed: None }
    }

    fn token_has_ended(&self) -> bool {
        self.token_end.is_some_and(|end| end <= Instant::now())
    }
}

impl Kept {
    /// `None` if the answer is not a secret that can be given twice.
    fn new(client: Client, forward: &Forward, token: Key, answer: &Answer) -> Option<Self> {
        if answer.status != StatusCode::OK || answer.body.len() > ANSWER_BYTES_MAX {
            return None;
        }
        let secret: Secret = serde_json::from_slice(&answer.body).ok()?;
        let metadata = secret.data.as_ref().and_then(|data| data.get("metadata"));
        let lease = match secret.lease_id.is_empty() {
            true if path(&forward.target).starts_with(MOUNT_LOOKUP) => None,
            true if secret.lease_duration > 0
                || metadata.is_some_and(|it| it["version"].is_u64()) =>
            {
                None
            }
            false if secret.lease_duration >= LEASE_MIN.as_secs() => {
                Some((secret.lease_id.clone(), client.keep_lease(&secret)))
            }
            _ => return None,
        };
        Some(Self {
            answer: answer.clone(),
            token,
            client,
            path: full_path(forward),
            since: Instant::now(),
            lease,
            checks: Mutex::new(KeptChecks::confirmed(None)),
        })
    }

    /// Asks the cluster whether the token and the lease are valid, unless it has just said so.
    async fn confirm(&self, lease_id: &str) -> Result<(), ErrorKind> {
        let (last, asked) = (*self.checks.lock(), Instant::now());
        // The first hit learns when the token expires.
        if last.confirmed.elapsed() < CHECK_INTERVAL
            && last.token_end.is_some_and(|end| end > asked)
        {
            return Ok(());
        }
        let token =
            Json::from(self.client.token_auth().lookup_self().await.map_err(|error| error.kind())?);
        if !has_limited_uses(&token)
            && let Err(error) = self.client.leases().time_left(lease_id).await
            && error.kind() != ErrorKind::PermissionDenied
        {
            return Err(error.kind());
        }
        let ttl = token["ttl"].as_u64().filter(|_| token["expire_time"].is_string());
        let ttl = ttl.and_then(|ttl| u32::try_from(ttl).ok()).unwrap_or(u32::MAX);
        *self.checks.lock() = KeptChecks::confirmed(Some(asked + Duration::from_secs(ttl.into())));
        Ok(())
    }

    fn found(&self, from: &'static str) -> Found {
        Found { answer: self.answer.clone(), from, age: self.since.elapsed() }
    }
}

/// Requests of the agent would spend them.
fn has_limited_uses(token: &Json) -> bool {
    token["num_uses"].as_i64().is_some_and(|uses| uses != 0)
}

fn is_outage(answer: &Answer) -> bool {
    answer.kind().is_some_and(ErrorKind::is_transient)
}

fn header<'a>(forward: &'a Forward, name: &str) -> Cow<'a, str> {
    String::from_utf8_lossy(forward.headers.get(name).map_or(&[], HeaderValue::as_bytes))
}

fn full_path(forward: &Forward) -> String {
    let path = format!(
        "{}/{}",
        header(forward, "x-vault-namespace").trim_matches('/'),
        path(&forward.target)
    );
    path.trim_start_matches('/').to_owned()
}

fn hash(parts: &[&[u8]]) -> Key {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Hashes of the whole request, and of its token.
fn keys(forward: &Forward) -> (Key, Key) {
    let [token, namespace] = ["x-vault-token", "x-vault-namespace"]
        .map(|name| forward.headers.get(name).map_or(&b""[..], HeaderValue::as_bytes));
    let request = [
        token,
        namespace,
        forward.method.as_str().as_bytes(),
        forward.target.as_bytes(),
        &forward.body,
    ];
    (hash(&request), hash(&[token]))
}

#[cfg(test)]
mod tests;
