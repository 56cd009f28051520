//! `Idempotency-Key`: lets Holdfast recognise a write that is sent again after its answer was lost.

use crate::client::Client;
use crate::error::CallError;
use crate::lock;
use crate::request::{Replay, Request};
use crate::send::send;
use crate::token::Token;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderValue};
use serde_json::Value as Json;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

const KEY: &str = "idempotency-key";
const ATTEMPT: &str = "x-holdfast-attempt";
const DEADLINE: &str = "x-holdfast-deadline";
/// Maximum age of the log index from which a client derives idempotency keys. The cluster
/// recognizes a retried write for the next 32,768 log entries, which can be a few seconds.
const INDEX_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a client assumes that a server has no keys. A migration can put Holdfast at Vault's address.
const UNSUPPORTED_TIME: Duration = Duration::from_secs(60);
/// Minimum time until the deadline of a write. The cluster time that a node reports can be a second old.
const DEADLINE_MIN: Duration = Duration::from_secs(3);
/// Maximum number of used-up idempotency keys that a client replaces in one call.
const NEW_KEYS_MAX: u32 = 3;

/// The last position, and when it is asked for again.
#[derive(Default)]
pub(crate) struct LastIndex(Mutex<Option<(LogPosition, Instant)>>);

#[derive(Clone, Copy)]
struct LogPosition {
    received: Instant,
    /// The server is not Holdfast.
    is_foreign: bool,
    index: Option<u64>,
    /// `None` if the cluster has keys only for KV.
    time_ms: Option<u64>,
}

/// Whether a request gets a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyUse {
    Never,
    /// It writes a KV secret, for which every Holdfast has keys.
    Kv,
    /// If the cluster has keys for all routes. The request may be slow, so its deadline is the client's timeout.
    AnyRoute,
    /// Likewise, but its sender may repeat it under another key as soon as the call has failed.
    Forwarded,
}

impl KeyUse {
    pub(crate) fn of(
        client: &Client,
        method: &Method,
        replay: Replay,
        is_kv: bool,
        headers: &HeaderMap,
    ) -> Self {
        let retries = client.shared.deadline.is_some() || client.shared.attempts > 1;
        // Each inline login gives another token, and an MFA code is accepted once.
        if headers.contains_key("x-vault-inline-auth-path") || method == Method::GET {
            Self::Never
        } else if is_kv && !headers.contains_key("x-vault-wrap-ttl") {
            Self::Kv
        } else if retries && replay == Replay::Unsafe && !headers.contains_key("x-vault-mfa") {
            Self::AnyRoute
        } else {
            Self::Never
        }
    }
}

/// The headers of a call, with its key if it has one.
pub(crate) struct WriteKey {
    headers: HeaderMap,
    kind: KeyUse,
    until: Option<Instant>,
    /// `None` if the call has no key that the cluster honors.
    position: Option<LogPosition>,
    /// The request came with its key or deadline, which only its sender can replace.
    is_given: bool,
    replaced: u32,
    /// The deadline of the write, if a call that gives up waits for it.
    pub(crate) fence: Option<Instant>,
    /// An attempt with this key may have taken effect, or may still.
    pub(crate) is_pending: bool,
}

impl WriteKey {
    /// Fails if no node answers, because the write would have no protection.
    pub(crate) async fn new(
        client: &Client,
        kind: KeyUse,
        until: Option<Instant>,
        headers: HeaderMap,
    ) -> Result<Self, CallError> {
        let position = match kind {
            KeyUse::Never => None,
            _ => Some(position(client).await?),
        };
        let mut key = Self {
            is_given: headers.contains_key(KEY) || headers.contains_key(DEADLINE),
            position: position
                .filter(|at| at.index.is_some() && (kind == KeyUse::Kv || at.time_ms.is_some())),
            headers,
            kind,
            until,
            replaced: 0,
            fence: None,
            is_pending: false,
        };
        key.choose(client);
        Ok(key)
    }

    pub(crate) const fn is_set(&self) -> bool {
        self.position.is_some()
    }

    /// Whether this client chose the key, and all attempts with it were refused.
    pub(crate) const fn is_replaceable(&self) -> bool {
        self.is_set() && !self.is_given && !self.is_pending
    }

    /// Whether a refusal of a repetition also holds for the attempts before it.
    pub(crate) fn settles(&self) -> bool {
        self.position.is_some_and(|at| at.time_ms.is_some())
    }

    pub(crate) fn replay(&self, without_key: Replay) -> Replay {
        if self.is_set() && self.kind == KeyUse::Kv { Replay::Safe } else { without_key }
    }

    pub(crate) fn headers(&self) -> HeaderMap {
        self.headers.clone()
    }

    pub(crate) fn prepare_repetition(&mut self, client: &Client) {
        if self.is_pending {
            self.headers.insert(ATTEMPT, HeaderValue::from_static("repeated"));
        } else if self.kind != KeyUse::Kv {
            // A request with several steps can be refused after its first, which has used the key.
            self.choose(client);
        }
    }

    /// Takes a new key, after the cluster has said that no attempt took effect. Returns whether there is one.
    pub(crate) async fn replace_used(&mut self, client: &Client) -> bool {
        self.replaced += 1;
        if !self.is_set() || self.is_given || self.replaced > NEW_KEYS_MAX {
            return false;
        }
        self.position = ask(client).await.ok().filter(|at| at.index.is_some());
        self.is_pending = false;
        self.choose(client);
        self.is_set()
    }

    fn choose(&mut self, client: &Client) {
        let Some(at) = self.position.filter(|_| !self.is_given) else {
            return;
        };
        let mut random = [0; 16];
        getrandom::fill(&mut random).expect("the system has random numbers, which TLS needs too");
        let key = format!("{}.{:032x}", at.index.unwrap_or(0), u128::from_be_bytes(random));
        self.headers.insert(KEY, key.parse().expect("it has digits and a dot"));
        let Some(time_ms) = at.time_ms else { return };
        let left = self.until.map_or(Duration::ZERO, |until| until - Instant::now());
        // A write that was too slow for the retry deadline gets the whole timeout.
        let time = match self.kind == KeyUse::AnyRoute
            || self.until.is_none()
            || left.is_zero() && self.replaced > 0
        {
            true => left.max(client.pools.settings.timeout),
            false => left,
        };
        let ahead = time.max(DEADLINE_MIN).saturating_add(at.received.elapsed());
        let deadline_ms = time_ms.saturating_add(ahead.as_millis().try_into().unwrap_or(u64::MAX));
        self.headers.insert(DEADLINE, deadline_ms.into());
        self.headers.insert(ATTEMPT, HeaderValue::from_static("first"));
        let waits = self.kind == KeyUse::Forwarded && self.until.is_some();
        self.fence = Instant::now().checked_add(time.max(DEADLINE_MIN)).filter(|_| waits);
    }
}

/// Whether an error is that of Vault or OpenBao for a route that only Holdfast has. They check policies first.
pub(crate) async fn is_unsupported(client: &Client, status: Option<u16>) -> bool {
    matches!(status, Some(400..=405)) && position(client).await.is_ok_and(|at| at.is_foreign)
}

async fn position(client: &Client) -> Result<LogPosition, CallError> {
    if let Some((position, due)) = &mut *lock(&client.shared.last_index.0) {
        if Instant::now() < *due {
            return Ok(*position);
        }
        // Meanwhile other calls use the old one, unless the client was idle and the cluster may be another.
        if due.elapsed() < INDEX_AGE_MAX {
            *due = Instant::now() + INDEX_AGE_MAX;
        }
    }
    ask(client).await
}

/// Boxed, because it is called while a request is sent, and sends one.
fn ask(client: &Client) -> BoxFuture<'_, Result<LogPosition, CallError>> {
    async move {
        let bare = Client {
            mfa: Vec::new(),
            wrap_ttl: String::new(),
            namespace: String::new(),
            ..client.with_token(Token::new(""))
        };
        let raw =
            send(&bare, &Request::get("sys/leader"), None).await.map_err(|error| match error {
                // The write itself was not sent.
                CallError::NoAnswer { address, source } => {
                    CallError::Unreachable { addresses: address, source }
                }
                other => other,
            })?;
        let body: Json = serde_json::from_slice(&raw.bytes).unwrap_or_default();
        let index = body.get("leader_id").and(body["raft_applied_index"].as_u64());
        let is_foreign = raw.status == 200 && index.is_none();
        let mut found = LogPosition {
            received: Instant::now(),
            index,
            time_ms: body["cluster_time_ms"].as_u64(),
            is_foreign,
        };
        let mut last = lock(&client.shared.last_index.0);
        // A node that is overloaded or out of service says less, but a cluster's format never goes back.
        if let Some((known, _)) = *last
            && !is_foreign
            && (index.is_none()
                || found.time_ms.is_none()
                    && known.time_ms.is_some()
                    && body["leader_id"].is_null())
        {
            found = known;
        }
        *last = Some((
            found,
            Instant::now() + if is_foreign { UNSUPPORTED_TIME } else { INDEX_AGE_MAX },
        ));
        Ok(found)
    }
    .boxed()
}
