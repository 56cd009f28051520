//! Runs workloads against three server processes. The histories must be correct.

use holdfast_check::{
    Action, Canaries, Claims, Consistency, History, LivenessBounds, NodeSample, NodeState,
    Operation, Outcome, Ruling, Verdict, judge_all,
};
use holdfast_tests::{Cluster, until};
use holdfast_workload::{
    Counts, Plan, Recorder, Sampler, Sealing, Secret, StartCounts, Stats, Target, TargetNode,
    UnexpectedResponses, Workload,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use std::time::Duration;

const OPERATIONS_MAX: usize = 200_000;
const PERIOD: Duration = Duration::from_millis(75);

fn target(cluster: &Cluster) -> Target {
    let node = |node: &holdfast_tests::Node| TargetNode {
        id: u64::try_from(node.id).expect("a small number"),
        url: node.api.clone(),
    };
    Target {
        nodes: cluster.nodes.iter().map(node).collect(),
        ca_pem: cluster.api_ca.clone().map(String::into_bytes),
        root_token: Secret::new(cluster.keys.root_token.clone()),
        shares: cluster.keys.shares.iter().map(Secret::new).collect(),
        threshold: cluster.keys.threshold,
    }
}

async fn start(cluster: &Cluster, plan: Plan) -> (Workload, Recorder) {
    let recorder = Recorder::new(OPERATIONS_MAX);
    let work = Workload::start(target(cluster), plan, recorder.clone()).await;
    (work.expect("the cluster is ready"), recorder)
}

/// Waits for a workload or its recorder.
async fn reached(
    what: &str,
    work: &Workload,
    recorder: &Recorder,
    enough: impl Fn(Stats, Counts) -> bool,
) {
    until(what, Duration::from_secs(60), || async {
        let (stats, counts) = (work.stats(), recorder.counts());
        let enough = enough(stats.clone(), counts);
        if enough { Ok(()) } else { Err((stats, counts)) }
    })
    .await;
}

/// Stops the clients and reads everything once more. Returns all operations, and the canaries.
async fn finish(work: Workload, recorder: &Recorder) -> (Vec<Operation>, Vec<Vec<u8>>) {
    let finished = work.stop().await;
    let stopped_ns = recorder.now_ns();
    let timeout = Duration::from_secs(30);
    let last = finished.final_reads(&BTreeSet::new(), timeout).await;
    let (stats, operations) = (finished.stats(), recorder.finish());
    assert!(last.is_complete(), "{last:?} {:?}", table(&operations));
    assert_eq!(last.keys, stats.keys);
    assert_eq!(stats.unexpected, UnexpectedResponses::default());
    assert_read_before_written(&operations, stopped_ns, stats.keys);
    (operations, finished.canaries())
}

/// Each node must be read before the write of the final reads, which would hide earlier damage.
fn assert_read_before_written(all: &[Operation], since_ns: u64, keys: u64) {
    for wanted in 0..keys {
        let last = all.iter().filter(|one| one.invoked_ns >= since_ns);
        let of_key = last.filter(|one| {
            matches!(one.action, Action::Get { key, .. } | Action::Put { key, .. } if key == wanted)
        });
        let read: BTreeSet<u64> = of_key
            .take_while(|one| one.consistency() == Some(Consistency::Linearizable))
            .filter(|one| one.is_ok())
            .map(|one| one.node)
            .collect();
        assert_eq!(read, BTreeSet::from([1, 2, 3]), "key {wanted}");
    }
}

/// The name of an enum's variant.
fn variant(value: impl Debug) -> String {
    let text = format!("{value:?}");
    text.split([' ', '(']).next().unwrap_or_default().to_owned()
}

/// Number of operations by action and outcome.
fn table(operations: &[Operation]) -> BTreeMap<String, u64> {
    let mut table = BTreeMap::new();
    for one in operations {
        let name = format!("{} {}", variant(&one.action), variant(&one.outcome));
        *table.entry(name).or_default() += 1;
    }
    table
}

/// Asserts that the history is well formed and correct, and had enough data.
fn assert_correct(operations: Vec<Operation>, samples: Vec<NodeSample>) {
    assert_well_formed(&operations);
    let history = History {
        ended_ns: operations.last().map_or(0, |last| last.invoked_ns),
        operations,
        samples,
        ..History::default()
    };
    let verdicts = judge_all(&history, &Claims::default(), LivenessBounds::default());
    let violated = |verdict: &&Verdict| verdict.ruling == Ruling::Violation;
    assert_eq!(verdicts.iter().find(violated), None);
    for name in ["linearizability", "cas", "phantoms", "stale-reads", "revocation", "single-use"] {
        let found = verdicts.iter().find(|verdict| verdict.checker == name);
        let decided = |found: &Verdict| found.ruling == Ruling::Ok && found.checked > 0;
        assert!(found.is_some_and(decided), "{name}: {found:#?}");
    }
}

fn assert_well_formed(operations: &[Operation]) {
    let mut last: BTreeMap<u64, &Operation> = BTreeMap::new();
    let mut values = BTreeSet::new();
    for one in operations {
        if let Some(before) = last.insert(one.client, one) {
            let why = "a client was used again too early";
            assert!(before.end_ns() <= one.invoked_ns, "{why}: {before:?} {one:?}");
        }
        if let Action::Put { value, .. } = one.action {
            assert!(values.insert(value), "value was written twice: {one:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn healthy_cluster_produces_a_correct_history() {
    let cluster = Cluster::ready(3).await;
    let plan = Plan { seed: 11, operations_per_key: 200, timeout_ms: 20_000, ..Plan::default() };
    let (work, recorder) = start(&cluster, plan).await;
    let start_counts = StartCounts::new([1, 2, 3]);
    let sampler = Sampler::start(&target(&cluster), &recorder, &start_counts, PERIOD).unwrap();
    reached("every operation", &work, &recorder, |stats, counts| {
        counts.ok > 3_000 && stats.keys > 8 && stats.cubbyholes > 0
    })
    .await;
    let (operations, _) = finish(work, &recorder).await;
    let samples = sampler.stop().await;
    assert_all_operations_used(&operations);
    assert_index_and_age(&operations);
    let fine = |sample: &NodeSample| {
        sample.state != NodeState::Down && sample.committed > 0 && sample.life == 1
    };
    assert!(!samples.is_empty() && samples.iter().all(fine));
    assert_correct(operations, samples);
}

fn assert_all_operations_used(operations: &[Operation]) {
    let table = table(operations);
    for name in [
        "Put Ok",
        "Put CasMismatch",
        "Get Ok",
        "GetVersion Ok",
        "Delete Ok",
        "List Ok",
        "CreateToken Ok",
        "CreateToken Denied",
        "UseToken Ok",
        "UseToken Denied",
        "RevokeToken Ok",
        "Issue Ok",
        "Redeem Ok",
        "Redeem Denied",
    ] {
        assert!(table.contains_key(name), "{name}: {table:?}");
    }
    let doubtful = |name: &String| name.ends_with("Unknown") || name.ends_with("Sealed");
    assert!(!table.keys().any(doubtful), "{table:?}");
    let levels = operations.iter().filter_map(Operation::consistency);
    assert_eq!(levels.map(variant).collect::<BTreeSet<_>>().len(), 4);
    let nodes = operations.iter().map(|one| one.node);
    assert_eq!(nodes.collect::<BTreeSet<_>>().len(), 3);
}

fn assert_index_and_age(operations: &[Operation]) {
    let mut aged = [0, 0];
    for one in operations {
        let Outcome::Ok(seen) = &one.outcome else {
            continue;
        };
        // Some 404 responses have no index.
        let absent = match one.action {
            Action::Get { .. } => seen.value.is_none(),
            Action::List { .. } => seen.keys.is_empty(),
            _ => false,
        };
        assert!(seen.index.is_some() || absent, "without an index: {one:?}");
        // A node does not know the age of its state in its first seconds.
        if one.is_linearizable() {
            assert_eq!(seen.age_ms, None, "{one:?}");
        } else {
            aged[usize::from(seen.age_ms.is_some())] += 1;
        }
    }
    assert!(aged[1] > aged[0], "{aged:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_holders_seal_and_unseal_the_cluster() {
    let cluster = Cluster::ready_with_tls(3).await;
    let plan = Plan {
        seed: 12,
        clients: 6,
        timeout_ms: 20_000,
        sealing: Some(Sealing { every_ms: 600, closed_ms: 200 }),
        ..Plan::default()
    };
    let (mut work, recorder) = start(&cluster, plan).await;
    let canaries = work.canaries().len();
    work.begin_sealing();
    reached("two seals of every node", &work, &recorder, |stats, _| {
        stats.seals >= 2 && stats.unseals >= 6
    })
    .await;
    work.end_sealing().await;
    let seals = work.stats().seals;
    // Longer than the maximum pause between two seals, so a seal that was still planned would happen by then.
    let later = recorder.now_ns() + 2_000_000_000;
    reached("writes after sealing", &work, &recorder, |_, counts| counts.last_write_ns > later)
        .await;
    assert_eq!(work.stats().seals, seals, "sealing has ended");
    let (operations, all_canaries) = finish(work, &recorder).await;
    assert!(all_canaries.len() > canaries, "new tokens are canaries");
    let table = table(&operations);
    for name in ["Seal Ok", "Unseal Ok", "Get Sealed", "Put Sealed"] {
        assert!(table.contains_key(name), "{name}: {table:?}");
    }
    assert_correct(operations, Vec::new());
    let found = scanned(&cluster, &all_canaries);
    assert_eq!(found.ruling, Ruling::Ok, "{found:#?}");
}

/// Searches all files of the nodes for canaries.
fn scanned(cluster: &Cluster, canaries: &[Vec<u8>]) -> Verdict {
    let mut scan = Canaries::new(canaries).expect("canaries are long enough");
    let logs = cluster.nodes.iter().map(|node| node.log.clone());
    let mut paths: Vec<PathBuf> = logs.chain([cluster.dir().join("data")]).collect();
    while let Some(path) = paths.pop() {
        if let Ok(entries) = std::fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if let Ok(bytes) = std::fs::read(&path) {
            // Other files were removed by the store meanwhile.
            scan.scan(&path.to_string_lossy(), &bytes);
        }
    }
    scan.verdict()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_unsealed_after_restart() {
    let mut cluster = Cluster::ready(3).await;
    let plan = Plan { seed: 13, ..Plan::default() };
    let (work, recorder) = start(&cluster, plan).await;
    let start_counts = StartCounts::new([1, 2, 3]);
    let sampler = Sampler::start(&target(&cluster), &recorder, &start_counts, PERIOD).unwrap();
    let leader = cluster.leader().await;
    reached("some answers", &work, &recorder, |_, counts| counts.ok > 200).await;
    let victim = u64::try_from(leader).unwrap();
    cluster.node(leader).kill();
    let killed_ns = recorder.now_ns();
    let is_down =
        || sampler.latest().iter().any(|it| it.node == victim && it.state == NodeState::Down);
    // A write alone proves no election: its answer may have been on the way.
    reached("a new leader and a write", &work, &recorder, |_, counts| {
        is_down() && sampler.leader().is_some() && counts.last_write_ns > killed_ns
    })
    .await;
    start_counts.increment(victim);
    cluster.node(leader).start();
    reached("an unseal", &work, &recorder, |stats, _| stats.unseals > 0 && !is_down()).await;
    let (operations, _) = finish(work, &recorder).await;
    let samples = sampler.stop().await;
    let refused = |one: &Operation| {
        one.node == victim && one.outcome == Outcome::Unavailable && one.invoked_ns > killed_ns
    };
    assert!(operations.iter().any(refused));
    let of_victim = samples.iter().filter(|sample| sample.node == victim);
    let lives: BTreeSet<(u64, bool)> =
        of_victim.map(|sample| (sample.life, sample.state == NodeState::Down)).collect();
    assert!(lives.contains(&(1, true)) && lives.contains(&(2, false)), "{lives:?}");
    assert_correct(operations, samples);
}
