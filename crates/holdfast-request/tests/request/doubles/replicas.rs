//! Replicas for two nodes of a cluster: one that can lag and crash, and one that is always up to date.

use holdfast_machine::testing::{MemoryReplica, MemoryTable};
use holdfast_machine::{
    AppliedLog, BoxFuture, Command, Key, MemberChange, MemberChangeError, MemberStatus, Outcome,
    Position, ProposeError, Replica, ReplicaStatus, Role, Row, StorageFault, Table as _,
    Unavailable, View,
};
use holdfast_types::NodeId;
use std::future::ready;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;

/// A replica that tests can interrupt. Its state may lag behind.
pub(crate) struct ControlledReplica {
    pub(crate) below: Arc<MemoryReplica>,
    /// Runs once, before the next proposal.
    before_next_proposal: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Runs once, while this node asks another member, which does not answer.
    while_asking_peer: Mutex<Option<BoxFuture<'static, ()>>>,
    /// The reported age of its state in milliseconds.
    pub(crate) age_ms: AtomicU64,
    /// Reports to be a follower.
    pub(crate) follows: AtomicBool,
    /// What it knows of its leader while it is a follower.
    pub(crate) leader: Mutex<Option<MemberStatus>>,
    /// Reports that the disk of node 1 is full.
    pub(crate) full_disk: AtomicBool,
    crash: Mutex<Option<Crash>>,
}

/// A simulated crash: a proposal that never returns.
struct Crash {
    /// Number of proposals before the crash.
    proposals: usize,
    /// Whether the proposal is committed.
    committed: bool,
    reached: oneshot::Sender<()>,
}

impl ControlledReplica {
    pub(crate) fn over(below: &Arc<MemoryReplica>) -> Arc<Self> {
        Arc::new(Self {
            below: Arc::clone(below),
            before_next_proposal: Mutex::new(None),
            while_asking_peer: Mutex::new(None),
            age_ms: AtomicU64::new(0),
            follows: AtomicBool::new(false),
            leader: Mutex::new(None),
            full_disk: AtomicBool::new(false),
            crash: Mutex::new(None),
        })
    }

    /// Simulates a crash at a later proposal, which then never returns. The receiver gets a message when this happens.
    pub(crate) fn crash_at(&self, proposals: usize, committed: bool) -> oneshot::Receiver<()> {
        let (reached, receiver) = oneshot::channel();
        *self.crash.lock().unwrap() = Some(Crash {
            proposals,
            committed,
            reached,
        });
        receiver
    }

    /// The crash, if it happens at this proposal.
    fn crash(&self) -> Option<Crash> {
        let mut crash = self.crash.lock().unwrap();
        if crash.as_ref()?.proposals == 0 {
            return crash.take();
        }
        crash.as_mut()?.proposals -= 1;
        None
    }

    pub(crate) fn before_next_proposal(&self, act: impl Future<Output = ()> + Send + 'static) {
        *self.before_next_proposal.lock().unwrap() = Some(Box::pin(act));
    }

    /// Adds a member until this node has asked it something.
    pub(crate) fn while_asking_peer(&self, act: impl Future<Output = ()> + Send + 'static) {
        *self.while_asking_peer.lock().unwrap() = Some(Box::pin(act));
    }
}

impl Replica for ControlledReplica {
    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        self.below.view()
    }

    fn read_index(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(async move {
            let index = self.below.read_index(deadline).await?;
            // After a read index the state is up to date.
            self.age_ms.store(0, Ordering::SeqCst);
            Ok(index)
        })
    }

    fn wait_applied(
        &self,
        index: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<u64, Unavailable>> {
        self.below.wait_applied(index, deadline)
    }

    fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            let act = self.before_next_proposal.lock().unwrap().take();
            if let Some(act) = act {
                act.await;
            }
            let Some(crash) = self.crash() else {
                return self.below.propose(command, deadline).await;
            };
            if crash.committed {
                drop(self.below.propose(command, deadline).await);
            }
            let _test_gave_up = crash.reached.send(());
            std::future::pending().await
        })
    }

    fn status(&self) -> ReplicaStatus {
        let mut status = self.below.status();
        if self.follows.load(Ordering::SeqCst) {
            status.role = Role::Follower;
            status.leader = Some(NodeId(2));
            status.members.extend(self.leader.lock().unwrap().clone());
        }
        if self.while_asking_peer.lock().unwrap().is_some() {
            let mut peer = status.members[0].clone();
            peer.id = NodeId(2);
            status.members.push(peer);
        }
        status
    }

    fn ask_peer(
        &self,
        _: NodeId,
        _: Vec<u8>,
        _: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, Unavailable>> {
        Box::pin(async {
            let act = self.while_asking_peer.lock().unwrap().take();
            if let Some(act) = act {
                act.await;
            }
            Err(Unavailable::Stopped("it does not answer".to_owned()))
        })
    }

    fn full_disks(&self) -> Vec<NodeId> {
        let full = self.full_disk.load(Ordering::SeqCst);
        full.then_some(NodeId(1)).into_iter().collect()
    }

    fn staleness_ms(&self) -> Option<u64> {
        let age_ms = self.age_ms.load(Ordering::SeqCst);
        self.below.staleness_ms().map(|_| age_ms)
    }

    fn read_log(&self, after: u64, bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        self.below.read_log(after, bytes)
    }

    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64> {
        self.below.applied_past(seen)
    }

    fn step_down(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), Unavailable>> {
        self.below.step_down(to, deadline)
    }
}

/// A replica that is always up to date.
pub(crate) struct CurrentReplica {
    below: Arc<MemoryReplica>,
    /// The replicated clock.
    pub(crate) now_ms: AtomicU64,
}

impl CurrentReplica {
    pub(crate) fn over(below: &Arc<MemoryReplica>) -> Arc<Self> {
        Arc::new(Self {
            below: Arc::clone(below),
            now_ms: AtomicU64::new(1),
        })
    }

    fn head(&self) -> Position {
        Position {
            index: self.below.status().committed,
            time_ms: self.now_ms.load(Ordering::SeqCst),
        }
    }
}

impl Replica for CurrentReplica {
    fn view(&self) -> Result<Box<dyn View>, StorageFault> {
        Ok(Box::new(Head {
            table: self.below.table(),
            position: self.head(),
        }))
    }

    fn read_index(&self, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(ready(Ok(self.head().index)))
    }

    fn wait_applied(&self, _: u64, _: Duration) -> BoxFuture<'_, Result<u64, Unavailable>> {
        Box::pin(ready(Ok(self.head().index)))
    }

    fn propose(
        &self,
        command: Command,
        _: Duration,
    ) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(ready(Ok(self.below.commit_elsewhere(command))))
    }

    fn status(&self) -> ReplicaStatus {
        self.below.status()
    }

    fn staleness_ms(&self) -> Option<u64> {
        Some(0)
    }

    fn read_log(&self, after: u64, bytes: usize) -> Result<Option<AppliedLog>, StorageFault> {
        self.below.read_log(after, bytes)
    }

    fn applied_past(&self, seen: u64) -> BoxFuture<'_, u64> {
        self.below.applied_past(seen)
    }

    fn step_down(
        &self,
        to: Option<NodeId>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), Unavailable>> {
        self.below.step_down(to, deadline)
    }

    fn change_members(
        &self,
        _: MemberChange,
        _: Duration,
    ) -> BoxFuture<'_, Result<(), MemberChangeError>> {
        Box::pin(ready(Ok(())))
    }
}

struct Head {
    table: MemoryTable,
    position: Position,
}

impl View for Head {
    fn format(&self) -> Result<u32, StorageFault> {
        Ok(holdfast_machine::Formats::SUPPORTED.newest)
    }

    fn position(&self) -> Position {
        self.position
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        self.table
            .get(key)?
            .map(|row| Row::decode(&row))
            .transpose()
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        self.table
            .rows_from(from.max(prefix))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, row)| Ok((key.to_vec(), Row::decode(row)?)))
            .collect()
    }
}
