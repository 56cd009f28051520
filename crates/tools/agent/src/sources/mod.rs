//! Secrets that were read, and what keeps them up to date: the SDK renews leases and notices revocations, and other
//! secrets are read again after some time. KV secrets are also read again as soon as the cluster reports a change, if the token may subscribe to it.
//!
//! Two templates that read the same path get the same answer, so a lease is created only once. A value stays in use
//! until a newer one was read, also while the cluster cannot be reached.

mod files;
mod lease;
mod mounts;
mod refresh;

use crate::login::Login;
use crate::pause;
use crate::template::pki::{self, Bundle};
use files::Files;
use holdfast_client::{CallError, CertificateStanding, Client, KeepOptions, Renewal, Request};
use mounts::Mounts;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

pub(crate) use lease::Lease;
pub(crate) use mounts::clean_path;

/// Maximum interval at which the agent checks leases, certificates and the passwords of static roles for a revocation.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The part of its lifetime after which a secret that cannot be renewed is replaced, unless it is configured.
const THRESHOLD: f64 = 0.5;
/// Minimum interval between two reads of one secret by the agent.
const AGE_MIN: Duration = Duration::from_secs(1);
/// Minimum age of rejected dynamic credentials before the proxy requests new ones. Each lease
/// creates an account, and clients can cause rejections, for example through `pg_hba.conf`.
const REFUSED_AGE_MIN: Duration = Duration::from_secs(10);
/// How long the end of all leases may take.
const END_TIME: Duration = Duration::from_secs(5);
/// Wait if nothing has to be renewed or read again.
const IDLE: Duration = Duration::from_hours(24);
/// Wait for a secret that only the end of its renewal makes due.
const NEVER: Duration = Duration::from_hours(10 * 365 * 24);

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
    /// A control group holds the request. The same request succeeds once it is approved.
    #[error(
        "reading {path} needs approval. An approver runs `holdfast approve {accessor}`; then try again"
    )]
    Held { path: String, accessor: String },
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
    /// When to read again, unless its renewal ends before.
    due: Instant,
    /// `None` once its end was noticed.
    renewal: Option<Arc<Renewal>>,
    /// The value may not work any more, so a refusal is retried as soon as an outage.
    is_urgent: bool,
    /// It is a certificate from a file, which the cluster has not confirmed yet.
    is_offered: bool,
    is_refreshing: bool,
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
            self.added.notify_one();
            self.report_change();
        }
        Ok(())
    }

    fn report_change(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// Uses the certificate that a file has, if the query has no answer yet and the mount stands behind it. Before the first
    /// login, it is used until the mount can be asked.
    pub(crate) async fn offer(&self, query: &Query, body: Json) -> Result<(), FetchError> {
        let mut entries = self.entries.lock().await;
        if entries.contains_key(query) {
            return Ok(());
        }
        let entry = match self.login.client_now() {
            Some(client) => self.adopt(&client, query, body).await?,
            None => Entry {
                due: Instant::now(),
                is_urgent: true,
                is_offered: true,
                ..self.entry(query, body, None)
            },
        };
        entries.insert(query.clone(), entry);
        self.added.notify_one();
        Ok(())
    }

    /// The entry for a certificate from a file, or for its replacement.
    async fn adopt(&self, client: &Client, query: &Query, body: Json) -> Result<Entry, FetchError> {
        let pem = body["data"]["certificate"].as_str().unwrap_or_default();
        let standing = client.keep_certificate(query.path(), pem, self.options(query));
        let renewal = match standing.await.map_err(|error| Failed::Call(error).at(query))? {
            CertificateStanding::Trusted(renewal) => renewal,
            CertificateStanding::Distrusted => return self.fetch(client, query).await,
            // Only a new certificate shows which issuer the role uses now.
            CertificateStanding::OtherIssuer(renewal) => {
                let new = self.fetch(client, query).await?;
                let issuer = |body| Bundle::of_response(body).map(|bundle| bundle.issuer);
                if issuer(&new.body) != issuer(&body) {
                    return Ok(new);
                }
                renewal
            }
        };
        Ok(self.entry(query, body, Some(renewal)))
    }

    fn options(&self, query: &Query) -> KeepOptions {
        let mut options = KeepOptions::default();
        options.check_interval = self.interval.map(|_| CHECK_INTERVAL);
        options.threshold = self.threshold.or(Some(match query {
            Query::Certificate { .. } => pki::THRESHOLD,
            _ => THRESHOLD,
        }));
        options
    }

    /// The KV secret or folder that a query reads, as `kv get` spells it.
    fn secret(&self, query: &Query) -> Option<String> {
        match query {
            Query::Write(..) | Query::Certificate { .. } => None,
            _ => self.mounts.kv_path(query.path()),
        }
    }

    async fn fetch(&self, client: &Client, query: &Query) -> Result<Entry, FetchError> {
        let (body, renewal) = self.request(client, query).await.map_err(|error| error.at(query))?;
        let mut entry = self.entry(query, body, renewal);
        // No event reports the rotation of a static role.
        if self.interval.is_some()
            && self.is_static_role(query, &entry)
            && !client.has_limited_token()
        {
            entry.due = entry.due.min(entry.read + pause::half_random(CHECK_INTERVAL));
            entry.is_urgent = true;
        }
        Ok(entry)
    }

    fn is_static_role(&self, query: &Query, entry: &Entry) -> bool {
        let mut components = query.path().split('/');
        matches!(query, Query::Read(_) | Query::Get(..))
            && entry.lease.is_none()
            && self.secret(query).is_none()
            && components.any(|name| matches!(name, "static-creds" | "static-cred"))
    }

    async fn request(
        &self,
        client: &Client,
        query: &Query,
    ) -> Result<(Json, Option<Renewal>), Failed> {
        let (path, version) = match (query, query.path().split_once("?version=")) {
            (Query::Read(_), Some((path, version))) => (path, Some(version)),
            _ => (query.path(), None),
        };
        let path = path.trim_matches('/');
        let object = |fields: &[(String, String)]| Json::from_iter(fields.iter().cloned());
        let request = match query {
            Query::Read(_) => {
                let request = Request::get(&self.mounts.route(client, path, "data").await?);
                version
                    .into_iter()
                    .fold(request, |request, version| request.query("version", version))
            }
            Query::Get(_, parameters) => {
                let request = Request::get(&self.mounts.route(client, path, "data").await?);
                parameters.iter().fold(request, |request, (name, value)| request.query(name, value))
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
        match client.call_and_keep(request, self.options(query)).await {
            Ok((response, renewal)) => match response.body.unwrap_or_default() {
                body if is_held(&body) => self.resume(client, query, &body["wrap_info"]).await,
                body => Ok((body, renewal)),
            },
            Err(error) if error.status() == Some(404) => match query {
                Query::List(_) => Ok((json!({ "data": { "keys": [] } }), None)),
                _ => Err(Failed::Missing),
            },
            Err(error) => Err(Failed::Call(error)),
        }
    }

    /// Carries out a held request, if it is approved.
    async fn resume(
        &self,
        client: &Client,
        query: &Query,
        held: &Json,
    ) -> Result<(Json, Option<Renewal>), Failed> {
        let request = Request::post("sys/wrapping/unwrap", json!({ "token": held["token"] }));
        match client.call_and_keep(request, self.options(query)).await {
            Ok((response, renewal)) => Ok((response.body.unwrap_or_default(), renewal)),
            Err(error) if error.to_string().contains("needs further authorization") => {
                Err(Failed::Held(held["accessor"].as_str().unwrap_or_default().to_owned()))
            }
            Err(error) if error.status() == Some(404) => Err(Failed::Missing),
            Err(error) => Err(Failed::Call(error)),
        }
    }

    fn entry(&self, query: &Query, body: Json, renewal: Option<Renewal>) -> Entry {
        let renewal = renewal.map(Arc::new);
        let lease = renewal.as_ref().and_then(|renewal| Lease::of(&body, renewal));
        let interval = self.interval.unwrap_or(IDLE);
        let part = |life: Duration| life.mul_f64(self.threshold.unwrap_or(THRESHOLD));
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
            (None, Some(_)) => NEVER,
            (None, None) => life_of(&body).map_or(interval, |life| life.min(interval)),
        };
        Entry {
            body: Arc::new(body),
            lease,
            read: Instant::now(),
            due: Instant::now() + pause::spread(wait).max(AGE_MIN),
            renewal,
            is_urgent: false,
            is_offered: false,
            is_refreshing: false,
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
        let Some(client) = self.login.client_now().filter(|_| !lease.id.is_empty()) else {
            return;
        };
        let body = json!({ "lease_id": lease.id });
        match client.call(Request::post("sys/leases/revoke", body).repeatable()).await {
            // It has ended before.
            Err(error) if error.status() != Some(400) => {
                tracing::warn!(%error, "cannot revoke a lease, it will expire");
            }
            _ => {}
        }
    }
}

/// Whether a response is that of a control group. Otherwise it is wrapped because the client asked for that.
fn is_held(body: &Json) -> bool {
    let mut warnings = body["warnings"].as_array().into_iter().flatten().filter_map(Json::as_str);
    body["wrap_info"].is_object() && warnings.any(|text| text.starts_with("The request waits for"))
}

enum Failed {
    Missing,
    /// With the accessor of the request.
    Held(String),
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
            Self::Held(accessor) => FetchError::Held { path, accessor },
            Self::Call(source) => FetchError::Call { path, source },
        }
    }
}

/// Time until the password of a static role is changed, or that the `ttl` of a KV secret advises.
fn life_of(body: &Json) -> Option<Duration> {
    let data = &body["data"];
    let is_rotated = data["rotation_period"].is_u64() || data["rotation_schedule"].is_string();
    let rotation = data["ttl"]
        .as_u64()
        .filter(|_| is_rotated)
        .map(|time| Duration::from_secs(time).saturating_add(AGE_MIN));
    let advised = body["lease_duration"].as_u64().filter(|time| *time > 0);
    rotation.or(advised.map(Duration::from_secs))
}

/// The time for which a certificate or secret ID that the response issued is still valid.
fn issued_life(body: &Json) -> Option<Duration> {
    let data = &body["data"];
    if data["secret_id"].is_string() {
        return data["secret_id_ttl"].as_u64().map(Duration::from_secs);
    }
    let end = data["expiration"].as_u64().filter(|_| data["certificate"].is_string())?;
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
    data["data"].as_object().filter(|_| data["metadata"].is_object()).or_else(|| data.as_object())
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
    fn replacement_of_a_created_token_is_a_change() {
        let created = |token| json!({ "auth": { "client_token": token, "lease_duration": 60, "renewable": true } });
        assert_ne!(content(&created("one")), content(&created("two")));
    }

    #[test]
    fn remaining_time_is_no_change() {
        let one = json!({ "request_id": "1", "data": { "password": "a", "ttl": 10 } });
        let two = json!({ "request_id": "2", "data": { "password": "a", "ttl": 9 } });
        assert_eq!(content(&one), content(&two));
    }
}
