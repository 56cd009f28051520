//! One run: starts a cluster with clients, injects faults, heals them, and checks the result.

use crate::accounts;
use crate::backup;
use crate::clock_steps;
use crate::cluster::Cluster;
use crate::committed_log::CommittedLog;
use crate::deleted_mounts;
use crate::dependents;
use crate::evidence;
use crate::expiry;
use crate::fault::{Faults, KINDS};
use crate::invariants::{InvariantChecker, InvariantViolation};
use crate::layout::{Geography, Layout};
use crate::members;
use crate::operator;
use crate::panics;
use crate::policies;
use crate::read_leases;
use crate::relations;
use crate::stop_safety;
use crate::trace::{Detail, Trace};
use crate::unsealing;
use crate::{ca_rotation, retention};
use holdfast_check::{
    Action, History, Outcome as OperationOutcome, Restore, Ruling, SingleUse, Verdict, eras,
    first_visible_ns,
};
use holdfast_machine::Role;
use holdfast_workload::{Finished, Plan, Rng, SetupError, Workload, seal};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Time for the operator to finish what it has begun, once all faults are healed.
const OPERATOR_TIME: Duration = Duration::from_secs(60);

/// Options of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// How long faults are injected, in virtual time. Runs with distant regions are slower and last four times as long.
    pub fault_duration: Duration,
    /// Which events are kept as text.
    pub detail: Detail,
    /// All disks lose their last second in a power cut. This is a control: `durability` must detect the lost writes.
    pub lying_disks: bool,
    /// The cluster is sealed before the faults begin. This is a control for `sealed`, which can judge only a seal
    /// that comes seconds after the last unseal request; among random faults, few do.
    pub early_seal: bool,
    /// Read leases are enabled, monotonic clocks drift within their bound, and the faults aim at the leases.
    pub read_leases: bool,
    /// With read leases, some monotonic clocks are far slower than the bound allows. This is a control:
    /// `linearizability` must detect the stale reads.
    pub excess_drift: bool,
    /// The run ends with steps of the wall clocks, instead of the checks `unsealing` and `can-stop`.
    pub clock_steps: bool,
    /// The run ends with rotations of the cluster CA instead. An unfinished rekey would prevent them, so it has none.
    pub ca_rotation: bool,
    /// The run ends with minutes of two snapshot schedules whose retention changes.
    pub retention: bool,
}

impl Options {
    const fn has_backup(self) -> bool {
        !self.read_leases && !self.clock_steps && !self.has_course()
    }

    /// Whether a long course with faults and restores of its own follows the usual faults.
    const fn has_course(self) -> bool {
        self.ca_rotation || self.retention
    }

    /// The default options of runs with or without read leases. With them, faults follow each other faster, so a
    /// shorter run has as many.
    #[must_use]
    pub fn new(read_leases: bool) -> Self {
        Self {
            fault_duration: Duration::from_secs(if read_leases { 8 } else { 20 }),
            detail: Detail::Hash,
            lying_disks: false,
            early_seal: false,
            read_leases,
            excess_drift: false,
            clock_steps: false,
            ca_rotation: false,
            retention: false,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::new(false)
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Its seed.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: u64,
    /// Hash of all events; equal seeds give equal hashes.
    pub trace: String,
    /// Number of events.
    pub steps: u64,
    /// Number of elected leaders.
    pub leaders: u64,
    /// Number of successful operations.
    pub answered: u64,
    /// Number of operations.
    pub operations: u64,
    /// Virtual duration in nanoseconds.
    pub took_ns: u64,
    /// How often each kind of fault had an effect, and how often certain operations succeeded.
    pub exercised: BTreeMap<&'static str, u64>,
    /// Violations of the invariants that are checked after each event.
    pub invariant_violations: Vec<InvariantViolation>,
    /// The verdicts of the checkers.
    pub verdicts: Vec<Verdict>,
    /// Events as text, depending on [`Options::detail`].
    pub lines: Vec<String>,
    /// The recorded history.
    pub history: History,
    restores: Vec<Restore>,
    steps_by_time: Vec<(u64, u64)>,
}

/// A finding that makes a run fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The checker that reported it.
    pub checker: String,
    /// A description.
    pub what: String,
    /// The event after which it was visible; `None` if only the end of the run shows it.
    pub step: Option<u64>,
}

impl Outcome {
    /// Whether all checks passed.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.invariant_violations.is_empty()
            && self.verdicts.iter().all(|verdict| verdict.ruling == Ruling::Ok)
    }

    /// The first failure, if any.
    #[must_use]
    pub fn first_failure(&self) -> Option<Failure> {
        if let Some(violation) = self.invariant_violations.first() {
            return Some(Failure {
                checker: violation.checker.to_owned(),
                what: violation.what.clone(),
                step: Some(violation.step),
            });
        }
        // A violation is more informative than an inconclusive verdict.
        let of = |ruling| self.verdicts.iter().find(move |verdict| verdict.ruling == ruling);
        let verdict = of(Ruling::Violation).or_else(|| of(Ruling::Inconclusive))?;
        let first = verdict.violations.first().map_or(&verdict.summary, |first| &first.what);
        Some(Failure {
            checker: verdict.checker.clone(),
            what: first.clone(),
            step: self.first_visible_step(&verdict.checker),
        })
    }

    /// The event after which a checker's violation was visible.
    #[must_use]
    pub fn first_visible_step(&self, checker: &str) -> Option<u64> {
        let eras = eras(&self.history, &self.restores);
        let at_ns = eras.iter().find_map(|era| first_visible_ns(era, checker))?;
        let within = self.steps_by_time.partition_point(|(moment, _)| *moment <= at_ns);
        let (_, step) = within.checked_sub(1).map(|at| self.steps_by_time[at])?;
        Some(step)
    }

    /// Whether the named checker found a violation.
    #[must_use]
    pub fn found_by(&self, checker: &str) -> bool {
        let judged = self
            .verdicts
            .iter()
            .any(|verdict| verdict.checker == checker && verdict.ruling == Ruling::Violation);
        judged || self.invariant_violations.iter().any(|violation| violation.checker == checker)
    }
}

/// Runs a seed on this thread. Replaces the process's panic hook; panics are recorded, not printed.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome {
    panics::install_hook();
    let mut outcome = on_virtual_time(seed, simulate(seed, options));
    let step = outcome.steps;
    let panics =
        panics::take().into_iter().map(|what| InvariantViolation { checker: "panics", what, step });
    outcome.invariant_violations.extend(panics);
    outcome
}

/// Runs the work in a runtime of its own. The remaining tasks end with it, and may panic.
pub(crate) fn on_virtual_time<T>(seed: u64, work: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    let runtime = builder.build().expect("a runtime without IO cannot fail");
    accounts::reset();
    runtime.block_on(work)
}

fn draw_layout(rng: &Rng, options: Options) -> Layout {
    if options.read_leases {
        return read_leases::draw_layout(rng);
    }
    Layout {
        // Only the leader keeps backups, and minutes with more voters take long.
        voters: rng.pick(&[3, 3, 3, 5, 5, 7]).filter(|_| !options.retention).unwrap_or(3),
        non_voters: 0,
        geography: Geography::Near,
        read_leases: None,
        snapshot_every: 60..800,
    }
}

/// The checker of invariants and the operator of the members, which run beside the load and the faults.
struct BackgroundTasks {
    invariants: Arc<Mutex<InvariantChecker>>,
    tasks: [AbortHandle; 2],
}

impl BackgroundTasks {
    fn start(cluster: &Cluster) -> Self {
        let invariants = Arc::new(Mutex::new(InvariantChecker::default()));
        let checking = tokio::spawn(check_invariants(cluster.clone(), Arc::clone(&invariants)));
        let members = tokio::spawn(members::run_operator(cluster.clone()));
        Self { invariants, tasks: [checking.abort_handle(), members.abort_handle()] }
    }

    /// Ends the tasks, and checks the invariants a last time.
    fn finish(self, cluster: &Cluster) -> InvariantChecker {
        self.tasks.iter().for_each(AbortHandle::abort);
        let mut invariants = std::mem::take(&mut *self.invariants.lock());
        invariants.check(cluster);
        relations::check(cluster);
        invariants
    }
}

async fn simulate(seed: u64, options: Options) -> Outcome {
    let trace = Trace::new(Instant::now(), options.detail);
    let rng = Rng::new(seed, "course");
    let cluster = Cluster::new(seed, draw_layout(&rng, options), trace.clone());
    let background = BackgroundTasks::start(&cluster);
    let mut faults = Faults::new(cluster.clone(), options);
    let (mut healed_ns, mut load_until_ns, mut canaries) = (None, None, Vec::new());
    let mut recovery = match start(&cluster, &rng, options).await {
        Ok(workload) => {
            healed_ns = Some(run_faults(&cluster, &mut faults, &rng, options).await);
            load_until_ns = Some(trace.now_ns());
            let finished = workload.stop().await;
            let recovery = recover(&cluster, &finished, &mut faults).await;
            canaries = finished.canaries();
            canaries.extend(cluster.canaries());
            recovery
        }
        Err(why) => Err(why),
    };
    let mut invariants = background.finish(&cluster);
    if !invariants.violations.is_empty() {
        // After a violation the cluster may not converge. That is not a separate finding.
        recovery = Ok(());
    }
    let history = History {
        operations: cluster.recorder.finish(),
        samples: std::mem::take(&mut invariants.samples),
        faults: faults.take_records(),
        logs: evidence::logs(&cluster, &invariants.committed_log),
        healed_ns,
        load_until_ns,
        ended_ns: trace.now_ns(),
    };
    let log = &invariants.committed_log;
    let verdicts = evidence::check(&cluster, options, &canaries, &history, log, recovery);
    let mut exercised = exercised(&cluster, &history, options);
    if invariants.violations.is_empty()
        && verdicts.iter().all(|verdict| verdict.ruling == Ruling::Ok)
    {
        match check_recovered(&cluster, options, log).await {
            Ok(counts) => exercised.extend(counts),
            Err((checker, what)) => invariants.report(&trace, checker, what),
        }
    }
    cluster.kill_all();
    Outcome {
        seed,
        nodes: cluster.setup.layout.nodes(),
        trace: trace.hash(),
        steps: trace.steps(),
        leaders: invariants.leaders,
        answered: history.operations.iter().filter(|op| op.is_ok()).count() as u64,
        operations: history.operations.len() as u64,
        took_ns: trace.now_ns(),
        exercised,
        invariant_violations: invariants.violations,
        verdicts,
        lines: trace.take_lines(),
        steps_by_time: trace.take_steps_by_time(),
        restores: cluster.operator.restores(),
        history,
    }
}

/// The checks that disturb the cluster. Returns the counts that they can have raised. An error has the name of its checker.
async fn check_recovered(
    cluster: &Cluster,
    options: Options,
    log: &CommittedLog,
) -> Result<BTreeMap<&'static str, u64>, (&'static str, String)> {
    let counts_of = |kinds: &[&'static str]| {
        let counts = cluster.operator.counts();
        let count = |kind: &&'static str| (*kind, counts.get(kind).copied().unwrap_or(0));
        Ok(kinds.iter().map(count).collect())
    };
    if options.ca_rotation {
        Box::pin(ca_rotation::check(cluster)).await.map_err(|what| (ca_rotation::CHECKER, what))?;
        return counts_of(&ca_rotation::KINDS);
    }
    if options.retention {
        Box::pin(retention::check(cluster)).await.map_err(|what| (retention::CHECKER, what))?;
        return counts_of(&retention::KINDS);
    }
    if options.clock_steps {
        Box::pin(clock_steps::check(cluster)).await?;
        return counts_of(&clock_steps::KINDS);
    }
    if options.has_backup() {
        Box::pin(backup::check(cluster, log))
            .await
            .map_err(|why| ("backup", format!("{why:#}")))?;
    }
    unsealing::check(cluster, options.has_backup()).await.map_err(|what| ("unsealing", what))?;
    let has_stopped = stop_safety::check(cluster).await.map_err(|what| ("can-stop", what))?;
    let mut counts = cluster.operator.counts();
    counts.retain(|_, count| *count > 0);
    counts.insert("safe-stop", has_stopped.into());
    Ok(counts)
}

/// Operations that must succeed in some run of a sweep.
const OPERATIONS: [&str; 5] = ["revocation", "write-by-revoked", "login", "unwrap", "delete"];

/// Counts effective faults and operations by kind, including those that never occurred but must in a sweep.
fn exercised(
    cluster: &Cluster,
    history: &History,
    options: Options,
) -> BTreeMap<&'static str, u64> {
    let names = KINDS.into_iter().chain(OPERATIONS);
    let mut counts: BTreeMap<&'static str, u64> = names.map(|name| (name, 0)).collect();
    for fault in history.faults.iter().filter(|fault| fault.verified) {
        if let Some(count) = counts.get_mut(fault.kind.as_str()) {
            *count += 1;
        }
    }
    for op in &history.operations {
        let denied = op.outcome == OperationOutcome::Denied;
        let name = match op.action {
            Action::CreateToken { parent, .. } if denied && parent.is_some() => "write-by-revoked",
            _ if !op.is_ok() => continue,
            Action::RevokeToken { .. } => "revocation",
            Action::Delete { .. } => "delete",
            Action::Redeem { kind: SingleUse::SecretId, .. } => "login",
            Action::Redeem { .. } => "unwrap",
            _ => continue,
        };
        *counts.entry(name).or_default() += 1;
    }
    counts.insert("abandoned-account", accounts::abandoned());
    counts.insert("policy-deletion", policies::check(cluster).0 as u64);
    if options.has_backup() {
        counts.extend([("backup-point", 0), ("backup-outage", 0)]);
    }
    counts.extend(cluster.operator.counts());
    counts.retain(|_, count| *count > 0 || !options.has_course());
    if options.clock_steps {
        counts.remove("retired-shares-check");
    }
    if options.read_leases {
        counts.retain(|name, count| *count > 0 || read_leases::REQUIRED.contains(name));
        counts.extend(read_leases::counts(cluster, history));
    }
    counts
}

/// Checks the invariants after each event.
async fn check_invariants(cluster: Cluster, invariants: Arc<Mutex<InvariantChecker>>) {
    loop {
        cluster.trace.next_event().await;
        cluster.without_read_errors(|| invariants.lock().check(&cluster));
    }
}

/// Starts the cluster and its clients.
async fn start(cluster: &Cluster, rng: &Rng, options: Options) -> Result<Workload, String> {
    Box::pin(cluster.create()).await?;
    let mut plan = Plan {
        seed: cluster.setup.seed,
        clients: rng.pick(&[3, 4, 5, 6, 7]).unwrap_or(3),
        rate_per_client: Some(30.0),
        operations_per_key: 100,
        ..Plan::default()
    };
    if options.read_leases {
        read_leases::wait_for_holders(cluster).await?;
        plan = read_leases::plan(cluster);
    } else if cluster.setup.seed.is_multiple_of(2) {
        unsealing::add_seal(cluster).await?;
    }
    let started = async {
        accounts::enable(cluster).await?;
        dependents::enable(cluster).await?;
        deleted_mounts::enable(cluster).await?;
        let nodes = Arc::new(cluster.clone());
        // The nodes are unsealed by `operator` and `unseal_all`.
        let no_holders = (Vec::new(), 0);
        Workload::start_on(nodes, no_holders, plan, cluster.recorder.clone()).await
    };
    started.await.map_err(|why: SetupError| why.to_string())
}

/// See [`Options::early_seal`].
async fn seal_after_a_pause(cluster: &Cluster) {
    tokio::time::sleep(Duration::from_secs(6)).await;
    seal(cluster, &cluster.recorder, 1).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    unseal_all(cluster).await;
}

/// Injects faults while the clients run, and heals them. Returns the time of healing.
async fn run_faults(cluster: &Cluster, faults: &mut Faults, rng: &Rng, options: Options) -> u64 {
    if options.early_seal {
        seal_after_a_pause(cluster).await;
    }
    // A time without faults, to compare throughput with.
    tokio::time::sleep(cluster.paced(2000)).await;
    if options.lying_disks {
        faults.lose_last_second().await;
    }
    let mut others = JoinSet::new();
    let geography = cluster.setup.layout.geography;
    tokio::spawn(operator::run(cluster.clone()));
    // Key ceremonies, restores and accounts make a run much longer, so few runs with read leases have them.
    if !options.has_course()
        && (!options.read_leases || geography == Geography::Near && rng.percent(25))
    {
        others.spawn(accounts::run(cluster.clone()));
    } else {
        cluster.operator.stop();
    }
    others.spawn(policies::run(cluster.clone()));
    others.spawn(dependents::run(cluster.clone()));
    others.spawn(deleted_mounts::run(cluster.clone()));
    others.spawn(relations::run(cluster.clone()));
    if options.read_leases {
        others.spawn(expiry::run(cluster.clone()));
    } else if options.has_backup() {
        others.spawn(backup::run(cluster.clone()));
    }
    let until = Instant::now() + options.fault_duration * geography.pace();
    faults.flip_bit_first().await;
    while Instant::now() < until {
        faults.step().await;
        supervise(cluster, faults).await;
        tokio::time::sleep(faults.pause()).await;
    }
    faults.heal().await;
    restart_all(cluster, faults).await;
    cluster.operator.stop();
    let until = Instant::now() + OPERATOR_TIME;
    let operator_works = || !cluster.operator.has_finished() && Instant::now() < until;
    // A disk is healed only when the syncs that began during its fault have ended.
    let disk_hangs = || {
        let nodes = cluster.nodes.lock();
        nodes.values().any(|node| node.sync_delay.is_delaying())
    };
    while operator_works() || disk_hangs() {
        supervise(cluster, faults).await;
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    let healed_ns = cluster.trace.now_ns();
    // Clients continue for some time after healing. A seal request sent earlier may take effect only now.
    for _ in 0..12 {
        tokio::time::sleep(cluster.paced(500)).await;
        supervise(cluster, faults).await;
        unseal_all(cluster).await;
    }
    others.abort_all();
    healed_ns
}

/// Restarts processes that exited by themselves, as a supervisor does, and wipes the nodes that the operator has to
/// wipe.
async fn supervise(cluster: &Cluster, faults: &mut Faults) {
    faults.read_damaged_rows();
    for id in cluster.members.take_nodes_to_wipe() {
        // A node that is down is reported again with the next attempt to add it.
        if cluster.handle(id).is_some() {
            cluster.wipe(id);
            faults.restart(id).await;
        }
    }
    for id in cluster.ids() {
        let why = {
            let nodes = cluster.nodes.lock();
            let running = nodes.get(&id).and_then(|node| node.running.as_ref());
            running.and_then(crate::node::Running::fatal_error).map(str::to_owned)
        };
        if let Some(why) = why {
            let ended = format!("node {id} exited: {why}");
            if faults.explains_exit(id) {
                cluster.trace.event(&ended);
            } else {
                cluster.report("processes", ended);
            }
            cluster.kill(id);
            faults.restart(id).await;
        }
    }
}

async fn restart_all(cluster: &Cluster, faults: &mut Faults) {
    supervise(cluster, faults).await;
    for id in cluster.ids() {
        if cluster.handle(id).is_none() {
            // A node that does not start is detected by `recover`.
            let _ = cluster.start(id).await;
        }
        faults.unseal(id);
    }
}

/// Waits until all nodes have joined one cluster, then sends requests to each of them.
async fn recover(
    cluster: &Cluster,
    finished: &Finished,
    faults: &mut Faults,
) -> Result<(), String> {
    let until = Instant::now() + Duration::from_secs(40);
    let mut why = String::new();
    while Instant::now() < until {
        supervise(cluster, faults).await;
        for id in cluster.ids() {
            if cluster.handle(id).is_none() {
                // A supervisor keeps trying. A node that does not start in time is reported below.
                let _ = cluster.start(id).await;
            }
        }
        match recovery_problem(cluster, &faults.nodes_without_data()) {
            None => {
                let quarantined = cluster.quarantined().into_iter().collect();
                // A healthy cluster answers every request at once.
                let reads = finished.final_reads(&quarantined, Duration::ZERO).await;
                if !reads.is_complete() {
                    return Err(format!("a request failed after healing: {reads:?}"));
                }
                accounts::check_removal(cluster).await;
                return Ok(());
            }
            Some(text) => why = text,
        }
        unseal_all(cluster).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(format!("not recovered 40 s after healing: {why}"))
}

async fn unseal_all(cluster: &Cluster) {
    for id in cluster.active_nodes() {
        if sealed(cluster, id) {
            cluster.unseal(id).await;
        }
    }
}

fn sealed(cluster: &Cluster, id: u64) -> bool {
    let nodes = cluster.nodes.lock();
    let running = nodes.get(&id).and_then(|node| node.running.as_ref());
    running.is_some_and(crate::node::Running::is_sealed)
}

/// The reason why the nodes have not yet formed one cluster, if they have not.
fn recovery_problem(cluster: &Cluster, nodes_without_data: &[u64]) -> Option<String> {
    if let Some(why) = members::pending_change(cluster) {
        return Some(why);
    }
    if !cluster.operator.has_finished() {
        return Some("the operator cannot finish an operation".to_owned());
    }
    let leader = cluster.leader();
    let nodes = cluster.nodes.lock();
    for node in nodes.values().filter(|node| !node.retired) {
        let Some(running) = &node.running else {
            return Some(format!("node {} is not running", node.id));
        };
        let glance = running.glance();
        if glance.role == Role::Quarantined {
            // It is quarantined as it should be; the cluster must work without it.
            if nodes_without_data.contains(&node.id) {
                continue;
            }
            return Some(format!("node {} is quarantined although it lost no data", node.id));
        }
        if running.is_sealed() {
            return Some(format!("node {} is sealed", node.id));
        }
        if glance.leader.is_none() || glance.leader != leader {
            return Some(format!(
                "node {} ({:?}) follows {:?}, but the leader is {leader:?}",
                node.id, glance.role, glance.leader
            ));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healing_waits_for_a_sync_that_outlasts_its_fault() {
        // Longer than the wait for the operator, who needs the disks too.
        const HANG: Duration = OPERATOR_TIME.saturating_mul(2);
        let options = Options { fault_duration: Duration::ZERO, ..Options::default() };
        let healed_after = on_virtual_time(1, async {
            let trace = Trace::new(Instant::now(), Detail::Hash);
            let rng = Rng::new(1, "course");
            let cluster = Cluster::new(1, draw_layout(&rng, options), trace.clone());
            let mut faults = Faults::new(cluster.clone(), options);
            let workload = start(&cluster, &rng, options).await.unwrap();
            let delay = Arc::clone(&cluster.nodes.lock()[&1].sync_delay);
            let hung_ns = trace.now_ns();
            delay.set(HANG);
            while delay.delayed_syncs() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            delay.set(Duration::ZERO);
            workload.stop().await;
            let healed_ns = run_faults(&cluster, &mut faults, &rng, options).await;
            Duration::from_nanos(healed_ns - hung_ns)
        });
        assert!(healed_after >= HANG, "healed after {healed_after:?}");
    }
}
