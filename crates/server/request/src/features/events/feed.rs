//! The recent events of a node, derived from its log while anybody subscribes.

use holdfast_access::tokens;
use holdfast_barrier::{Barrier, ChangedRecord, HmacPurpose, Txn, TxnError};
use holdfast_ceremonies::keyring;
use holdfast_contract::{Event, Kind, Kinds, MountChange, Refusal, mounts, namespaces};
use holdfast_core::tenants::Tenant;
use holdfast_types::rfc3339;
use holdfast_types::{MountId, TxnId};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, watch};

/// Maximum number of event subscribers per node.
const SUBSCRIBERS_MAX: usize = 4096;
/// Maximum number of event subscribers per token and node. Kubernetes operators open one connection
/// for each secret that they sync.
const SUBSCRIBERS_PER_TOKEN_MAX: usize = 1024;
/// Maximum number of recent events that a node keeps in memory. Subscribers that are further behind
/// read from the Raft log.
const RECENT_MAX: usize = 4096;
/// Maximum number of events per batch for a subscriber. The events of one log entry are never
/// split.
const TAKEN_MAX: usize = 256;
/// Pause after each part of the log, so that many small writes cost little.
const PAUSE: Duration = Duration::from_millis(10);
/// Pause while this node is sealed.
const SEALED_PAUSE: Duration = Duration::from_secs(1);

/// An event and the index of its transaction.
pub(super) type Indexed = (u64, Arc<Event>);

/// What happened after an index.
pub(super) enum Part {
    /// All events up to this index.
    Events(Vec<Indexed>, u64),
    /// The log does not go back that far.
    Compacted,
}

/// The events of a node.
pub(crate) struct Feed {
    barrier: Arc<Barrier>,
    kinds: Kinds,
    state: Mutex<State>,
    /// Changes when there may be something for subscribers.
    news: watch::Sender<u64>,
    /// Held by the subscriber that reads the log.
    reader: AsyncMutex<()>,
}

#[derive(Default)]
struct State {
    /// All events after `from` up to `upto`, oldest first.
    recent: VecDeque<Indexed>,
    from: u64,
    upto: u64,
    /// The task that derives events runs.
    runs: bool,
    subscribers: usize,
    /// Number of subscribers by the keyed hash of their token.
    by_token: HashMap<String, usize>,
    by_tenant: HashMap<Tenant, usize>,
}

impl Feed {
    pub(crate) fn new(barrier: Arc<Barrier>, kinds: &Kinds) -> Arc<Self> {
        let with_events = |kind: &&'static Kind| kind.events.is_some();
        Arc::new(Self {
            barrier,
            kinds: Kinds::new(kinds.iter().filter(with_events).collect()),
            state: Mutex::default(),
            news: watch::Sender::new(0),
            reader: AsyncMutex::new(()),
        })
    }

    /// Takes a place for a subscriber, and starts the task if it is the first one.
    pub(super) fn join(self: &Arc<Self>, token: &str, tenant: Tenant) -> Result<Place, Refusal> {
        let txn = self.barrier.begin_local().map_err(|_| Refusal::Sealed)?;
        let token = tokens::key(&txn, token);
        let applied = txn.index();
        drop(txn);
        let mut state = self.state.lock();
        let own = state.by_token.get(&token).copied().unwrap_or(0);
        let of_tenant = state.by_tenant.get(&tenant).copied().unwrap_or(0);
        // Connections limit them too, so the reserve is inside the maximum: a tenant leaves an eighth of what it finds.
        let reserve = if tenant == Tenant::ROOT { 0 } else { of_tenant / 7 };
        if state.subscribers + reserve >= SUBSCRIBERS_MAX || own >= SUBSCRIBERS_PER_TOKEN_MAX {
            let text = "too many subscriptions on this node; end some, or use another node";
            return Err(Refusal::RateLimited(text.to_owned()));
        }
        state.subscribers += 1;
        state.by_tenant.insert(tenant, of_tenant + 1);
        state.by_token.insert(token.clone(), own + 1);
        if !state.runs {
            state.runs = true;
            (state.from, state.upto) = (applied, applied);
            state.recent.clear();
            tokio::spawn(Arc::clone(self).run());
        }
        drop(state);
        Ok(Place { feed: Arc::clone(self), token, tenant })
    }

    /// The index up to which this node has applied the log.
    pub(super) fn applied(&self) -> Result<u64, Refusal> {
        let begun = self.barrier.begin_local();
        Ok(begun.map_err(|_| Refusal::Sealed)?.index())
    }

    pub(super) const fn barrier(&self) -> &Arc<Barrier> {
        &self.barrier
    }

    pub(super) fn news(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }

    /// Subscribers that are so far behind that they read the log wait here for one another: however many they are, they take
    /// no more time than one.
    pub(super) async fn turn(&self, seen: Option<u64>) -> Option<MutexGuard<'_, ()>> {
        let from = self.state.lock().from;
        match seen {
            Some(seen) if seen < from => Some(self.reader.lock().await),
            _ => None,
        }
    }

    /// Whether this node knows of later log entries than a subscriber.
    pub(super) fn has_more(&self, seen: Option<u64>) -> bool {
        seen.is_some_and(|seen| seen < self.state.lock().upto)
    }

    /// What happened after an index, as far as this node knows.
    pub(super) fn after(&self, index: u64) -> Result<Part, TxnError> {
        let state = self.state.lock();
        if index >= state.from {
            let start = state.recent.partition_point(|(at, _)| *at <= index);
            let mut taken: Vec<Indexed> = Vec::new();
            for (at, event) in state.recent.range(start..) {
                // The events of one transaction stay together, because subscribers continue after an index.
                if taken.len() >= TAKEN_MAX && taken.last().is_some_and(|(last, _)| last != at) {
                    let upto = at - 1;
                    return Ok(Part::Events(taken, upto));
                }
                taken.push((*at, Arc::clone(event)));
            }
            return Ok(Part::Events(taken, state.upto.max(index)));
        }
        drop(state);
        self.read(index)
    }

    /// Derives the events of the log entries after an index. Fails only if this node is sealed or its disk fails.
    fn read(&self, after: u64) -> Result<Part, TxnError> {
        match self.derive(after) {
            Err(error @ (TxnError::Sealed | TxnError::Storage(_))) => Err(error),
            Err(error) => {
                tracing::error!(%error, "cannot derive events from the log");
                Ok(Part::Compacted)
            }
            part => part,
        }
    }

    fn derive(&self, after: u64) -> Result<Part, TxnError> {
        let rewritten = keyring::Progress::name();
        let Some((mut txn, changes)) = self.barrier.changes_after(after, &rewritten)? else {
            return Ok(Part::Compacted);
        };
        let mut events = Vec::new();
        for transaction in &changes.transactions {
            let mount = |record: &ChangedRecord| {
                let id = record.components.first().cloned();
                (record.name.namespace(), id)
            };
            let by_mount = transaction.records.chunk_by(|one, next| mount(one) == mount(next));
            let first = events.len();
            for records in by_mount {
                for event in self.describe(&mut txn, records, transaction.at_ms)? {
                    let number = events.len() - first;
                    let id = event_id(&txn, transaction.index, number)?;
                    events.push((transaction.index, Arc::new(Event { id, ..event })));
                }
            }
        }
        Ok(Part::Events(events, changes.upto))
    }

    fn describe(
        &self,
        txn: &mut Txn,
        records: &[ChangedRecord],
        at_ms: u64,
    ) -> Result<Vec<Event>, TxnError> {
        let Some(name) = records.first().map(|record| &record.name) else {
            return Ok(Vec::new());
        };
        let id: MountId = name
            .components()
            .next()
            .and_then(|id| id.parse().ok())
            .ok_or(TxnError::Corrupt("key"))?;
        let Some((mount, false)) = mounts::by_id(txn, name.namespace(), id)? else {
            return Ok(Vec::new());
        };
        let kind = mount.kind(&self.kinds).and_then(|kind| kind.events);
        let (Some(events), Some(namespace)) = (kind, namespaces::by_id(txn, name.namespace())?)
        else {
            return Ok(Vec::new());
        };
        let described = (events.describe)(&MountChange::all(txn, records)).into_iter();
        let event = |mut change: holdfast_contract::MountEvent| {
            for path in [&mut change.path, &mut change.data_path, &mut change.secret] {
                path.insert_str(0, &mount.path);
            }
            Event {
                id: String::new(),
                event_type: format!("{}/{}", events.prefix, change.operation),
                namespace: namespace.path.clone(),
                mount_path: mount.path.clone(),
                mount_accessor: mount.accessor.clone(),
                mount_kind: mount.kind.clone(),
                time: rfc3339(txn.date(at_ms)),
                change,
            }
        };
        Ok(described.map(event).collect())
    }

    /// Derives events until there is no subscriber.
    async fn run(self: Arc<Self>) {
        let mut upto = self.state.lock().upto;
        loop {
            self.barrier.replica().applied_past(upto).await;
            if self.ends() {
                return;
            }
            let wait = match self.read(upto) {
                Ok(Part::Events(events, read)) => {
                    self.add(events, read);
                    PAUSE
                }
                Ok(Part::Compacted) => {
                    self.skip(upto);
                    PAUSE
                }
                Err(_) => {
                    self.announce();
                    SEALED_PAUSE
                }
            };
            upto = self.state.lock().upto;
            tokio::time::sleep(wait).await;
        }
    }

    fn ends(&self) -> bool {
        let mut state = self.state.lock();
        state.runs = state.subscribers > 0;
        if !state.runs {
            state.recent = VecDeque::new();
        }
        !state.runs
    }

    fn add(&self, events: Vec<Indexed>, upto: u64) {
        let any = !events.is_empty();
        let mut state = self.state.lock();
        state.recent.extend(events);
        state.upto = upto;
        while state.recent.len() > RECENT_MAX {
            if let Some((at, _)) = state.recent.pop_front() {
                state.from = at;
            }
        }
        drop(state);
        if any {
            self.announce();
        }
    }

    /// Goes on after entries that cannot be read. Subscribers that have not seen them find that out themselves.
    fn skip(&self, upto: u64) {
        let applied = self.applied().unwrap_or(upto).max(upto);
        let mut state = self.state.lock();
        state.recent.clear();
        (state.from, state.upto) = (applied, applied);
        drop(state);
        self.announce();
    }

    fn announce(&self) {
        self.news.send_modify(|count| *count = count.wrapping_add(1));
    }
}

/// The id of an event. It is the same on every node.
fn event_id(txn: &Txn, index: u64, number: usize) -> Result<String, TxnError> {
    let text = format!("{}:{index}:{number}", txn.history()?);
    let mut id = [0; 16];
    id.copy_from_slice(&txn.hmac(HmacPurpose::EVENT_ID, &[text.as_bytes()])[..16]);
    Ok(TxnId(id).to_string())
}

/// The place of one subscriber.
pub(super) struct Place {
    pub(super) feed: Arc<Feed>,
    token: String,
    tenant: Tenant,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.feed.state.lock();
        state.subscribers -= 1;
        if let Some(count @ 2..) = state.by_tenant.remove(&self.tenant) {
            state.by_tenant.insert(self.tenant, count - 1);
        }
        if let Some(own) = state.by_token.get_mut(&self.token) {
            *own -= 1;
            if *own == 0 {
                state.by_token.remove(&self.token);
            }
        }
    }
}
