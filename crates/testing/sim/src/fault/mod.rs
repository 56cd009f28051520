//! Injects random faults drawn from the seed. Several faults can overlap, and each ends by itself.

mod damage;
mod kind;
mod rollback;
mod schedules;

use crate::cluster::Cluster;
use crate::host::Process;
use crate::layout::Geography;
use crate::members::{self, MemberTarget};
use crate::node::Node;
use crate::run::Options;
use holdfast_check::{Fault as FaultRecord, Outcome};
use holdfast_store::memory::IgnoredSyncs;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, seal};
use kind::Kind;
pub(crate) use kind::{KINDS, LEASE_KINDS};
use rollback::DiskRollback;
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

struct ActiveFault {
    kind: Kind,
    until: Instant,
    /// Index of its record.
    at: usize,
    /// Value of [`Faults::effect_count`] at its start.
    before: u64,
}

/// Injects faults.
pub(crate) struct Faults {
    cluster: Cluster,
    rng: Rng,
    active: Vec<ActiveFault>,
    rollback: Option<DiskRollback>,
    /// Nodes whose disk was rolled back.
    rolled_back: Vec<u64>,
    options: Options,
    pub(crate) records: Vec<FaultRecord>,
}

/// Time between two checks whether a node has detected its data loss.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Faults after which a node has lost acknowledged data. Rolled-back disks are tracked separately.
const DATA_LOSS: [&str; 3] = ["bit-flip", "lying-disk", "wiped-disk"];

/// Time after a disk fault in which it explains an exit of the node, in nanoseconds.
const EXIT_DELAY_NS: u64 = 5_000_000_000;

impl Faults {
    pub(crate) fn new(cluster: Cluster, options: Options) -> Self {
        let rng = Rng::new(cluster.setup.seed, "faults");
        Self {
            cluster,
            rng,
            active: Vec::new(),
            rollback: None,
            rolled_back: Vec::new(),
            options,
            records: Vec::new(),
        }
    }

    /// A random time until the next call of [`Faults::step`].
    pub(crate) fn pause(&self) -> Duration {
        let longest = if self.options.read_leases { 400 } else { 1200 };
        self.cluster.paced(self.rng.number(100..longest))
    }

    /// Ends expired faults and may start a new one.
    pub(crate) async fn step(&mut self) {
        self.mark_detected_data_loss();
        let now = Instant::now();
        let is_rollback = |active: &ActiveFault| matches!(active.kind, Kind::RolledBackDisk(_));
        let expired: Vec<ActiveFault> = self
            .active
            .extract_if(.., |active| active.until <= now && !is_rollback(active))
            .collect();
        for active in expired {
            self.end(active).await;
        }
        let due = |active: &ActiveFault| is_rollback(active) && active.until <= now;
        if self.active.iter().any(due) {
            self.continue_rollback().await;
        } else if self.options.read_leases {
            Box::pin(self.step_with_leases()).await;
        } else if self.active.len() < 3 {
            let kind = self.draw();
            self.begin(kind).await;
        }
    }

    fn draw(&self) -> Kind {
        let ids = self.cluster.ids();
        let rng = &self.rng;
        // The leader is a more interesting target, so it is chosen half of the time.
        let leader = self.cluster.leader().filter(|_| rng.percent(50));
        let target = leader.or_else(|| rng.pick(&ids)).unwrap_or(1);
        match rng.number(0..100) {
            0..3 => Kind::ReadError(target),
            3..6 if self.may_lose_data() && self.membership_is_stable() => Kind::BitFlip(target),
            3..22 => draw_kill(&ids, target, rng),
            22..34 => Kind::Pause(target),
            34..60 => self.partition(&ids, target),
            60..66 => Kind::Delay(Duration::from_millis(rng.number(5..60))),
            66..72 => Kind::Loss(rng.number(1..30)),
            72..75 => Kind::SlowDisk(target, Duration::from_millis(rng.number(20..300))),
            75..77 => Kind::HungDisk(target, Duration::from_millis(rng.number(3500..7000))),
            77..79 => Kind::ThrottledDisks(ids, Duration::from_millis(rng.number(300..1000))),
            79..82 => Kind::IoError(target),
            82..84 => Kind::FullDisk(target),
            // The cluster time is the time on which most clocks agree, so a majority of the clocks must be right.
            84..89 if 2 * (self.wrong_clocks() + 1) < ids.len() && self.membership_is_stable() => {
                let far = i64::try_from(rng.number(100..7_200_000)).unwrap_or(0);
                Kind::Clock(target, if rng.percent(50) { far } else { -far })
            }
            89..91 => Kind::Seal(target),
            // At most one node per run may lose data. A cluster of three does not survive a second one.
            91..95 if self.may_lose_data() && self.membership_is_stable() => {
                self.draw_data_loss(target)
            }
            95..98 => self.members(target).unwrap_or(Kind::StepDown(target)),
            _ => Kind::StepDown(target),
        }
    }

    fn draw_data_loss(&self, target: u64) -> Kind {
        match self.rng.number(0..3) {
            0 => Kind::LyingDisk(target),
            // A wiped node knows only the members in its configuration. At least one of them must still exist to
            // reject it.
            2 if self.cluster.knows_remaining_peer(target) => {
                Kind::WipedDisk { id: target, all: self.rng.percent(50) }
            }
            _ => Kind::RolledBackDisk(target),
        }
    }

    /// Draws a membership change if enough reliable nodes remain: one change at a time, and a node that lost its data
    /// is replaced first.
    fn members(&self, target: u64) -> Option<Kind> {
        let loses_data = |active: &ActiveFault| {
            matches!(
                active.kind,
                Kind::LyingDisk(_)
                    | Kind::RolledBackDisk(_)
                    | Kind::WipedDisk { .. }
                    | Kind::BitFlip(_)
            )
        };
        let data_loss_active = self.active.iter().any(loses_data);
        if data_loss_active || self.wrong_clocks() > 0 || !self.membership_is_stable() {
            return None;
        }
        let ids = self.cluster.ids();
        let node_without_data = self.nodes_without_data().into_iter().find(|id| ids.contains(id));
        if node_without_data.is_none() && self.rng.percent(50) {
            return Some(Kind::DemoteVoter(target));
        }
        Some(Kind::Replace {
            old: node_without_data.unwrap_or(target),
            new: self.cluster.next_id(),
            dead: self.rng.percent(50),
        })
    }

    /// Whether no membership change is in progress.
    fn membership_is_stable(&self) -> bool {
        let changes =
            |record: &FaultRecord| ["vote-taken", "node-replaced"].contains(&record.kind.as_str());
        let active = |active: &ActiveFault| {
            matches!(active.kind, Kind::DemoteVoter(_) | Kind::Replace { .. })
        };
        !self.records.iter().any(changes)
            || !self.active.iter().any(active) && members::pending_change(&self.cluster).is_none()
    }

    fn partition(&self, ids: &[u64], target: u64) -> Kind {
        let others = || ids.iter().copied().filter(move |id| *id != target);
        let inward = others().map(|other| (other, target));
        let outward = others().map(|other| (target, other));
        match self.rng.number(0..6) {
            0 | 1 => Kind::Partition("isolated", inward.chain(outward).collect()),
            2 => Kind::Partition("receives nothing", inward.collect()),
            3 => Kind::Partition("sends nothing", outward.collect()),
            4 => {
                // Two nodes cannot reach each other but can reach all others.
                let other = self.rng.pick(&others().collect::<Vec<_>>()).unwrap_or(target);
                Kind::Partition("bridge", vec![(target, other), (other, target)])
            }
            _ => {
                let mut ids = ids.to_vec();
                self.rng.shuffle(&mut ids);
                let (left, right) = ids.split_at(ids.len() / 2);
                let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b)));
                let links = pairs.flat_map(|(a, b)| [(a, b), (b, a)]);
                Kind::Partition("halves", links.collect())
            }
        }
    }

    async fn begin(&mut self, kind: Kind) {
        let longest = if self.options.read_leases { 1200 } else { 4000 };
        let duration = self.cluster.paced(self.rng.number(200..longest) + kind.extra_ms());
        self.add_record(&kind);
        let at = self.records.len() - 1;
        match &kind {
            Kind::Kill(nodes) => self.kill(nodes, at),
            Kind::Restart(nodes) => {
                self.kill(nodes, at);
                for id in nodes {
                    self.restart(*id).await;
                }
            }
            Kind::Lag(links, delay) => self.cluster.conditions.lag(links, *delay),
            Kind::Reconfigure(id, setting) => self.reconfigure(*id, setting.clone(), at).await,
            Kind::Pause(id) => {
                self.cluster.mark_effective(at, self.cluster.handle(*id).is_some());
                self.with_process(*id, |process| process.pause());
            }
            Kind::Partition(_, links) => self.cluster.conditions.cut(links.iter().copied()),
            Kind::Delay(longest) => self.cluster.conditions.set_delay(*longest),
            Kind::Loss(percent) => self.cluster.conditions.set_loss(*percent),
            Kind::SlowDisk(_, by) | Kind::HungDisk(_, by) | Kind::ThrottledDisks(_, by) => {
                self.delay_syncs(&kind, *by)
            }
            Kind::IoError(id) => {
                let writes = self.rng.number(0..8);
                self.with_node(*id, |node| node.disk.fail_write(writes));
            }
            Kind::ReadError(id) => self.fail_read(*id, at).await,
            Kind::BitFlip(absent) => self.cluster.kill(*absent),
            Kind::FullDisk(id) => self.with_node(*id, |node| node.disk.set_full(true)),
            Kind::LyingDisk(id) => self.set_lying(*id, true),
            Kind::RolledBackDisk(id) => self.rollback = DiskRollback::new(&self.cluster, *id),
            Kind::WipedDisk { id, .. } => self.cluster.replace_disk(*id),
            Kind::Clock(id, by_ms) => self.with_node(*id, |node| node.clock.set_offset_ms(*by_ms)),
            Kind::Seal(id) => {
                let (cluster, id) = (self.cluster.clone(), *id);
                tokio::spawn(async move {
                    let outcome = seal(&cluster, &cluster.recorder, id).await;
                    cluster.mark_effective(at, matches!(outcome, Outcome::Ok(_)));
                });
            }
            Kind::StepDown(id) => self.step_down(*id, at),
            Kind::DemoteVoter(id) => {
                self.cluster.members.set_target(*id, MemberTarget::Learner, at)
            }
            Kind::Replace { old, new, dead } => self.replace(*old, *new, *dead, at).await,
        }
        let active = ActiveFault {
            before: self.effect_count(&kind),
            kind,
            until: Instant::now() + duration,
            at,
        };
        self.active.push(active);
    }

    fn delay_syncs(&self, kind: &Kind, by: Duration) {
        for id in kind.nodes() {
            self.with_node(id, |node| node.sync_delay.set(by));
        }
    }

    fn kill(&self, nodes: &[u64], at: usize) {
        let is_running = |id: &u64| self.cluster.handle(*id).is_some();
        self.cluster.mark_effective(at, nodes.iter().any(is_running));
        nodes.iter().for_each(|id| self.cluster.kill(*id));
    }

    fn step_down(&self, id: u64, at: usize) {
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            let root = cluster.root_token();
            let request = Request::write("sys/step-down", Some(&root), json!({}));
            let answer = cluster.exchange(id, request).await;
            let done = matches!(answer, Exchange::Answered(answer) if answer.is_ok());
            cluster.mark_effective(at, done);
        });
    }

    /// The number of effects of a fault so far, where they can be counted.
    fn effect_count(&self, kind: &Kind) -> u64 {
        let of = |id: &u64, count: fn(&Node) -> u64| {
            let nodes = self.cluster.nodes.lock();
            nodes.get(id).map_or(0, count)
        };
        match kind {
            Kind::Partition(_, links) => {
                let dropped = self.cluster.conditions.effects().cut;
                links.iter().filter_map(|link| dropped.get(link)).sum()
            }
            Kind::Lag(..) => self.cluster.conditions.effects().lagged,
            Kind::Delay(_) => self.cluster.conditions.effects().late,
            Kind::Loss(_) => self.cluster.conditions.effects().lost,
            Kind::SlowDisk(..) | Kind::HungDisk(..) | Kind::ThrottledDisks(..) => {
                kind.nodes().iter().map(|id| of(id, |node| node.sync_delay.delayed_syncs())).sum()
            }
            Kind::Clock(id, _) => of(id, |node| node.clock.wrong_reads()),
            _ => 0,
        }
    }

    /// Whether a disk fault explains that a node exited by itself. If so, the fault is marked as effective.
    pub(crate) fn explains_exit(&self, id: u64) -> bool {
        let now_ns = self.cluster.trace.now_ns();
        let explains = |record: &FaultRecord| {
            let recent = record.until_ns.is_none_or(|until| now_ns <= until + EXIT_DELAY_NS);
            let disk = ["io-error", "read-error", "full-disk"].contains(&record.kind.as_str());
            disk && recent && record.nodes == [id]
        };
        let found = self.records.iter().rposition(explains);
        if let Some(at) = found {
            self.cluster.mark_effective(at, true);
        }
        // Lost data may be detected at any later read. An empty disk has none to detect.
        let nodes = self.cluster.nodes.lock();
        let unreliable =
            |node: &Node| node.disk_unreliable.load(Ordering::Relaxed) && !node.disk_replaced;
        found.is_some() || nodes.get(&id).is_some_and(unreliable)
    }

    /// Marks data-loss faults as effective once the affected nodes are quarantined.
    fn mark_detected_data_loss(&self) {
        let quarantined = self.cluster.quarantined();
        for (at, record) in self.records.iter().enumerate() {
            let loses_data = DATA_LOSS.contains(&record.kind.as_str());
            self.cluster.mark_effective(
                at,
                loses_data && record.nodes.iter().all(|id| quarantined.contains(id)),
            );
        }
    }

    /// The records of all faults, each with whether it had an effect.
    pub(crate) fn take_records(&mut self) -> Vec<FaultRecord> {
        self.mark_detected_data_loss();
        let effective_faults = self.cluster.effective_faults.lock();
        let mut all = std::mem::take(&mut self.records);
        for (at, record) in all.iter_mut().enumerate() {
            record.verified = effective_faults.contains(&at);
        }
        all
    }

    fn add_record(&mut self, kind: &Kind) {
        let nodes = kind.nodes();
        let leader = self.cluster.leader();
        assert!(
            KINDS.contains(&kind.name()) || LEASE_KINDS.contains(&kind.name()),
            "KINDS or LEASE_KINDS must contain every kind of fault"
        );
        self.cluster.trace.event(&format!("FAULT {kind:?}"));
        self.records.push(FaultRecord {
            kind: kind.name().to_owned(),
            detail: match kind {
                Kind::Partition(pattern, _) => (*pattern).to_owned(),
                other => format!("{other:?}"),
            },
            hit_leader: leader.is_some_and(|leader| nodes.contains(&leader)),
            nodes,
            from_ns: self.cluster.trace.now_ns(),
            until_ns: None,
            verified: false,
        });
    }

    async fn end(&mut self, active: ActiveFault) {
        self.cluster.trace.event(&format!("END {:?}", active.kind));
        if let Some(record) = self.records.get_mut(active.at) {
            record.until_ns = Some(self.cluster.trace.now_ns());
        }
        self.cluster.mark_effective(active.at, self.effect_count(&active.kind) > active.before);
        match active.kind {
            Kind::Kill(nodes) => {
                for id in nodes {
                    self.restart(id).await;
                }
            }
            Kind::Pause(id) => self.with_process(id, |process| process.resume()),
            Kind::Partition(..) | Kind::Delay(_) | Kind::Loss(_) | Kind::Lag(..) => {
                self.reset_network()
            }
            Kind::SlowDisk(..) | Kind::HungDisk(..) | Kind::ThrottledDisks(..) => {
                self.delay_syncs(&active.kind, Duration::ZERO)
            }
            Kind::Clock(id, _) => self.with_node(id, |node| node.clock.set_offset_ms(0)),
            Kind::Seal(_) => {
                let mut ids = self.cluster.ids();
                self.rng.shuffle(&mut ids);
                for id in ids {
                    self.unseal(id);
                }
            }
            Kind::FullDisk(id) => self.with_node(id, |node| node.disk.set_full(false)),
            Kind::LyingDisk(id) => {
                if let Some(node) = self.cluster.nodes.lock().get_mut(&id) {
                    node.cut_power(&self.cluster.setup.network);
                }
                self.set_lying(id, false);
                self.restart(id).await;
            }
            Kind::RolledBackDisk(_) => self.reconnect().await,
            Kind::WipedDisk { id, all } => self.restart_wiped(id, all).await,
            Kind::DemoteVoter(id) => {
                self.cluster.members.set_target(id, MemberTarget::Voter, active.at)
            }
            Kind::Replace { old, .. } => self.cluster.members.allow_retirement(old),
            Kind::IoError(id) => self.with_node(id, |node| node.disk.fail_no_write()),
            Kind::ReadError(id) => {
                self.with_node(id, |node| _ = node.disk.fail_read(None));
                self.restart(id).await;
            }
            Kind::BitFlip(absent) => self.flip_bit(absent, active.at).await,
            Kind::Reconfigure(id, _) => {
                let setting = self.cluster.setup.layout.read_leases.clone();
                self.reconfigure(id, setting, active.at).await;
            }
            Kind::StepDown(_) | Kind::Restart(_) => {}
        }
    }

    /// Restarts the node with its empty disk, either alone or together with all other nodes.
    async fn restart_wiped(&self, id: u64, all: bool) {
        let mut starting = vec![id];
        if all {
            starting = self.cluster.ids();
            starting.iter().for_each(|id| self.cluster.kill(*id));
            self.rng.shuffle(&mut starting);
        }
        for id in starting {
            self.restart(id).await;
        }
    }

    /// Adds the new node and removes the old one, in any order.
    async fn replace(&self, old: u64, new: u64, dead: bool, at: usize) {
        if dead {
            self.cluster.retire(old);
        }
        self.cluster.add_node(new);
        self.cluster.members.set_target(old, MemberTarget::Removed, at);
        self.cluster.members.set_target(new, MemberTarget::Voter, at);
        self.restart(new).await;
    }

    /// Restores normal network conditions except for the faults that are still active.
    fn reset_network(&self) {
        self.cluster.conditions.clear();
        for active in &self.active {
            match &active.kind {
                Kind::Partition(_, links) => self.cluster.conditions.cut(links.iter().copied()),
                Kind::Delay(longest) => self.cluster.conditions.set_delay(*longest),
                Kind::Loss(percent) => self.cluster.conditions.set_loss(*percent),
                Kind::Lag(links, delay) => self.cluster.conditions.lag(links, *delay),
                _ => {}
            }
        }
    }

    /// Restarts a node if it is down. In some cases it stays sealed until the end, but not in runs with read leases,
    /// where few nodes would be left to serve reads.
    pub(crate) async fn restart(&self, id: u64) {
        let started = self.cluster.start(id).await.is_ok();
        if started && (self.options.read_leases || self.rng.percent(75)) {
            self.unseal(id);
        }
    }

    /// Unseals a node in the background.
    pub(crate) fn unseal(&self, id: u64) {
        let cluster = self.cluster.clone();
        tokio::spawn(async move { cluster.unseal_soon(id).await });
    }

    fn with_process(&self, id: u64, act: impl Fn(&Process)) {
        if let Some(handle) = self.cluster.handle(id) {
            act(&handle.process);
        }
    }

    fn with_node(&self, id: u64, act: impl FnOnce(&Node)) {
        if let Some(node) = self.cluster.nodes.lock().get(&id) {
            act(node);
        }
    }

    /// Nodes that lost acknowledged data.
    pub(crate) fn nodes_without_data(&self) -> Vec<u64> {
        let loses_data = |record: &&FaultRecord| DATA_LOSS.contains(&record.kind.as_str());
        let nodes = self.records.iter().filter(loses_data).flat_map(|record| record.nodes.clone());
        nodes.chain(self.rolled_back.iter().copied()).collect()
    }

    fn wrong_clocks(&self) -> usize {
        self.active.iter().filter(|active| matches!(active.kind, Kind::Clock(..))).count()
    }

    /// The time limits for detecting a loss assume a network without distances.
    fn may_lose_data(&self) -> bool {
        let is_near = self.cluster.setup.layout.geography == Geography::Near;
        is_near && self.nodes_without_data().is_empty() && self.rollback.is_none()
    }

    /// Only syncs of the log table are skipped. Its journal is still synced, so the node can detect the loss.
    fn set_lying(&self, id: u64, log: bool) {
        let journal = false;
        self.with_node(id, |node| node.set_lies(IgnoredSyncs { log, journal }));
    }

    /// Ends all faults immediately.
    pub(crate) async fn heal(&mut self) {
        while self.rollback.as_ref().is_some_and(DiskRollback::awaits_detection) {
            self.continue_rollback().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        for active in std::mem::take(&mut self.active) {
            self.end(active).await;
        }
        self.rollback = None;
        self.reset_network();
        for id in self.cluster.ids() {
            self.with_process(id, |process| process.resume());
            self.with_node(id, |node| node.disk.set_full(false));
        }
    }
}

fn draw_kill(ids: &[u64], target: u64, rng: &Rng) -> Kind {
    let mut others: Vec<u64> = ids.iter().copied().filter(|id| *id != target).collect();
    rng.shuffle(&mut others);
    let more = match rng.number(0..10) {
        0..6 => 0,
        6..8 => ids.len().saturating_sub(1) / 2 - 1,
        _ => ids.len() - 1,
    };
    others.truncate(more);
    others.push(target);
    Kind::Kill(others)
}
