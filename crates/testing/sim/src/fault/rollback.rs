//! Rolls a disk back to an older image.
//!
//! Only peers can detect such a rollback. Every node reports the durable end of its log to its peers once per second.
//! So the image is restored only after the node has written more than the image contains and all nodes have run
//! together for some time. The node must then be quarantined within seconds, and is replaced by a new one.
//!
//! In half of the cases the node's outgoing messages are dropped at first and the leader is killed. The node then
//! gets no responses to its pings and must detect the rollback from the vote requests of other nodes.

use super::Faults;
use super::kind::Kind;
use crate::cluster::Cluster;
use crate::node::Node;
use holdfast_machine::Role;
use holdfast_store::memory::Image;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long all nodes must have run together before the rollback: two ping intervals and one response.
const COMMON_UPTIME: Duration = Duration::from_millis(2500);
/// How long to wait for that.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How long the node may take to detect the rollback.
const DETECTION_MAX: Duration = Duration::from_secs(5);
/// How long the node's outgoing messages are dropped. Longer than an election and shorter than [`DETECTION_MAX`].
const ISOLATED_FOR: Duration = Duration::from_secs(2);

/// A disk rollback, from taking the image to its detection.
pub(super) struct DiskRollback {
    id: u64,
    image: Image,
    /// The last log batch in the image.
    batch: u64,
    stage: Stage,
    /// The end of the node's isolation, and the leader that was killed.
    isolation: Option<(Instant, Option<u64>)>,
}

enum Stage {
    /// The node continues to write data that the rollback will remove.
    Working,
    /// No other fault is active. Waits until the first time for all nodes to run together; the second value is since
    /// when they do, and as which processes.
    AwaitingReports(Instant, Option<(Instant, Processes)>),
    /// The image is restored. The node must detect this by the given time.
    Detecting(Instant),
}

/// The current process number of each node.
type Processes = Vec<u64>;

/// The next action.
#[derive(Clone, Copy)]
enum Next {
    Wait,
    /// Abandon the rollback, because the node wrote nothing or a peer was down. Detection is not guaranteed then.
    GiveUp,
    /// Restore the image.
    Restore,
    /// End the isolation of the node.
    Reconnect,
    /// The node is quarantined: replace it.
    Replace,
    /// The node did not detect the rollback in time.
    Fail,
}

impl Faults {
    /// Cuts the power of all nodes, whose disks lose everything that they acknowledged in the last second. Nodes notice
    /// a loss of only some files, or on only some disks, and then serve nothing that a checker could find wrong.
    pub(crate) async fn lose_last_second(&self) {
        let image = |node: &Node| (node.id, node.disk.image());
        let images: Vec<_> = self.cluster.nodes.lock().values().map(image).collect();
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (id, image) in &images {
            restore_image(&self.cluster, *id, image);
        }
        for (id, _) in images {
            self.restart(id).await;
        }
    }

    /// Continues the rollback. No other fault starts meanwhile.
    pub(super) async fn continue_rollback(&mut self) {
        let is_stable = self.membership_is_stable();
        let [active] = &self.active[..] else {
            return;
        };
        let (at, Some(rollback)) = (active.at, self.rollback.as_mut()) else {
            self.active.clear();
            return;
        };
        let id = rollback.id;
        match rollback.next(&self.cluster, is_stable) {
            Next::Wait => return,
            Next::Restore => {
                self.cluster.trace.event(&format!("the disk of node {id} is rolled back"));
                rollback.restore(&self.cluster);
                self.rolled_back.push(id);
                self.start_rolled_back(id).await;
                return;
            }
            Next::Reconnect => return self.reconnect().await,
            Next::GiveUp => {}
            Next::Replace => self.cluster.mark_effective(at, true),
            Next::Fail => {
                let what = format!("node {id} did not detect that its disk was rolled back");
                self.cluster.report("quarantine", what);
            }
        }
        for active in std::mem::take(&mut self.active) {
            self.end(active).await;
        }
        self.rollback = None;
        if self.rolled_back.contains(&id) {
            let (old, new) = (id, self.cluster.next_id());
            let dead = true;
            self.begin(Kind::Replace { old, new, dead }).await;
        }
    }

    /// Restarts the node, in half of the cases isolated and without the leader.
    async fn start_rolled_back(&mut self, id: u64) {
        let isolated = self.rng.percent(50);
        if isolated {
            let others = self.cluster.ids().into_iter().filter(|other| *other != id);
            self.cluster.conditions.cut(others.map(|other| (id, other)));
        }
        self.restart(id).await;
        let Some(rollback) = self.rollback.as_mut().filter(|_| isolated) else {
            return;
        };
        let leader = self.cluster.leader().filter(|leader| *leader != id);
        if let Some(leader) = leader {
            self.cluster.kill(leader);
        }
        rollback.isolation = Some((Instant::now() + ISOLATED_FOR, leader));
    }

    /// Ends the isolation of the node and restarts the previous leader.
    pub(super) async fn reconnect(&mut self) {
        let isolation = self.rollback.as_mut().and_then(|rollback| rollback.isolation.take());
        let Some((_, leader)) = isolation else {
            return;
        };
        self.reset_network();
        if let Some(leader) = leader {
            self.restart(leader).await;
        }
    }
}

impl DiskRollback {
    /// Takes an image of the disk.
    pub(super) fn new(cluster: &Cluster, id: u64) -> Option<Self> {
        let nodes = cluster.nodes.lock();
        let disk = &nodes.get(&id)?.disk;
        Some(Self {
            id,
            image: disk.image(),
            batch: disk.durable_log_within(0..0).batch,
            stage: Stage::Working,
            isolation: None,
        })
    }

    /// Whether the image is restored and the result is not known yet.
    pub(super) const fn awaits_detection(&self) -> bool {
        matches!(self.stage, Stage::Detecting(_))
    }

    /// Determines the next action. Called once the fault is due and no other fault is active.
    fn next(&mut self, cluster: &Cluster, is_stable: bool) -> Next {
        let now = Instant::now();
        let working = self.active_processes(cluster).filter(|_| is_stable);
        match &mut self.stage {
            Stage::Working => {
                self.stage = Stage::AwaitingReports(now + TIMEOUT, None);
                Next::Wait
            }
            Stage::AwaitingReports(until, since) => {
                if since.as_ref().map(|(_, then)| then) != working.as_ref() {
                    *since = working.map(|working| (now, working));
                }
                match since {
                    Some((since, _)) if now >= *since + COMMON_UPTIME => Next::Restore,
                    _ if now < *until => Next::Wait,
                    _ => Next::GiveUp,
                }
            }
            Stage::Detecting(until) => match cluster.quarantined().contains(&self.id) {
                true => Next::Replace,
                false if self.isolation.is_some_and(|(until, _)| now >= until) => Next::Reconnect,
                false if now < *until => Next::Wait,
                false => Next::Fail,
            },
        }
    }

    /// Cuts the power of the node and restores the image.
    fn restore(&mut self, cluster: &Cluster) {
        restore_image(cluster, self.id, &self.image);
        self.stage = Stage::Detecting(Instant::now() + DETECTION_MAX);
    }

    /// The current processes, if every node is active and this node has written more than the image contains.
    fn active_processes(&self, cluster: &Cluster) -> Option<Processes> {
        let nodes = cluster.nodes.lock();
        let process = |node: &Node| {
            let role = node.running.as_ref()?.glance().role;
            matches!(role, Role::Leader | Role::Follower).then_some(node.starts)
        };
        let written = nodes.get(&self.id)?.disk.durable_log_within(0..0).batch > self.batch;
        let current = nodes.values().filter(|node| !node.retired);
        written.then(|| current.map(process).collect())?
    }
}

fn restore_image(cluster: &Cluster, id: u64, image: &Image) {
    if let Some(node) = cluster.nodes.lock().get_mut(&id) {
        node.cut_power(&cluster.setup.network);
        node.disk.restore(image);
        node.disk_unreliable.store(true, Ordering::Relaxed);
    }
}
