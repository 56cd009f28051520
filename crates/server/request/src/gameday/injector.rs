//! The faults of this node. They exist only in memory, and only a message begins one, so no replay of the log, snapshot,
//! restore or unseal can.

use futures::future::BoxFuture;
use holdfast_barrier::Barrier;
use holdfast_connectors::outbound::{HostPort, blocked_attempts, set_blocked};
use holdfast_membership::status::member;
use holdfast_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{RwLock, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// Time in which the response to a request for an isolation leaves the node.
pub(super) const START_DELAY: Duration = Duration::from_millis(250);
/// A node that cannot catch up with the leader in this time does not count toward the quorum.
const CATCH_UP_TIME: Duration = Duration::from_millis(1500);
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Calls [`FaultInjector::answer`] on another node, even an isolated one.
type ControlCall =
    Box<dyn Fn(NodeId, Vec<u8>, Duration) -> BoxFuture<'static, Option<Vec<u8>>> + Send + Sync>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InjectedFault {
    /// Milliseconds since the Unix epoch; only for display.
    pub(super) ends_ms: u64,
    /// The blocked address; `None` for an isolation.
    pub(super) address: Option<String>,
}

/// A fault of one node, in terms of that node's [`InjectorState`], so that a late message cannot prolong or revive it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FaultOrder {
    pub(super) node: u64,
    pub(super) generation: u64,
    pub(super) until_ms: u64,
    pub(super) fault: InjectedFault,
}

#[derive(Serialize, Deserialize)]
pub(super) struct InjectorState {
    /// Changes with a restart, and when an operator ends the faults.
    pub(super) generation: u64,
    /// The node's monotonic clock.
    pub(super) uptime: Duration,
    pub(super) is_allowed: bool,
    pub(super) is_sealed: bool,
    /// Whether it passed [`FaultMessage::Probe`].
    pub(super) is_current: bool,
    pub(super) orders: Vec<FaultOrder>,
    /// `None` from a release that does not count them.
    pub(super) blocked_attempts: Option<u64>,
}

/// Encoded as JSON. The answer is the resulting [`InjectorState`].
#[derive(Serialize, Deserialize)]
pub(super) enum FaultMessage {
    Show,
    Probe,
    /// An encrypted [`FaultOrder`], because a member without keys must not begin a fault.
    Begin(Vec<u8>),
    End,
}

#[derive(Default)]
struct OwnFaults {
    generation: u64,
    orders: Vec<FaultOrder>,
}

/// Injects the faults of game days into this node.
pub struct FaultInjector {
    barrier: Arc<Barrier>,
    started: Instant,
    is_allowed: AtomicBool,
    call: OnceLock<ControlCall>,
    own: Mutex<OwnFaults>,
    isolation: watch::Sender<bool>,
    /// Shared by the requests for faults until they have their responses. An isolation waits for them.
    pub(crate) answering: Arc<RwLock<()>>,
}

impl FaultInjector {
    pub(crate) fn new(barrier: Arc<Barrier>) -> Arc<Self> {
        Arc::new(Self {
            barrier,
            started: Instant::now(),
            is_allowed: AtomicBool::new(false),
            call: OnceLock::new(),
            own: Mutex::default(),
            isolation: watch::Sender::new(false),
            answering: Arc::default(),
        })
    }

    /// Sets how other nodes are reached. Call it once, before faults are allowed.
    pub fn connect(&self, call: ControlCall) {
        let mut random = [0; 8];
        self.barrier.environment().fill(&mut random);
        self.own.lock().generation = u64::from_be_bytes(random);
        assert!(self.call.set(call).is_ok(), "connected twice");
    }

    /// Applies `gameday.allow_faults`. Turning it off ends this node's faults.
    pub fn allow(&self, is_allowed: bool) {
        self.is_allowed.store(is_allowed, Ordering::SeqCst);
        if !is_allowed {
            self.end_all();
        }
    }

    /// Whether the transport and the listeners must drop traffic.
    #[must_use]
    pub fn isolation(&self) -> watch::Receiver<bool> {
        self.isolation.subscribe()
    }

    pub(crate) fn is_isolated(&self) -> bool {
        *self.isolation.borrow()
    }

    pub(super) async fn ask(
        self: &Arc<Self>,
        node: NodeId,
        message: &FaultMessage,
    ) -> Option<InjectorState> {
        let message = serde_json::to_vec(message).expect("it is JSON");
        let answer = if node == self.barrier.replica().status().node {
            Arc::clone(self).answer(node, message).await
        } else {
            self.call.get()?(node, message, ANSWER_TIME).await?
        };
        serde_json::from_slice(&answer).ok()
    }

    /// Answers a member's message. The answer to an unknown one is empty.
    pub async fn answer(self: Arc<Self>, from: NodeId, message: Vec<u8>) -> Vec<u8> {
        let replica = self.barrier.replica();
        let (status, mut is_current) = (replica.status(), false);
        match serde_json::from_slice(&message) {
            Ok(FaultMessage::Show) => {}
            Ok(FaultMessage::Probe) => {
                is_current = !self.is_isolated()
                    && member(&status, status.node).is_some_and(|own| !own.disk_stalled)
                    && replica.read_index(CATCH_UP_TIME).await.is_ok();
            }
            Ok(FaultMessage::Begin(order)) => {
                let txn = self.barrier.begin_local().ok();
                let order = txn.and_then(|txn| txn.decrypt_from_node(from, status.node, &order));
                if let Some(Ok(order)) = order.map(|order| serde_json::from_slice(&order)) {
                    self.begin(order);
                }
            }
            Ok(FaultMessage::End) => self.end_all(),
            Err(_) => return Vec::new(),
        }
        let own = self.own.lock();
        let state = InjectorState {
            generation: own.generation,
            uptime: self.started.elapsed(),
            is_allowed: self.is_allowed.load(Ordering::SeqCst),
            is_sealed: self.barrier.is_sealed(),
            is_current,
            orders: own.orders.clone(),
            blocked_attempts: Some(blocked_attempts()),
        };
        serde_json::to_vec(&state).unwrap_or_default()
    }

    fn begin(self: &Arc<Self>, order: FaultOrder) {
        let until = self.started + Duration::from_millis(order.until_ms);
        let left = until.saturating_duration_since(Instant::now());
        let mut own = self.own.lock();
        if order.generation != own.generation
            || left.is_zero()
            || !self.is_allowed.load(Ordering::SeqCst)
        {
            return;
        }
        let (kind, address) = (order.fault.kind(), &order.fault.address);
        tracing::warn!(kind, address, ?left, "game day fault started");
        own.orders.push(order.clone());
        own.block();
        // Weak, so that a node that stops can close its databases.
        let (this, answering) = (Arc::downgrade(self), Arc::clone(&self.answering));
        tokio::spawn(async move {
            let isolate = async {
                drop(answering.write().await);
                sleep(START_DELAY).await;
                let Some(this) = this.upgrade() else { return };
                let own = this.own.lock();
                if own.orders.contains(&order) {
                    this.isolation.send_replace(true);
                }
            };
            if order.fault.address.is_none() {
                let _has_ended = timeout_at(until, isolate).await;
            }
            sleep_until(until).await;
            if let Some(this) = this.upgrade() {
                this.end(&mut this.own.lock(), |other| *other == order);
            }
        });
    }

    pub(super) fn end_all(&self) {
        let mut own = self.own.lock();
        own.generation = own.generation.wrapping_add(1);
        self.end(&mut own, |_| true);
    }

    fn end(&self, own: &mut OwnFaults, ends: impl FnMut(&mut FaultOrder) -> bool) {
        for FaultOrder { fault, .. } in own.orders.extract_if(.., ends) {
            tracing::warn!(kind = fault.kind(), address = fault.address, "game day fault ended");
        }
        own.block();
        if own.orders.iter().all(|order| order.fault.address.is_some()) {
            self.isolation.send_replace(false);
        }
    }
}

impl OwnFaults {
    fn block(&self) {
        let address = |order: &FaultOrder| HostPort::parse(order.fault.address.as_ref()?);
        set_blocked(self.orders.iter().filter_map(address).collect());
    }
}

impl InjectedFault {
    pub(super) const fn kind(&self) -> &'static str {
        match self.address {
            Some(_) => "block",
            None => "isolate",
        }
    }
}
