//! A replica in memory, with fault injection. Proposals are applied immediately.

use super::cluster::{Cluster, MemoryView};
use super::table::MemoryTable;
use crate::command::{Command, Outcome};
use crate::replica::{
    AppliedLog, BoxFuture, MemberChange, MemberChangeError, MemberStatus, PeerHandler,
    ProposeError, Replica, ReplicaStatus, Role, StorageFault, Unavailable, View,
};
use crate::{Calendar, Put, SystemKey, Transaction, WallReading, Write};
use holdfast_types::{Date, NodeId, TxnId};
use std::future::{pending, poll_fn, ready};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::oneshot;

/// A call of a replica that a test can interrupt with [`MemoryReplica::before_next`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// [`Replica::propose`].
    Propose,
    /// [`Replica::read_index`].
    ReadIndex,
    /// [`Replica::ask_peer`].
    AskPeer,
}

/// An event, and the number of calls that precede it.
type Countdown<T> = Option<(usize, T)>;
type StatusEdit = Box<dyn Fn(&mut ReplicaStatus) + Send>;

/// Counts one call. Returns the event if it happens at this call.
fn count<T>(countdown: &mut Countdown<T>) -> Option<T> {
    let (calls, event) = countdown.take()?;
    if calls == 0 {
        return Some(event);
    }
    *countdown = Some((calls - 1, event));
    None
}

/// The state and the faults of one node.
#[derive(Default)]
struct Node {
    /// The state that the node has applied, while it lags.
    lagging: Option<MemoryView>,
    age_ms: u64,
    clock_gap_ms: Option<i64>,
    commit_time: Duration,
    full_disk: bool,
    keys_only: bool,
    changes_members: bool,
    lose_next_answer: bool,
    refuse_next: bool,
    proposals: u64,
    read_rounds: u64,
    unsealed: bool,
    hooks: Vec<(Step, BoxFuture<'static, ()>)>,
    after_view: Countdown<Box<dyn FnOnce() + Send>>,
    /// Whether the last proposal is committed, and who waits for the crash.
    crash: Countdown<(bool, oneshot::Sender<()>)>,
    edit_status: Option<StatusEdit>,
}

impl Node {
    fn applied<'a>(&'a self, cluster: &'a Cluster) -> &'a MemoryView {
        self.lagging.as_ref().unwrap_or(&cluster.head)
    }

    fn catch_up(&mut self, cluster: &mut Cluster) {
        if let Some(applied) = &mut self.lagging {
            applied.clone_from(&cluster.head);
            cluster.wake_watchers();
        }
    }
}

/// One node of a cluster in memory. [`MemoryReplica::node`] starts further nodes on the same log.
pub struct MemoryReplica {
    id: NodeId,
    cluster: Arc<Mutex<Cluster>>,
    /// Locked after `cluster`.
    own: Mutex<Node>,
}

impl Default for MemoryReplica {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryReplica {
    /// Node 1 of an empty cluster with clock 1. It is available and does not lag.
    #[must_use]
    pub fn new() -> Self {
        Self { id: NodeId(1), cluster: Arc::new(Mutex::new(Cluster::new())), own: Mutex::default() }
    }

    /// A replica of the same log with its own lag, faults and counters. A new `id` adds a member.
    #[must_use]
    pub fn node(&self, id: u64) -> Arc<Self> {
        self.cluster().members.insert(NodeId(id));
        Arc::new(Self { id: NodeId(id), cluster: Arc::clone(&self.cluster), own: Mutex::default() })
    }

    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().expect("no test panics with the lock")
    }

    fn own(&self) -> MutexGuard<'_, Node> {
        self.own.lock().expect("no test panics with the lock")
    }

    /// Sets the leader's time for the next commands, milliseconds since the Unix epoch.
    pub fn set_time_ms(&self, now_ms: u64) {
        self.cluster().now_ms = now_ms;
    }

    /// Steps the wall clocks away from the cluster's date.
    pub fn step_clocks(&self, by_ms: i64) {
        self.own().clock_gap_ms = Some(by_ms);
    }

    /// Makes the cluster's date follow [`Self::step_clocks`], as a leader does.
    pub fn correct_offset(&self) {
        let (view, key) = (self.view().expect("a view"), SystemKey::Calendar.to_bytes());
        let mut calendar = Calendar::of(&*view).expect("a calendar");
        calendar.correct(view.position().time_ms, self.wall_clock().expect("a step").latest);
        self.own().clock_gap_ms = None;
        let replaces = view.written_at(&key).expect("a readable row");
        self.commit_elsewhere(Command::Transaction(Transaction {
            txn_id: TxnId::new(view.position().index, [0; 8]),
            proposed_at_ms: 0,
            asserts: Vec::new(),
            writes: vec![Write::Put(Put { key, replaces, value: calendar.encode() })],
        }));
    }

    /// Sets whether the cluster has a leader. Without one, proposals and read indexes fail.
    pub fn set_available(&self, available: bool) {
        self.cluster().available = available;
    }

    /// Sets whether a node can exchange messages with its peers.
    pub fn set_connected(&self, id: u64, connected: bool) {
        let disconnected = &mut self.cluster().disconnected;
        disconnected.retain(|other| other.0 != id);
        disconnected.extend((!connected).then_some(NodeId(id)));
    }

    /// Sets whether views lag. While they do, only a read index, a wait or a proposal of this node
    /// updates them.
    pub fn set_lagging(&self, lagging: bool) {
        let (mut cluster, mut own) = (self.cluster(), self.own());
        own.lagging = lagging.then(|| own.applied(&cluster).clone());
        cluster.wake_watchers();
    }

    /// Sets the age that this node reports for its state, until its next read index.
    pub fn set_age_ms(&self, age_ms: u64) {
        self.own().age_ms = age_ms;
    }

    /// Delays this node's proposals, so that concurrent ones are evaluated on the same state.
    pub fn set_commit_time(&self, time: Duration) {
        self.own().commit_time = time;
    }

    /// Sets whether this node reports that its disk is full.
    pub fn set_full_disk(&self, full: bool) {
        self.own().full_disk = full;
    }

    /// Makes scans of values fail in later views. Scans of keys still succeed.
    pub fn forbid_value_scans(&self) {
        self.own().keys_only = true;
    }

    /// Reports success for membership changes instead of refusing them. The members stay the same.
    pub fn accept_member_changes(&self) {
        self.own().changes_members = true;
    }

    /// Applies `edit` to every status of this node. Replaces the previous edit.
    pub fn edit_status(&self, edit: impl Fn(&mut ReplicaStatus) + Send + 'static) {
        self.own().edit_status = Some(Box::new(edit));
    }

    /// Removes all present entries from the log.
    pub fn purge_log(&self) {
        let mut cluster = self.cluster();
        cluster.purged = cluster.head.position.index;
        cluster.log.clear();
    }

    /// Applies the next proposal, but returns `Unknown` for it.
    pub fn lose_next_answer(&self) {
        self.own().lose_next_answer = true;
    }

    /// Refuses the next proposal without applying it.
    pub fn refuse_next_proposal(&self) {
        self.own().refuse_next = true;
    }

    /// Runs `hook` at the start of the next `step`. Each call of that step runs one waiting hook.
    pub fn before_next(&self, step: Step, hook: impl Future<Output = ()> + Send + 'static) {
        self.own().hooks.push((step, Box::pin(hook)));
    }

    /// Runs `hook` at the start of the next proposal.
    pub fn before_next_proposal(&self, hook: impl Future<Output = ()> + Send + 'static) {
        self.before_next(Step::Propose, hook);
    }

    /// Skips `views` views, and runs `hook` after the next one was taken.
    pub fn after_view(&self, views: usize, hook: impl FnOnce() + Send + 'static) {
        self.own().after_view = Some((views, Box::new(hook)));
    }

    /// Simulates a crash: after `proposals` proposals, the next one never returns. The receiver
    /// gets a message when this happens.
    pub fn crash_at(&self, proposals: usize, committed: bool) -> oneshot::Receiver<()> {
        let (reached, receiver) = oneshot::channel();
        self.own().crash = Some((proposals, (committed, reached)));
        receiver
    }

    /// Number of calls of [`Replica::propose`].
    #[must_use]
    pub fn proposals(&self) -> u64 {
        self.own().proposals
    }

    /// Number of successful read indexes.
    #[must_use]
    pub fn read_rounds(&self) -> u64 {
        self.own().read_rounds
    }

    /// What [`Replica::set_unsealed`] last reported.
    #[must_use]
    pub fn is_unsealed(&self) -> bool {
        self.own().unsealed
    }

    /// All messages and answers that the nodes have exchanged.
    #[must_use]
    pub fn messages(&self) -> Vec<Vec<u8>> {
        self.cluster().messages.clone()
    }

    /// Commits a command as if another node had proposed it.
    ///
    /// # Panics
    /// If a stored row is corrupt.
    pub fn commit_elsewhere(&self, command: Command) -> Outcome {
        let outcome = self.cluster().commit(command);
        outcome.expect("the in-memory table is not corrupt")
    }

    /// All stored rows of the cluster.
    #[must_use]
    pub fn table(&self) -> MemoryTable {
        (*self.cluster().head.table).clone()
    }

    async fn run_hook(&self, step: Step) {
        let hook = {
            let hooks = &mut self.own().hooks;
            let first = hooks.iter().position(|hook| hook.0 == step);
            first.map(|first| hooks.remove(first).1)
        };
        if let Some(hook) = hook {
            hook.await;
        }
    }

    fn check_leader(&self) -> Result<(), Unavailable> {
        let available = self.cluster().available;
        available.then_some(()).ok_or(Unavailable::NoLeader)
    }

    fn propose_now(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.own().proposals += 1;
        self.check_leader().map_err(ProposeError::NotProposed)?;
        let (mut cluster, mut own) = (self.cluster(), self.own());
        if take(&mut own.refuse_next) {
            return Err(ProposeError::NotProposed(Unavailable::NoQuorum));
        }
        let outcome = cluster
            .commit(command)
            .map_err(|fault| ProposeError::Unknown(Unavailable::Stopped(fault.to_string())))?;
        if take(&mut own.lose_next_answer) {
            return Err(ProposeError::Unknown(Unavailable::NoQuorum));
        }
        own.catch_up(&mut cluster);
        Ok(outcome)
    }

    fn wait_now(&self, index: u64) -> Result<u64, Unavailable> {
        let (mut cluster, mut own) = (self.cluster(), self.own());
        if cluster.head.position.index < index {
            return Err(Unavailable::Behind);
        }
        if own.applied(&cluster).position.index < index {
            own.catch_up(&mut cluster);
        }
        Ok(own.applied(&cluster).position.index)
    }

    fn handler_of(&self, peer: NodeId) -> Option<Arc<dyn PeerHandler>> {
        let cluster = self.cluster();
        let is_cut = |id| cluster.disconnected.contains(&id);
        cluster.handlers.get(&peer)?.upgrade().filter(|_| !is_cut(self.id) && !is_cut(peer))
    }
}

impl Replica for MemoryReplica {
    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        let (cluster, mut own) = (self.cluster(), self.own());
        let mut view = own.applied(&cluster).clone();
        view.keys_only = own.keys_only;
        let hook = count(&mut own.after_view);
        drop((cluster, own));
        if let Some(hook) = hook {
            hook();
        }
        Ok(Box::new(view))
    }

    fn read_index(&self, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(async move {
            self.run_hook(Step::ReadIndex).await;
            self.check_leader()?;
            let (mut cluster, mut own) = (self.cluster(), self.own());
            own.read_rounds += 1;
            own.age_ms = 0;
            own.catch_up(&mut cluster);
            Ok(cluster.head.position.index)
        })
    }

    fn wait_applied(&self, index: u64, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(ready(self.wait_now(index)))
    }

    fn propose(
        &self,
        command: Command,
        _: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            self.run_hook(Step::Propose).await;
            let commit_time = self.own().commit_time;
            if !commit_time.is_zero() {
                tokio::time::sleep(commit_time).await;
            }
            let Some((committed, reached)) = count(&mut self.own().crash) else {
                return self.propose_now(command);
            };
            if committed {
                drop(self.propose_now(command));
            }
            let _test_gave_up = reached.send(());
            pending().await
        })
    }

    fn status(&self) -> ReplicaStatus {
        let (cluster, own) = (self.cluster(), self.own());
        let (available, committed) = (cluster.available, cluster.head.position.index);
        let member = |id: &NodeId| MemberStatus {
            id: *id,
            peer_addr: "127.0.0.1:1".to_owned(),
            api_addr: "http://127.0.0.1:2".to_owned(),
            region: String::new(),
            zone: String::new(),
            voter: true,
            sealed: None,
            quarantined: false,
            disk_stalled: false,
            version: String::new(),
            commit: String::new(),
            newest_format: None,
            last_index: Some(committed),
            last_contact_ms: Some(0),
            matched: Some(committed),
            rtt_us: None,
            clock_skew_ms: None,
            view: None,
        };
        let mut status = ReplicaStatus {
            node: self.id,
            role: if available { Role::Leader } else { Role::Follower },
            leader: available.then_some(NodeId(1)),
            term: 1,
            last_index: committed,
            committed,
            applied: own.applied(&cluster).position.index,
            quorum_age_ms: available.then_some(0),
            members: cluster.members.iter().map(member).collect(),
            troubles: [].into(),
        };
        if let Some(edit) = &own.edit_status {
            edit(&mut status);
        }
        status
    }

    fn wall_clock(&self) -> Option<WallReading> {
        let gap_ms = self.own().clock_gap_ms?;
        let view = self.view().ok()?;
        let date = Calendar::of(&*view).ok()?.date(view.position().time_ms);
        let latest = Date::from_unix_ms(date.unix_ms().saturating_add_signed(gap_ms));
        Some(WallReading { latest, trusted: latest })
    }

    fn staleness_ms(&self) -> Option<u64> {
        self.check_leader().ok().map(|()| self.own().age_ms)
    }

    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64> {
        Box::pin(poll_fn(move |context| {
            let mut cluster = self.cluster();
            let applied = self.own().applied(&cluster).position.index;
            if applied > seen {
                return Poll::Ready(applied);
            }
            cluster.watchers.push(context.waker().clone());
            Poll::Pending
        }))
    }

    fn read_log(&self, after: u64, _bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        let cluster = self.cluster();
        let position = self.own().applied(&cluster).position;
        let upto = position.index.max(after);
        let part = after + 1..=upto;
        let transactions = cluster.log.iter().filter(|(index, _)| part.contains(index));
        Ok((after >= cluster.purged).then(|| AppliedLog {
            transactions: transactions.cloned().collect(),
            time_ms: position.time_ms,
            upto,
        }))
    }

    fn full_disks(&self) -> Vec<NodeId> {
        Vec::from_iter(self.own().full_disk.then_some(self.id))
    }

    fn set_unsealed(&self, unsealed: bool) {
        self.own().unsealed = unsealed;
    }

    fn step_down(&self, _: Option<NodeId>, _: Duration) -> BoxFuture<'_, Result<(), Unavailable>> {
        Box::pin(ready(self.check_leader()))
    }

    fn change_members(
        &self,
        _: MemberChange,
        _: Duration,
    ) -> BoxFuture<'_, Result<(), MemberChangeError>> {
        let alone = MemberChangeError::Refused("this cluster has one fixed node".to_owned());
        Box::pin(ready(self.own().changes_members.then_some(()).ok_or(alone)))
    }

    fn ask_peer(
        &self,
        to: NodeId,
        message: Vec<u8>,
        _: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, Unavailable>> {
        Box::pin(async move {
            self.run_hook(Step::AskPeer).await;
            let unreachable = || Unavailable::Stopped("unreachable".to_owned());
            let handler = self.handler_of(to).ok_or_else(unreachable)?;
            self.cluster().messages.push(message.clone());
            let answer = handler.handle(self.id, message).await;
            self.cluster().messages.push(answer.clone());
            Ok(answer)
        })
    }

    fn set_peer_handler(&self, handler: Weak<dyn PeerHandler>) {
        self.cluster().handlers.insert(self.id, handler);
    }
}
