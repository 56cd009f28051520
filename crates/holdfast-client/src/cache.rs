//! Caches reads, and forgets them when the secrets change.

use crate::client::Client;
use crate::envelope::Secret;
use crate::error::CallError;
use crate::live::rotation_in;
use crate::lock;
use crate::retry::OUTAGE_WAIT;
use crate::sdk_error::ErrorKind;
use crate::task::OwnedTask;
use crate::watch::{Event, Step, Watch};
use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::RwLock;
use tokio::time::timeout;

/// Maximum number of secrets in a client's cache. A full cache is cleared.
const SECRETS_MAX: usize = 10_000;
/// Maximum time that a client caches a secret without a change notification.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(60);

/// Secrets that were read before. It sees the writes of the client and its clones at once, and those of others by events.
///
/// A value is returned for at most a minute. It can be that old if the path is not that of a secret's data below the path of
/// the cache, or if the token may not `subscribe` to it. If the server refuses the subscription or has no events, values last
/// for [`crate::ClientBuilder::poll_interval`]. Secrets with a lease are not cached, and the password of a static role only
/// until its rotation.
pub struct Cache {
    client: Client,
    state: Arc<Mutex<CacheState>>,
    stale_age_max: Duration,
    _watcher: OwnedTask,
}

#[derive(Default)]
struct CacheState {
    /// By namespace and path. A read stores its result in the slot that was here when it began, so removing a slot also
    /// discards the reads in flight.
    slots: HashMap<String, Arc<Mutex<CacheSlot>>>,
    /// What was read since this instant is fresh for this time. `None` while the subscription is interrupted.
    trust: Option<(Instant, Duration)>,
}

#[derive(Default)]
struct CacheSlot {
    /// With the time of the read.
    value: Option<(Instant, Arc<Secret>)>,
    failed_at: Option<Instant>,
    /// The first of concurrent reads has the write lock, and the others wait for its value.
    flight: Arc<RwLock<()>>,
}

impl CacheSlot {
    fn unrotated(&self) -> Option<&(Instant, Arc<Secret>)> {
        self.value.as_ref().filter(|(at, secret)| {
            secret.data.as_ref().and_then(rotation_in).is_none_or(|ttl| at.elapsed() < ttl)
        })
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

/// The caches of a client and its clones.
#[derive(Default)]
pub(crate) struct Caches(Mutex<Vec<Weak<Mutex<CacheState>>>>);

impl Caches {
    fn each(&self, change: impl Fn(&mut CacheState)) {
        lock(&self.0)
            .retain(|cache| cache.upgrade().map(|cache| change(&mut lock(&cache))).is_some());
    }

    pub(crate) fn denied(&self, client: &Client, path: &str, kind: ErrorKind) {
        self.each(|cache| match kind {
            ErrorKind::InvalidToken => cache.slots.clear(),
            _ => drop(cache.slots.remove(&key(client, path))),
        });
    }
}

/// Invalidates what a write concerns when it ends, also if it is cancelled or its outcome is unknown.
pub(crate) struct WriteInFlight<'a> {
    pub(crate) client: &'a Client,
    pub(crate) path: Option<&'a str>,
}

impl WriteInFlight<'_> {
    /// A write that had no effect leaves the values that an outage needs.
    pub(crate) fn failed(mut self, kind: ErrorKind) {
        self.path.take_if(|_| {
            matches!(kind, ErrorKind::Unavailable | ErrorKind::Sealed | ErrorKind::RateLimited)
        });
    }
}

impl Drop for WriteInFlight<'_> {
    fn drop(&mut self) {
        if let Self { client, path: Some(path) } = self {
            client.shared.caches.each(|cache| cache.forget(&key(client, path)));
        }
    }
}

fn key(client: &Client, path: &str) -> String {
    let key = format!("{}/{}", client.namespace.trim_matches('/'), path.trim_matches('/'));
    key.trim_start_matches('/').to_owned()
}

impl CacheState {
    /// Forgets a path, and the other routes to the same KV secret.
    fn forget(&mut self, path: &str) {
        self.slots.remove(path);
        let routes = ["/data/", "/metadata/", "/delete/", "/undelete/", "/destroy/"];
        for (at, _) in path.match_indices('/') {
            if let Some(name) = routes.iter().find_map(|route| path[at..].strip_prefix(route)) {
                for route in ["data", "metadata", "subkeys"] {
                    self.slots.remove(&format!("{}/{route}/{name}", &path[..at]));
                }
            }
        }
    }
}

impl Client {
    /// A cache for the secrets at or below a path, spelled as for [`Client::watch`]. With the same rights, it gets events.
    #[must_use]
    pub fn cache(&self, path_prefix: &str) -> Cache {
        let state = Arc::default();
        self.shared.caches.each(|_| ());
        lock(&self.shared.caches.0).push(Arc::downgrade(&state));
        Cache {
            _watcher: OwnedTask::spawn(follow(
                self.clone(),
                self.watch(path_prefix),
                Arc::clone(&state),
            )),
            client: self.clone(),
            state,
            stale_age_max: Duration::ZERO,
        }
    }
}

impl Cache {
    /// While the cluster is unavailable or sealed, serves the last value if it was read within this time. A value that was
    /// changed, deleted or refused with 403 is never served.
    #[must_use]
    pub const fn serve_stale(mut self, age_max: Duration) -> Self {
        self.stale_age_max = age_max;
        self
    }

    /// Reads a path such as `secret/data/app/db`; `None` when it does not exist.
    ///
    /// # Errors
    /// When the secret is not in the cache, and the server refuses or cannot be reached.
    pub async fn read(&self, path: &str) -> Result<Option<Arc<Secret>>, CallError> {
        let (key, read_at) = (key(&self.client, path), Instant::now());
        let slot = match self.find(&key) {
            Ok(secret) => return Ok(Some(secret)),
            Err(slot) => slot,
        };
        let (flight, before) = {
            let slot = lock(&slot);
            (Arc::clone(&slot.flight), slot.value.as_ref().map(|(at, _)| *at))
        };
        let first = flight.try_write();
        if first.is_err() {
            drop(timeout(OUTAGE_WAIT, flight.read()).await);
            if let Some((_, secret)) = lock(&slot).unrotated().filter(|(at, _)| Some(*at) > before)
            {
                return Ok(Some(Arc::clone(secret)));
            }
            if let Ok(stale) = self.find(&key) {
                return Ok(Some(stale));
            }
        }
        let mut read = pin!(self.client.read(path));
        let result = match timeout(OUTAGE_WAIT.saturating_sub(read_at.elapsed()), &mut read).await {
            Ok(result) => result,
            Err(_) => match self.stale(&key) {
                None => read.await,
                stale => return Ok(stale),
            },
        };
        match result.map(|secret| secret.map(Arc::new)) {
            Ok(Some(secret)) if secret.lease_id.is_empty() && self.client.wrap_ttl.is_empty() => {
                let mut slot = lock(&slot);
                if slot.value.as_ref().is_none_or(|(at, _)| *at <= read_at) {
                    (slot.value, slot.failed_at) = (Some((read_at, Arc::clone(&secret))), None);
                }
                Ok(Some(secret))
            }
            Err(error) if error.kind().is_transient() => self.stale(&key).map(Some).ok_or(error),
            other => {
                lock(&self.state).slots.remove(&key);
                other
            }
        }
    }

    /// A value that needs no request, or else the slot for the response.
    fn find(&self, key: &str) -> Result<Arc<Secret>, Arc<Mutex<CacheSlot>>> {
        let CacheState { slots, trust } = &mut *lock(&self.state);
        if slots.len() >= SECRETS_MAX && !slots.contains_key(key) {
            slots.clear();
        }
        let slot = slots.entry(key.to_owned()).or_default();
        let found = lock(slot);
        let usable = found.unrotated().filter(|(at, _)| {
            trust.is_some_and(|(since, age)| *at >= since && at.elapsed() < age)
                || found.failed_at.is_some_and(|failed| failed.elapsed() < OUTAGE_WAIT)
                    && at.elapsed() < self.stale_age_max
        });
        usable.map(|(_, secret)| Arc::clone(secret)).ok_or_else(|| Arc::clone(slot))
    }

    fn stale(&self, key: &str) -> Option<Arc<Secret>> {
        let state = lock(&self.state);
        let mut slot = lock(state.slots.get(key)?);
        let (_, secret) =
            slot.unrotated().cloned().filter(|(at, _)| at.elapsed() < self.stale_age_max)?;
        slot.failed_at = Some(Instant::now());
        tracing::warn!("the cluster is unavailable, serving a stale secret");
        Some(secret)
    }
}

async fn follow(client: Client, mut watch: Watch, state: Arc<Mutex<CacheState>>) {
    loop {
        let was_connected = watch.is_connected();
        let step = watch.step_or_wait().await;
        let mut state = lock(&state);
        match step {
            Ok(Step::Nothing) => {}
            Ok(Step::News(Event::Changed(change))) => state.forget(&key(&client, &change.path)),
            Ok(Step::Connected | Step::News(Event::Missed)) => {
                state.trust = Some((Instant::now(), AGE_MAX))
            }
            Ok(Step::Lost) => state.trust = None,
            Err(_) => {
                if was_connected {
                    state.slots.clear();
                }
                state.trust = Some((Instant::now(), client.shared.poll_interval.min(AGE_MAX)));
            }
        }
    }
}
