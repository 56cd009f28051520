//! Secrets that were read, and what keeps them up to date: leases are renewed, other secrets are read again after some
//! time. KV secrets are also read again as soon as the cluster reports a change, if the token may subscribe to it.
//!
//! Two templates that read the same path get the same answer, so a lease is created only once. A value stays in use
//! until a newer one was read, also while the cluster cannot be reached.

mod files;
mod lease;
mod mounts;

use crate::login::Login;
use crate::pause;
use crate::template::pki::Bundle;
use files::Files;
use holdfast_client::{CallError, Change, Client, OUTAGE_PAUSE_MAX, Request, Watch};
use lease::{lease_of, renew};
use mounts::{Mounts, common_path, is_below};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) use lease::Lease;
pub(crate) use mounts::clean_path;

/// Initial backoff (before jitter) after the agent fails to refresh a secret.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff after the agent fails to refresh a secret.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Minimum interval between two reads of one secret by the agent.
const AGE_MIN: Duration = Duration::from_secs(1);
/// Minimum age of rejected dynamic credentials before the proxy requests new ones. Each lease
/// creates an account, and clients can cause rejections, for example through `pg_hba.conf`.
const REFUSED_AGE_MIN: Duration = Duration::from_secs(10);
/// Secrets that have changed are read within this time. It joins many changes, and not all agents read at once.
const SOON: Duration = Duration::from_millis(500);
/// How long the end of all leases may take.
const END_TIME: Duration = Duration::from_secs(5);
/// Wait if nothing has to be renewed or read again.
const IDLE: Duration = Duration::from_hours(24);
/// What a policy needs so that the cluster reports changes.
const RULES: &str = r#""subscribe" on the secrets, and path "sys/events/subscribe/kv*" { capabilities = ["read"] }"#;

/// A request whose answer is kept. It has no `Debug`, because fields may be secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Query {
    /// Reads a path. Those in KV version 2 can be written without `data/`.
    Read(String),
    /// Reads a path with these query parameters.
    Get(String, Vec<(String, String)>),
    /// Lists the names below a path.
    List(String),
    /// Writes fields to a path, such as those that issue certificates.
    Write(String, Vec<(String, String)>),
    /// Issues a certificate for `pkiCert`, which is kept for most of its lifetime.
    Certificate {
        path: String,
        fields: Vec<(String, String)>,
        /// The only template that gets it; `None` if templates share it.
        file: Option<PathBuf>,
    },
}

impl Query {
    fn path(&self) -> &str {
        match self {
            Self::Read(path) | Self::Get(path, _) | Self::List(path) => path,
            Self::Write(path, _) | Self::Certificate { path, .. } => path,
        }
    }
}

/// Why a secret cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// There is nothing at this path.
    #[error("there is no secret at {0}")]
    Missing(String),
    /// The cluster refused, or could not be reached.
    #[error("cannot read {path}")]
    Call { path: String, source: CallError },
}

struct Entry {
    /// The whole answer.
    body: Arc<Json>,
    lease: Option<Lease>,
    /// When it was last read, or could not be read.
    read: Instant,
    /// When to renew or read again.
    due: Instant,
    failures: u32,
}

/// All secrets in use.
pub(crate) struct Sources {
    login: Login,
    /// How often secrets without a lease are read again; `None` if their changes do not matter.
    interval: Option<Duration>,
    /// The part of its lifetime after which a secret that cannot be renewed is replaced.
    threshold: Option<f64>,
    entries: Mutex<BTreeMap<Query, Entry>>,
    files: Files,
    mounts: Mounts,
    added: Notify,
    changes: watch::Sender<u64>,
}

impl Sources {
    pub(crate) fn new(login: Login, interval: Option<Duration>) -> Arc<Self> {
        Self::with_threshold(login, interval, None)
    }

    pub(crate) fn with_threshold(
        login: Login,
        interval: Option<Duration>,
        threshold: Option<f64>,
    ) -> Arc<Self> {
        Arc::new(Self {
            login,
            interval,
            threshold,
            files: Files::default(),
            entries: Mutex::default(),
            mounts: Mounts::default(),
            added: Notify::new(),
            changes: watch::Sender::new(0),
        })
    }

    pub(crate) const fn threshold(&self) -> Option<f64> {
        self.threshold
    }

    /// Reports the changes of a file from now on.
    pub(crate) fn watch_file(&self, path: &Path) {
        if self.files.add(path) {
            self.added.notify_one();
        }
    }

    /// Reports changes of values.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The answer to a query; the stored one if it was asked before.
    pub(crate) async fn get(&self, query: &Query) -> Result<Arc<Json>, FetchError> {
        self.get_leased(query).await.map(|(body, _)| body)
    }

    /// The same, with its lease.
    pub(crate) async fn get_leased(
        &self,
        query: &Query,
    ) -> Result<(Arc<Json>, Option<Lease>), FetchError> {
        let mut entries = self.entries.lock().await;
        if let Some(entry) = entries.get(query) {
            return Ok((Arc::clone(&entry.body), entry.lease.clone()));
        }
        let client = self.login.client().await;
        let entry = self.fetch(&client, query).await?;
        let found = (Arc::clone(&entry.body), entry.lease.clone());
        entries.insert(query.clone(), entry);
        self.added.notify_one();
        Ok(found)
    }

    /// Reads a secret again because another system refused this value, unless there is a newer one or it was just read.
    pub(crate) async fn renew_refused(
        &self,
        query: &Query,
        refused: &Arc<Json>,
    ) -> Result<(), FetchError> {
        let mut entries = self.entries.lock().await;
        let is_old = |entry: &Entry| {
            let age = match entry.lease {
                Some(_) => REFUSED_AGE_MIN,
                None => AGE_MIN,
            };
            Arc::ptr_eq(&entry.body, refused) && entry.read.elapsed() >= age
        };
        if entries.get(query).is_some_and(is_old) {
            let client = self.login.client().await;
            let entry = self.fetch(&client, query).await?;
            entries.insert(query.clone(), entry);
            self.changes.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Stores an answer that is already known, if there is none.
    pub(crate) async fn offer(&self, query: &Query, body: Json) {
        let mut entries = self.entries.lock().await;
        if !entries.contains_key(query) {
            entries.insert(query.clone(), self.entry(query, body));
            self.added.notify_one();
        }
    }

    /// Renews and reads again what is due, until this is cancelled.
    pub(crate) async fn keep_fresh(self: Arc<Self>) {
        let mut login = self.login.clone();
        login.wait_for_first().await;
        let mut watched = None;
        let mut watch = None;
        let mut is_told = false;
        loop {
            let (next, secrets) = {
                let entries = self.entries.lock().await;
                let next = entries.values().map(|entry| entry.due).min();
                let secrets = entries.keys().filter_map(|query| self.secret(query));
                (next, common_path(secrets))
            };
            if watch.is_none() || watched != secrets {
                let client = self.login.client().await;
                let path = secrets.as_deref().filter(|_| self.interval.is_some());
                watch = path.map(|path| client.watch(path));
                watched = secrets;
            }
            let next = next.unwrap_or_else(|| Instant::now() + IDLE);
            tokio::select! {
                () = sleep_until(next) => self.refresh_due().await,
                () = self.added.notified() => {}
                () = self.files.changed() => self.changes.send_modify(|count| *count += 1),
                change = self.changed(watch.as_mut(), &mut is_told) => self.on_change(change).await,
                () = login.replaced() => {
                    watch = None;
                    self.on_new_token().await;
                }
            }
        }
    }

    /// Waits until the cluster reports a change. Logs once if the token may not subscribe.
    async fn changed(&self, watch: Option<&mut Watch>, is_told: &mut bool) -> Option<Change> {
        let Some(watch) = watch else {
            return std::future::pending().await;
        };
        loop {
            match watch.changed_or_refused().await {
                Ok(change) => return change,
                Err(error) if matches!(error.status(), Some(400 | 403)) && !*is_told => {
                    *is_told = true;
                    let every = self.interval.unwrap_or(IDLE);
                    tracing::info!(
                        ?every,
                        "polling for changes; to subscribe to events, the policy needs {RULES}"
                    );
                }
                Err(_) => {}
            }
        }
    }

    /// The previous token's leases are revoked with it, and a restore may have changed what it read.
    async fn on_new_token(&self) {
        let mut entries = self.entries.lock().await;
        for (query, entry) in entries.iter_mut() {
            if let Some(lease) = entry.lease.take() {
                lease.ends_in(Duration::ZERO);
                entry.due = Instant::now();
            } else if matches!(query, Query::Read(_) | Query::Get(..) | Query::List(_)) {
                entry.due = Instant::now();
            }
        }
    }

    /// Makes the secrets due that a change concerns; all if it is unknown what has changed.
    async fn on_change(&self, change: Option<Change>) {
        let changed = change.map(|change| self.mounts.kv_path(&change.path));
        if changed == Some(None) {
            // It is in a mount of which nothing is used.
            return;
        }
        let changed = changed.flatten();
        let due = Instant::now() + pause::half_random(SOON);
        let mut entries = self.entries.lock().await;
        for (query, entry) in entries.iter_mut() {
            let is_concerned = |secret: String| {
                let changed = changed.as_deref();
                changed.is_none_or(|changed| is_below(changed, &secret))
            };
            if self.secret(query).is_some_and(is_concerned) {
                entry.due = entry.due.min(due.max(entry.read + AGE_MIN));
            }
        }
    }

    /// The KV secret or folder that a query reads, as `kv get` spells it.
    fn secret(&self, query: &Query) -> Option<String> {
        match query {
            Query::Write(..) | Query::Certificate { .. } => None,
            _ => self.mounts.kv_path(query.path()),
        }
    }

    async fn refresh_due(&self) {
        let now = Instant::now();
        let due: Vec<(Query, Option<Lease>)> = {
            let entries = self.entries.lock().await;
            let due = entries.iter().filter(|(_, entry)| entry.due <= now);
            due.map(|(query, entry)| (query.clone(), entry.lease.clone()))
                .collect()
        };
        let mut changed = false;
        for (query, lease) in due {
            changed |= self.refresh(&query, lease).await;
        }
        if changed {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Renews or reads again. Returns whether there is another value.
    async fn refresh(&self, query: &Query, lease: Option<Lease>) -> bool {
        let client = self.login.client().await;
        let result = match renew(&client, lease.as_ref()).await {
            Ok(Some(time)) => {
                let mut entries = self.entries.lock().await;
                if let Some(entry) = entries.get_mut(query) {
                    entry.due = Instant::now() + pause::spread(time / 2).max(AGE_MIN);
                    entry.failures = 0;
                }
                return false;
            }
            Ok(None) => self.fetch(&client, query).await,
            Err(error) => Err(error.at(query)),
        };
        if let (Err(FetchError::Call { source, .. }), Some(token)) =
            (&result, client.token_in_use())
            && source.status() == Some(403)
        {
            self.login.replace_token(token).await;
        }
        let mut entries = self.entries.lock().await;
        let Some(entry) = entries.get_mut(query) else {
            return false;
        };
        match result {
            Ok(new) => {
                let changed = content(&entry.body) != content(&new.body);
                *entry = new;
                changed
            }
            Err(error) => {
                let path = query.path();
                tracing::warn!(
                    path,
                    error = crate::error::chain(&error),
                    "cannot refresh a secret, keeping the previous value"
                );
                let is_outage = matches!(&error, FetchError::Call { source, .. } if source.kind().is_transient());
                let pause_max = if is_outage {
                    OUTAGE_PAUSE_MAX
                } else {
                    PAUSE_MAX
                };
                let wait = pause::after_failures(entry.failures, PAUSE_MIN, pause_max);
                entry.read = Instant::now();
                entry.due = entry.read + wait;
                entry.failures = entry.failures.saturating_add(1);
                false
            }
        }
    }

    async fn fetch(&self, client: &Client, query: &Query) -> Result<Entry, FetchError> {
        let fetched = self.request(client, query).await;
        let body = fetched.map_err(|error| error.at(query))?;
        Ok(self.entry(query, body))
    }

    async fn request(&self, client: &Client, query: &Query) -> Result<Json, Failed> {
        let (path, version) = match (query, query.path().split_once("?version=")) {
            (Query::Read(_), Some((path, version))) => (path, Some(version)),
            _ => (query.path(), None),
        };
        let path = path.trim_matches('/');
        let object = |fields: &[(String, String)]| Json::from_iter(fields.iter().cloned());
        let request = match query {
            Query::Read(_) => {
                let request = Request::get(&self.mounts.route(client, path, "data").await?);
                version.into_iter().fold(request, |request, version| {
                    request.query("version", version)
                })
            }
            Query::Get(_, parameters) => {
                let request = Request::get(&self.mounts.route(client, path, "data").await?);
                parameters
                    .iter()
                    .fold(request, |request, (name, value)| request.query(name, value))
            }
            Query::List(_) => Request::list(&self.mounts.route(client, path, "metadata").await?),
            Query::Write(_, fields) => {
                let route = self.mounts.route(client, path, "data").await?;
                match self.mounts.has_versions(path) {
                    true => Request::post(&route, json!({ "data": object(fields) })),
                    false => Request::post(&route, object(fields)),
                }
            }
            Query::Certificate { fields, .. } => Request::post(path, object(fields)),
        };
        // The default of Vault's client for this route, which needs a TTL.
        let wrapping = (path == "sys/wrapping/wrap").then(|| client.with_wrap_ttl("5m"));
        let client = wrapping.as_ref().unwrap_or(client);
        match client.call(request).await {
            Ok(response) => Ok(response.body.unwrap_or_default()),
            Err(error) if error.status() == Some(404) => match query {
                Query::List(_) => Ok(json!({ "data": { "keys": [] } })),
                _ => Err(Failed::Missing),
            },
            Err(error) => Err(Failed::Call(error)),
        }
    }

    fn entry(&self, query: &Query, body: Json) -> Entry {
        let lease = lease_of(&body);
        let interval = self.interval.unwrap_or(IDLE);
        let part = |life: Duration| life.mul_f64(self.threshold.unwrap_or(0.5));
        let issued = match query {
            Query::Certificate { .. } => {
                Bundle::of_response(&body).and_then(|bundle| bundle.time_left(self.threshold))
            }
            // A secret that was read may contain a certificate too.
            Query::Write(..) if lease.is_none() => issued_life(&body).map(part),
            _ => None,
        };
        // If the clock of this machine is wrong, each new certificate seems to have expired.
        let wait = match (issued.filter(|wait| !wait.is_zero()), &lease) {
            (Some(wait), _) => wait,
            (None, Some(lease)) if lease.renewable => lease.first / 2,
            (None, Some(lease)) => part(lease.first),
            (None, None) => life_of(&body).map_or(interval, |life| life.min(interval)),
        };
        Entry {
            body: Arc::new(body),
            lease,
            read: Instant::now(),
            due: Instant::now() + pause::spread(wait).max(AGE_MIN),
            failures: 0,
        }
    }

    pub(crate) async fn has_leases(&self) -> bool {
        let entries = self.entries.lock().await;
        entries.values().any(|entry| entry.lease.is_some())
    }

    /// Revokes all leases, as far as the cluster answers soon.
    pub(crate) async fn end_leases(&self) {
        let end = async {
            let entries = self.entries.lock().await;
            for lease in entries.values().filter_map(|entry| entry.lease.as_ref()) {
                self.end(lease).await;
            }
        };
        if timeout(END_TIME, end).await.is_err() {
            tracing::warn!("revocation timed out, leases will expire");
        }
    }

    /// Revokes one lease.
    pub(crate) async fn end(&self, lease: &Lease) {
        let Some(client) = self.login.client_now() else {
            return;
        };
        let body = json!({ "lease_id": lease.id });
        match client.write("sys/leases/revoke", body).await {
            // It has ended before.
            Err(error) if error.status() != Some(400) => {
                tracing::warn!(%error, "cannot revoke a lease, it will expire");
            }
            _ => {}
        }
    }
}

enum Failed {
    Missing,
    Call(CallError),
}

impl From<CallError> for Failed {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl Failed {
    fn at(self, query: &Query) -> FetchError {
        let path = query.path().to_owned();
        match self {
            Self::Missing => FetchError::Missing(path),
            Self::Call(source) => FetchError::Call { path, source },
        }
    }
}

/// Time until the password of a static role is changed, or that the `ttl` of a KV secret advises.
fn life_of(body: &Json) -> Option<Duration> {
    let data = &body["data"];
    let is_rotated = data["rotation_period"].is_u64() || data["rotation_schedule"].is_string();
    let rotation = data["ttl"].as_u64().filter(|_| is_rotated);
    let rotation = rotation.map(|time| Duration::from_secs(time).saturating_add(AGE_MIN));
    let advised = body["lease_duration"].as_u64().filter(|time| *time > 0);
    rotation.or(advised.map(Duration::from_secs))
}

/// The time for which a certificate or secret ID that the response issued is still valid.
fn issued_life(body: &Json) -> Option<Duration> {
    let data = &body["data"];
    if data["secret_id"].is_string() {
        return data["secret_id_ttl"].as_u64().map(Duration::from_secs);
    }
    let end = data["expiration"].as_u64();
    let end = end.filter(|_| data["certificate"].is_string())?;
    let now = SystemTime::UNIX_EPOCH.elapsed().ok()?;
    Some(Duration::from_secs(end).saturating_sub(now))
}

/// What a template can see change: not the time that is left, nor the request's id.
fn content(body: &Json) -> Json {
    let mut data = body["data"].clone();
    if let Some(data) = data.as_object_mut() {
        data.remove("ttl");
    }
    let tokens = [&body["auth"]["client_token"], &body["wrap_info"]["token"]];
    json!([data, body["lease_id"], tokens])
}

/// The fields of a secret: its current version, if it has versions.
pub(crate) fn fields(body: &Json) -> Option<&Map<String, Json>> {
    let data = &body["data"];
    let version = data["data"]
        .as_object()
        .filter(|_| data["metadata"].is_object());
    version.or_else(|| data.as_object())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_those_of_the_current_version() {
        let two = json!({ "data": { "data": { "a": 1 }, "metadata": { "version": 3 } } });
        assert_eq!(fields(&two).unwrap()["a"], 1);
        let one = json!({ "data": { "data": { "a": 1 } } });
        assert!(fields(&one).unwrap().contains_key("data"));
        assert!(fields(&json!({ "data": null })).is_none());
    }

    #[test]
    fn created_token_is_a_lease_and_its_replacement_a_change() {
        let created = |token| json!({ "auth": { "client_token": token, "lease_duration": 60, "renewable": true } });
        let lease = lease_of(&created("one")).unwrap();
        assert!(lease.renewable && lease.token.is_some() && lease.first.as_secs() == 60);
        assert_ne!(content(&created("one")), content(&created("two")));
    }

    #[test]
    fn remaining_time_is_no_change() {
        let one = json!({ "request_id": "1", "data": { "password": "a", "ttl": 10 } });
        let two = json!({ "request_id": "2", "data": { "password": "a", "ttl": 9 } });
        assert_eq!(content(&one), content(&two));
    }
}
