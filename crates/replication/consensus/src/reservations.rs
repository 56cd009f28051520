//! Reservations: nodes that contend for a key take turns, so that a near node cannot starve a far one.
//!
//! While a key is reserved, the leader turns back the proposals of other nodes that write it, before they reach the log.
//! This is soft state, which a new leader does not have. See "Contention" in `DESIGN.md`.

use crate::inner::{Inner, leader_after, leadership};
use crate::raft_types::Raft;
use crate::timing::millis;
use futures::StreamExt as _;
use holdfast_machine::{
    ANY_INDEX, Command, FormatGate, KeyHash, KeyQueues, Priority, Reservation, TICKET_KEYS_MAX,
    Write,
};
use holdfast_proto::peer::v1 as pb;
use holdfast_transport::Channel;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

/// Maximum number of reservations that a node holds or asks for. Each takes one of the calls that the leader allows it.
const RESERVATIONS_MAX: usize = 128;
/// Time after a node's turn and its last round trip at which the leader ends a reservation that was not released.
const RELEASE_TIME: Duration = Duration::from_secs(1);

/// A node's part in reservations, as the leader and as a proposer.
pub(crate) struct Reservations {
    queues: KeyQueues,
    /// Dropping a sender ends the reservation with that node and number.
    granted: Mutex<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    batches: watch::Sender<BatchesInFlight>,
    wanted: mpsc::Sender<WantedKeys>,
}

/// The batches of proposals that the leader has admitted and not yet answered.
#[derive(Default)]
struct BatchesInFlight {
    begun: u64,
    open: BTreeSet<u64>,
    /// The highest index of an answer.
    applied: u64,
}

/// Counts a batch as in flight until it is dropped.
pub(crate) struct BatchInFlight<'a> {
    reservations: &'a Reservations,
    number: u64,
    /// The highest index of its answers.
    pub(crate) applied: u64,
}

impl Drop for BatchInFlight<'_> {
    fn drop(&mut self) {
        self.reservations.batches.send_modify(|batches| {
            batches.open.remove(&self.number);
            batches.applied = batches.applied.max(self.applied);
        });
    }
}

/// A request of this node for a reservation.
pub(crate) struct WantedKeys {
    request: pb::ReserveRequest,
    granted: oneshot::Sender<Arc<dyn Reservation>>,
}

struct NodeTurn {
    ends: Instant,
    _release: oneshot::Sender<()>,
}

impl Reservation for NodeTurn {
    fn is_over(&self) -> bool {
        Instant::now() >= self.ends
    }
}

impl Reservations {
    /// The receiver is for [`run`].
    pub(crate) fn new() -> (Self, mpsc::Receiver<WantedKeys>) {
        let (wanted, receiver) = mpsc::channel(1);
        let reservations = Self {
            queues: KeyQueues::default(),
            granted: Mutex::default(),
            batches: watch::Sender::default(),
            wanted,
        };
        (reservations, receiver)
    }

    /// See [`holdfast_machine::Replica::reserve`].
    pub(crate) async fn reserve(
        &self,
        keys: &BTreeSet<KeyHash>,
        priority: Priority,
        deadline: Duration,
    ) -> Option<Arc<dyn Reservation>> {
        let request = pb::ReserveRequest {
            number: 0,
            keys: keys.iter().map(|key| key.0).collect(),
            revokes: priority == Priority::Revocation,
            deadline_ms: millis(deadline),
        };
        let (granted, reservation) = oneshot::channel();
        self.wanted.send(WantedKeys { request, granted }).await.ok()?;
        reservation.await.ok()
    }

    /// Must precede [`Self::turns_back`], so that a reservation either turns a proposal back or waits for it.
    pub(crate) fn begin_batch(&self) -> BatchInFlight<'_> {
        let mut number = 0;
        self.batches.send_if_modified(|batches| {
            batches.begun += 1;
            number = batches.begun;
            batches.open.insert(number);
            false
        });
        BatchInFlight { reservations: self, number, applied: 0 }
    }

    /// Whether a node's command writes a key that is reserved for another node.
    pub(crate) fn turns_back(&self, node: u64, command: &Command<&[u8]>) -> bool {
        let Command::Transaction(txn) = command else {
            return false;
        };
        let hash = |write: &Write<_>| KeyHash::of_write(write.key(), write.replaces() == ANY_INDEX);
        self.queues.is_held_against(txn.writes.iter().map(hash), node)
    }

    pub(crate) fn release(&self, node: u64, number: u64) {
        self.granted.lock().remove(&(node, number));
    }

    /// Waits for the batches that are in flight now, and returns an index that includes them.
    async fn settled_index(&self) -> Option<u64> {
        let mut batches = self.batches.subscribe();
        let begun = batches.borrow().begun;
        let settled = batches.wait_for(|now| now.open.first().is_none_or(|open| *open > begun));
        Some(settled.await.ok()?.applied)
    }
}

/// On the leader: reserves keys for a node when it is its turn. Returns the index from which on they stay unchanged.
pub(crate) async fn grant(
    inner: &Inner,
    raft: &Raft,
    node: u64,
    request: &pb::ReserveRequest,
) -> Option<u64> {
    if !leadership(raft).leads || request.keys.len() > TICKET_KEYS_MAX {
        return None;
    }
    let reservations = &inner.reservations;
    let priority = if request.revokes { Priority::Revocation } else { Priority::Normal };
    let ticket = reservations.queues.ticket(priority, Some(node));
    ticket.queue_for(&request.keys.iter().copied().map(KeyHash).collect());
    let turn = timeout(Duration::from_millis(request.deadline_ms), async {
        ticket.turn().await;
        reservations.settled_index().await
    });
    let index = tokio::select! {
        index = turn => index.ok()??,
        _ = leader_after(raft, inner.node()) => return None,
    };
    let (release, released) = oneshot::channel();
    let mut granted = reservations.granted.lock();
    granted.retain(|_, release| !release.is_closed());
    granted.insert((node, request.number), release);
    let longest = inner.timing.heartbeat * 2 + RELEASE_TIME;
    tokio::spawn(async move {
        let _expired = timeout(longest, released).await;
        drop(ticket);
    });
    Some(index)
}

/// Gets this node's reservations from the leader, and releases them. Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, mut wanted: mpsc::Receiver<WantedKeys>) {
    let inner = &*inner;
    let mut number = 0;
    let requests = futures::stream::poll_fn(|context| wanted.poll_recv(context));
    let all = requests.for_each_concurrent(RESERVATIONS_MAX, |mut wanted| {
        number += 1;
        wanted.request.number = number;
        async move {
            hold(inner, wanted).await;
        }
    });
    all.await;
}

async fn hold(inner: &Inner, wanted: WantedKeys) -> Option<()> {
    let raft = inner.raft().ok()?;
    let leader = leadership(&raft).leader?;
    let number = wanted.request.number;
    let index = if leader == inner.node() {
        grant(inner, &raft, leader, &wanted.request).await?
    } else {
        tokio::select! {
            index = ask(inner, leader, wanted.request) => index?,
            _ = leader_after(&raft, leader) => return None,
        }
    };
    if inner.applied.reach(index, RELEASE_TIME).await.is_ok() {
        let (release, released) = oneshot::channel();
        let turn = NodeTurn { ends: Instant::now() + inner.timing.heartbeat, _release: release };
        // If the request has given up, this releases the keys at once.
        drop(wanted.granted.send(Arc::new(turn)));
        let _dropped = released.await;
    }
    if leader == inner.node() {
        inner.reservations.release(leader, number);
        return Some(());
    }
    let body = pb::request::Body::Release(number);
    inner.link.call(leader, Channel::Forward, body, RELEASE_TIME).await.ok().map(drop)
}

async fn ask(inner: &Inner, leader: u64, request: pb::ReserveRequest) -> Option<u64> {
    if !FormatGate::KEY_RESERVATIONS.is_open_at(inner.peers.get(leader)?.newest_format) {
        return None;
    }
    let time = Duration::from_millis(request.deadline_ms);
    let body = pb::request::Body::Reserve(request);
    match inner.link.call(leader, Channel::Forward, body, time).await {
        Ok(pb::response::Body::ReservedAt(index)) => Some(index),
        _ => None,
    }
}
