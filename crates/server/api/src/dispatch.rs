//! Passes requests to the pipeline, a limited number at once. Each runs to its end, even if the client leaves.

use crate::body::BodyMemory;
use crate::connection::Running;
use crate::events::Afterwards;
use crate::limits::Limits;
use crate::proxies::{self, Peer};
use crate::request_task::ToItsEnd;
use crate::slots::{Slot, SlotPool, Source};
use crate::throttle::SlotThrottle;
use futures::future::BoxFuture;
use holdfast_barrier::{CommitError, Freshness};
use holdfast_contract::{
    Effect, Incoming, Operation, Refusal, RequestSlot, is_revocation, network,
};
use holdfast_core::fair_queue::{FairQueue, LanePermits, LaneTicket, QueueShare};
use holdfast_core::load::Load;
use holdfast_core::load_shedding::BurstAllowance;
use holdfast_core::tenants::Tenant;
use holdfast_machine::Unavailable;
use holdfast_request::{Answer, Cors, NodeService, UiHeaders};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// Answers requests: the node's service, or a substitute in tests.
pub trait Pipeline: Send + Sync + 'static {
    /// Answers one request.
    fn handle(&self, incoming: Incoming) -> BoxFuture<'_, Answer>;

    /// The last log index that this node knows to be committed.
    fn committed_index(&self) -> u64;

    /// Waits until a read at this log index need not wait any more, at most for `time`. False when the node is still
    /// behind.
    fn reaches(&self, index: u64, time: Duration) -> BoxFuture<'_, bool>;

    /// Where the listener counts what it is doing, for the metrics.
    fn load(&self) -> Load {
        Load::default()
    }

    /// Whose turn a request takes.
    fn tenant_of(&self, _namespace: &str, _path: &str) -> Tenant {
        Tenant::ROOT
    }

    /// Whether a game day isolates the node from its clients.
    fn isolation(&self) -> watch::Receiver<bool> {
        watch::channel(false).1
    }

    /// The settings for cross-origin requests; `None` if they are disabled.
    fn cors(&self) -> Option<Arc<Cors>> {
        None
    }

    /// The ID of this node.
    fn node_id(&self) -> u64 {
        0
    }

    /// The custom response headers of the web UI.
    fn ui_headers(&self) -> Option<Arc<UiHeaders>> {
        None
    }
}

impl Pipeline for NodeService {
    fn handle(&self, incoming: Incoming) -> BoxFuture<'_, Answer> {
        Box::pin(self.handle(incoming))
    }

    fn committed_index(&self) -> u64 {
        self.barrier().replica().status().committed
    }

    fn reaches(&self, index: u64, time: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // A sealed node refuses every read, and one that is not serving fails at once.
            let barrier = self.barrier();
            barrier.is_sealed()
                || barrier.replica().wait_applied(index, time).await != Err(Unavailable::Behind)
        })
    }

    fn load(&self) -> Load {
        self.load().clone()
    }

    fn isolation(&self) -> watch::Receiver<bool> {
        self.faults().isolation()
    }

    fn tenant_of(&self, namespace: &str, path: &str) -> Tenant {
        self.tenant_of(namespace, path)
    }

    fn cors(&self) -> Option<Arc<Cors>> {
        self.cors()
    }

    fn node_id(&self) -> u64 {
        self.barrier().replica().status().node.0
    }

    fn ui_headers(&self) -> Option<Arc<UiHeaders>> {
        self.ui_headers()
    }
}

/// Routes that show a node's state, unseal it or recover the cluster. They have a pool of their own.
const RESERVED: [&str; 6] =
    ["sys/health", "sys/seal-status", "sys/unseal", "sys/init", "sys/leader", "sys/recover"];
/// Routes whose bodies can be larger than memory.
const UPLOADS: [&str; 6] = [
    "sys/restore/contents",
    "sys/restore/preview",
    "sys/storage/raft/snapshot",
    "sys/storage/raft/snapshot-force",
    "sys/storage/raft/snapshot-load",
    "sys/storage/raft/snapshot-load-force",
];
/// Longest time of a request with such a body.
const UPLOAD_TIME: Duration = Duration::from_hours(6);
/// Maximum number of log entries by which the index that a read waits for may exceed the commit
/// index. A busy cluster commits fewer in the time that a read may wait.
const INDEXES_AHEAD_MAX: u64 = 100_000;

/// Whether requests for this path have a pool of their own.
pub(crate) fn is_reserved(path: &str) -> bool {
    RESERVED.contains(&path)
}

/// Whether a request's body is passed on while it arrives.
pub(crate) fn is_upload(operation: Operation, path: &str) -> bool {
    operation == Operation::Write && UPLOADS.contains(&path)
}

pub(crate) fn too_many() -> Refusal {
    Refusal::Unavailable(
        "this node has too many requests at once; try again, or raise its `[limits]`".to_owned(),
    )
}

/// Where a request came from, and what it occupies until it is answered.
#[derive(Clone)]
pub(crate) struct Origin {
    /// The client's address. Behind a trusted proxy, it is the one that the proxy names.
    pub(crate) remote: SocketAddr,
    /// This and the next are what `remote` was found from.
    pub(crate) peer: Arc<Peer>,
    pub(crate) forwarded_for: Vec<http::HeaderValue>,
    /// See [`holdfast_contract::Client::certificates`].
    pub(crate) certificates: Arc<[Vec<u8>]>,
    /// Whether the connection is encrypted.
    pub(crate) tls: bool,
    pub(crate) connection: Arc<Slot>,
    /// The request's place among those in memory.
    pub(crate) place: Option<Arc<Slot>>,
    /// Closed when the listener stops.
    pub(crate) stopping: watch::Receiver<()>,
    /// What the connection is used for after this request.
    pub(crate) afterwards: Afterwards,
    pub(crate) subscribers: Arc<Semaphore>,
    /// Keeps the connection open.
    pub(crate) running: Option<Arc<Running>>,
    pub(crate) body: Arc<BodyMemory>,
}

impl Origin {
    /// Counts toward [`Limits::subscribers`] until the permit is dropped.
    pub(crate) fn subscribe(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        let text = "too many subscriptions on this node; end some, or use another node";
        let permit = Arc::clone(&self.subscribers).try_acquire_owned().ok();
        permit.ok_or_else(|| Refusal::RateLimited(text.to_owned()))
    }

    pub(crate) const fn source(&self) -> Source {
        Source::of(self.remote.ip())
    }
}

/// The kinds of request slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotLane {
    Reserved,
    /// Without a quorum an initialisation takes seconds, so it must not use the other reserved routes' slots.
    Init,
    /// They can wait for other nodes too, and must get through while writes stall.
    KeyHolders,
    Revocation,
    General,
    /// A write takes one of these before its general slot, so that reads go on while commits stall.
    Write,
}

impl SlotLane {
    fn of(operation: Operation, path: &str) -> Self {
        match path {
            "sys/init" if operation == Operation::Write => Self::Init,
            path if is_reserved(path) => Self::Reserved,
            "sys/ceremonies"
            | "sys/ceremonies/challenge"
            | "sys/ceremonies/holder"
            | "sys/share-set" => Self::KeyHolders,
            path if is_revocation(operation, path) => Self::Revocation,
            _ if operation.usual_effect() == Effect::Write => Self::Write,
            _ => Self::General,
        }
    }

    const fn has_tenants(self) -> bool {
        !matches!(self, Self::Init | Self::Reserved | Self::KeyHolders)
    }

    const fn permits(self, limits: &Limits, slots: usize) -> LanePermits {
        LanePermits::shared(match self {
            Self::Reserved | Self::KeyHolders => limits.reserved_requests,
            Self::Init => 1,
            Self::Revocation => limits.requests.div_ceil(4),
            Self::General => slots,
            Self::Write => slots - slots / 4,
        })
    }
}

/// Releases a request's slot when it is dropped. A subscription keeps a copy of the client, with the slot.
struct SlotGuard(RequestSlot);

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Passes requests to the pipeline. Shared by all connections and both protocols.
pub(crate) struct Dispatch {
    pipeline: Arc<dyn Pipeline>,
    queue: FairQueue<SlotLane>,
    throttle: Mutex<SlotThrottle>,
    /// Reads that wait for an index.
    waiting: Arc<SlotPool>,
    limits: Limits,
    load: Load,
}

impl Dispatch {
    pub(crate) fn new(pipeline: Arc<dyn Pipeline>, limits: &Limits) -> Self {
        Self {
            load: pipeline.load(),
            pipeline,
            queue: FairQueue::new(limits.queued_requests),
            throttle: Mutex::new(SlotThrottle::new(limits.requests)),
            waiting: SlotPool::shared(limits.waiting_reads),
            limits: limits.clone(),
        }
    }

    /// Answers one request within [`Limits::request_time`].
    pub(crate) async fn answer(&self, incoming: Incoming, origin: &Origin) -> Answer {
        let request_id = incoming.request_id.clone();
        let result = self.run(incoming, origin).await;
        result.unwrap_or_else(|refusal| Answer {
            result: Err(refusal),
            request_id,
            mount_type: String::new(),
            index: None,
            age_ms: None,
            is_local: false,
            rate: None,
        })
    }

    /// Where a request will queue, unless its tenant has overloaded that lane. It needs only the request's head.
    pub(crate) fn admit(
        &self,
        operation: Operation,
        namespace: &str,
        path: &str,
        origin: &Origin,
    ) -> Result<(SlotLane, QueueShare), Refusal> {
        let lane = SlotLane::of(operation, path);
        let share = match lane {
            SlotLane::Revocation => {
                QueueShare::Revocation(self.pipeline.tenant_of(namespace, path))
            }
            _ if lane.has_tenants() => {
                QueueShare::General(self.pipeline.tenant_of(namespace, path))
            }
            _ => QueueShare::General(Tenant::ROOT),
        };
        let burst = BurstAllowance {
            length: self.limits.queued_requests,
            // Refusals will take some of the pace.
            delay: self.limits.queue_time * 2 / 3,
        };
        if self.queue.sheds(lane, share, Some(network(origin.remote.ip())), burst) {
            self.load.turn_away();
            return Err(too_many());
        }
        Ok((lane, share))
    }

    async fn run(&self, mut incoming: Incoming, origin: &Origin) -> Result<Answer, Refusal> {
        let (lane, share) =
            self.admit(incoming.operation, &incoming.namespace, incoming.path.as_str(), origin)?;
        if lane.has_tenants() {
            self.wait_for_index(&mut incoming, origin).await?;
        }
        if incoming.path.as_str().starts_with("sys/cluster/settings") {
            let trial = proxies::trial(*origin.peer, origin.forwarded_for.clone());
            incoming.client.proxy_trial = Some(Arc::new(trial));
        }
        let busy = || {
            self.load.turn_away();
            too_many()
        };
        incoming.client.slot = self.slot(lane, share, origin).await.ok_or_else(busy)?;
        let connection = origin.connection.in_use().ok_or_else(busy)?;
        // Until the end of this function: the answer of a request that was carried out must not be replaced.
        let _place = match &origin.place {
            Some(place) => Some(place.in_use().ok_or_else(busy)?),
            None => None,
        };
        let occupied =
            (SlotGuard(incoming.client.slot.clone()), connection, Arc::clone(&origin.body));
        let pipeline = Arc::clone(&self.pipeline);
        let time = match incoming.client.upload {
            Some(_) => UPLOAD_TIME,
            None => self.limits.request_time,
        };
        // Dropped when the answer was passed on or cannot be any more.
        let waits = Arc::new(());
        incoming.client.waits = Some(Arc::downgrade(&waits));
        let request = ToItsEnd::new(async move {
            let answer = pipeline.handle(incoming).await;
            drop(occupied);
            answer
        });
        match timeout(time, request).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => Err(Refusal::Internal("the request's task ended early")),
            Err(_) => Err(CommitError::Unknown("the request took too long".to_owned()).into()),
        }
    }

    /// Waits for a request slot. `None` if the queue is full or too slow.
    async fn slot(
        &self,
        lane: SlotLane,
        share: QueueShare,
        origin: &Origin,
    ) -> Option<RequestSlot> {
        let deadline = Instant::now() + self.limits.queue_time;
        let own = self.permit(lane, share, origin, deadline).await?;
        let general = match lane {
            SlotLane::Write => Some(self.permit(SlotLane::General, share, origin, deadline).await?),
            _ => None,
        };
        Some(RequestSlot::new((general, own, self.load.request()), origin.body.weight()))
    }

    /// The number of general slots now. Those that are withheld lengthen the queue, so that a burst still fits.
    fn slots(&self) -> usize {
        let scheduler = || {
            let metrics = tokio::runtime::Handle::current().metrics();
            (metrics.global_queue_depth(), metrics.num_workers())
        };
        let mut throttle = self.throttle.lock();
        if throttle.adapt(Instant::now(), scheduler) {
            self.queue
                .set_capacity(self.limits.queued_requests + self.limits.requests - throttle.slots);
        }
        throttle.slots
    }

    async fn permit(
        &self,
        lane: SlotLane,
        share: QueueShare,
        origin: &Origin,
        deadline: Instant,
    ) -> Option<LaneTicket<SlotLane>> {
        let (permits, source) =
            (lane.permits(&self.limits, self.slots()), network(origin.remote.ip()));
        let mut ticket = self.queue.join(lane, permits, share, Some(source), origin.body.weight());
        if timeout_at(deadline, ticket.is_granted()).await == Ok(true) {
            return Some(ticket);
        }
        ticket.give_up();
        None
    }

    /// Waits until this node has applied the index that a read asks for. This needs no token, so it happens before the
    /// request takes a place in the general pool.
    async fn wait_for_index(
        &self,
        incoming: &mut Incoming,
        origin: &Origin,
    ) -> Result<(), Refusal> {
        let Freshness::AtLeast(index) = incoming.freshness else {
            return Ok(());
        };
        if self.pipeline.reaches(index, Duration::ZERO).await {
            return Ok(());
        }
        if !matches!(incoming.operation, Operation::Read | Operation::List | Operation::Scan) {
            // Writes do not wait for an index. A POST that only reads is linearizable instead, which includes every
            // index that the cluster has given out.
            incoming.freshness = Freshness::Linearizable;
            return Ok(());
        }
        if index.saturating_sub(self.pipeline.committed_index()) > INDEXES_AHEAD_MAX {
            return Err(Refusal::Behind);
        }
        let slot = self.waiting.take(origin.source()).ok_or(Refusal::Behind)?;
        let reached = tokio::select! {
            reached = self.pipeline.reaches(index, self.limits.index_time) => reached,
            () = slot.revoked() => false,
        };
        reached.then_some(()).ok_or(Refusal::Behind)
    }
}
