//! A controller that keeps Kubernetes Secrets equal to secrets in Holdfast, and restarts workloads when they change.
//!
//! One loop knows when each resource is due: at once when it changes in Kubernetes, soon after its secret changes if the service
//! account may subscribe to that, and otherwise after its refresh time. At most one sync of a resource runs at a time.

mod collection;
mod health;
mod lease;
mod resource;
mod sync;
mod workloads;

use crate::api::{ApiError, ApiServer};
use crate::connection::Connection;
use collection::Event;
use health::ApiHealth;
use holdfast_client::{BuildError, Token, Watch};
use lease::Lease;
use resource::{Key, Resource};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use sync::Syncer;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Syncs that run at the same time.
const WORKERS: usize = 8;
const EVENTS_WAITING: usize = 100;
/// Maximum number of secrets for which the controller subscribes to events, with one connection
/// each. Further secrets are polled at their refresh interval.
const FOLLOWED_MAX: usize = 1000;
/// Time until a secret that has changed is synced. It joins many changes.
const SOON: Duration = Duration::from_millis(500);
/// Pause after a failure, which doubles up to the maximum.
const PAUSE: Duration = Duration::from_secs(2);
/// Maximum backoff after the controller fails to sync a secret.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Settings of the controller.
#[derive(Clone, Debug)]
pub struct Options {
    /// How Holdfast is reached.
    pub connection: Connection,
    /// Auth method of the type `kubernetes`.
    pub auth_mount: String,
    /// Audience of the service accounts' tokens; that of the API server if empty.
    pub audience: String,
    /// The only namespace to work in; all if empty.
    pub namespace: String,
    /// Name of this replica.
    pub identity: String,
    /// Where `/healthz` is served.
    pub health_address: Option<std::net::SocketAddr>,
}

/// Why the controller has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The connection to Holdfast cannot be set up.
    #[error("the connection to Holdfast")]
    Connection(#[from] BuildError),
    /// The files of the service account cannot be read.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The port of `/healthz` cannot be opened.
    #[error("cannot serve /healthz")]
    Health(#[source] std::io::Error),
    /// Another replica is active now, or the API server does not answer.
    #[error("this replica no longer holds the lease")]
    LeaseLost,
}

/// Runs the controller until `stop` resolves.
///
/// # Errors
/// When it cannot start or loses the lease. The process should be started again.
pub async fn run(
    api: ApiServer,
    options: Options,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ControllerError> {
    let own_namespace = api.namespace()?;
    let client = options.connection.client()?;
    let identity = options.identity.clone();
    let (health, health_address) = (ApiHealth::default(), options.health_address);
    let mut lease = Lease::new(api.clone(), &own_namespace, "holdfast-controller", identity);
    let path = match &*options.namespace {
        "" => "/apis/holdfast.dev/v1/holdfastsecrets".to_owned(),
        one => format!("/apis/holdfast.dev/v1/namespaces/{one}/holdfastsecrets"),
    };
    let work = async {
        lease.acquire(&health).await;
        tracing::info!("syncing HoldfastSecrets");
        let (sender, events) = mpsc::channel(EVENTS_WAITING);
        let syncer = Arc::new(Syncer::new(api.clone(), options, client));
        tokio::select! {
            () = lease.hold() => Err(ControllerError::LeaseLost),
            never = collection::follow(&api, &path, &sender, &health) => match never {},
            () = Schedule::new(sender.clone()).run(events, syncer) => Ok(()),
        }
    };
    tokio::select! {
        ended = work => ended,
        served = health.serve(health_address) => served.map_err(ControllerError::Health),
        () = stop => Ok(()),
    }
}

struct Entry {
    resource: Resource,
    due: Instant,
    is_running: bool,
    failures: u32,
    follower: Option<Follower>,
}

/// Reports changes of one secret.
struct Follower {
    /// The token that reads the secret.
    token: Token,
    /// The only task. It ends with this.
    _task: JoinSet<()>,
}

/// All resources, and when each is due.
struct Schedule {
    entries: BTreeMap<Key, Entry>,
    sender: mpsc::Sender<Event>,
}

impl Schedule {
    const fn new(sender: mpsc::Sender<Event>) -> Self {
        Self { entries: BTreeMap::new(), sender }
    }

    async fn run(mut self, mut events: mpsc::Receiver<Event>, syncer: Arc<Syncer>) {
        let mut running = JoinSet::new();
        loop {
            let now = Instant::now();
            while running.len() < WORKERS {
                let waiting = self.entries.values_mut().filter(|entry| !entry.is_running);
                // The one that has waited longest, so that the many resources of one namespace do not block others.
                let first = waiting.min_by_key(|entry| entry.due);
                let Some(entry) = first.filter(|entry| entry.due <= now) else {
                    break;
                };
                entry.is_running = true;
                // A change during the sync makes it due again.
                entry.due = now + entry.resource.refresh();
                let (syncer, resource) = (Arc::clone(&syncer), entry.resource.clone());
                running.spawn(async move { (resource.key(), syncer.run(&resource).await) });
            }
            let waiting = self.entries.values().filter(|entry| !entry.is_running);
            let next = waiting.map(|entry| entry.due).min().filter(|_| running.len() < WORKERS);
            tokio::select! {
                event = events.recv() => match event {
                    Some(event) => self.on_event(event),
                    None => return,
                },
                Some(Ok((key, succeeded))) = running.join_next() => {
                    self.on_synced(&key, succeeded);
                    if succeeded {
                        self.follow(key, &syncer);
                    }
                }
                () = sleep_until(next.unwrap_or(now + PAUSE_MAX)) => {}
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::All(all) => {
                let known: BTreeSet<Key> = all.iter().map(Resource::key).collect();
                self.entries.retain(|key, _| known.contains(key));
                all.into_iter().for_each(|resource| self.set(resource));
            }
            Event::Set(resource) => self.set(*resource),
            Event::Deleted(key) => drop(self.entries.remove(&key)),
            Event::Changed(key) => {
                if let Some(entry) = self.entries.get_mut(&key) {
                    // A sync that fails may log in again, so changes do not repeat it at once.
                    let wait = SOON + PAUSE * entry.failures.min(5);
                    entry.due = entry.due.min(Instant::now() + wait);
                }
            }
        }
    }

    /// A changed status alone is no reason for a sync: the controller writes it itself.
    fn set(&mut self, resource: Resource) {
        let now = Instant::now();
        let key = resource.key();
        match self.entries.get_mut(&key) {
            Some(entry) => {
                let is_same = entry.resource.uid == resource.uid
                    && entry.resource.generation == resource.generation;
                if !is_same {
                    entry.due = now;
                    entry.failures = 0;
                    entry.follower = None;
                }
                entry.resource = resource;
            }
            None => {
                let entry =
                    Entry { resource, due: now, is_running: false, failures: 0, follower: None };
                self.entries.insert(key, entry);
            }
        }
    }

    fn on_synced(&mut self, key: &Key, succeeded: bool) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        entry.is_running = false;
        if succeeded {
            entry.failures = 0;
            return;
        }
        let pause = PAUSE * 2u32.saturating_pow(entry.failures.min(10));
        entry.failures += 1;
        entry.due = entry.due.min(Instant::now() + pause.min(PAUSE_MAX));
    }

    /// Follows the changes of a secret, with the token that has read it last.
    fn follow(&mut self, key: Key, syncer: &Syncer) {
        let followed = self.entries.values().filter(|entry| entry.follower.is_some());
        let is_full = followed.count() >= FOLLOWED_MAX;
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let Some((reader, until)) = syncer.reader(&entry.resource) else {
            return;
        };
        let token = reader.token_in_use().cloned();
        let (Some(token), Ok(spec)) = (token, &entry.resource.spec) else {
            return;
        };
        let is_same = |follower: &Follower| follower.token.expose() == token.expose();
        if entry.follower.as_ref().map_or(is_full, is_same) {
            return;
        }
        let mut task = JoinSet::new();
        let watch = reader.watch(spec.path.trim_matches('/'));
        let until = Instant::from_std(until);
        task.spawn(follow(watch, until, key, self.sender.clone()));
        entry.follower = Some(Follower { token, _task: task });
    }
}

/// Reports changes until the login is old. Then it asks for a sync, which logs in and follows the secret with the new token. If
/// the token may not subscribe, the refresh time is enough.
async fn follow(mut watch: Watch, until: Instant, key: Key, events: mpsc::Sender<Event>) {
    let mut is_subscribed = false;
    loop {
        let is_old = tokio::select! {
            _ = watch.changed() => false,
            () = sleep_until(until) => true,
        };
        if is_old && !is_subscribed {
            return;
        }
        is_subscribed = true;
        if events.send(Event::Changed(key.clone())).await.is_err() || is_old {
            return;
        }
    }
}
