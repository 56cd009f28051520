//! Runs with read leases: their clusters and clients, their invariant, and the counts that show that reads were local.

use crate::cluster::Cluster;
use crate::committed_log::CommittedLog;
use crate::fault::LEASE_KINDS;
use crate::layout::{Geography, Layout};
use crate::node::{Node, Running};
use bytes::Bytes;
use holdfast_check::{Fault, History, NodeState, Operation};
use holdfast_consensus::{EntryPayload, ReadLeases, read_entry};
use holdfast_machine::{Command, ReadSet, Replica as _};
use holdfast_types::NodeId;
use holdfast_workload::{Plan, Rng};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The faults and operations of other runs that must also occur in a sweep with read leases.
pub(crate) const REQUIRED: [&str; 7] = [
    "pause",
    "partition",
    "step-down",
    "vote-taken",
    "node-replaced",
    "revocation",
    "policy-deletion",
];

/// Time for a new cluster to grant its first leases.
const FIRST_LEASES_WAIT: Duration = Duration::from_secs(30);
/// Maximum number of entries that a holder is asked about after an event, besides the last one.
const PROBES_MAX: usize = 4;

/// Mostly small clusters: they cost less, and fewer faults must coincide to elect another leader.
pub(crate) fn draw_layout(rng: &Rng) -> Layout {
    let sizes = [(1, 2), (3, 0), (3, 0), (3, 0), (3, 0), (3, 1), (3, 1), (3, 2), (5, 0), (5, 1)];
    let (voters, non_voters) = rng.pick(&sizes).unwrap_or((3, 0));
    let ids: Vec<u64> = (1..=voters + non_voters).collect();
    let some = rng.percent(30).then(|| draw_holders(rng, &ids));
    Layout {
        voters,
        non_voters,
        geography: if rng.percent(30) { Geography::ThreeRegions } else { Geography::Near },
        read_leases: Some(some.unwrap_or_default()),
        snapshot_every: 30..300,
    }
}

/// Some of the nodes. If none is drawn, the setting names every member.
pub(crate) fn draw_holders(rng: &Rng, ids: &[u64]) -> ReadLeases {
    let some = ids.iter().copied().filter(|_| rng.percent(60));
    ReadLeases { nodes: some.map(NodeId).collect(), ..ReadLeases::default() }
}

/// Every node has a reader, which goes on while writes wait.
pub(crate) fn plan(cluster: &Cluster) -> Plan {
    let layout = &cluster.setup.layout;
    Plan {
        seed: cluster.setup.seed,
        clients: 5,
        readers: u32::try_from(layout.nodes()).unwrap_or(0),
        rate_per_client: Some(20.0 / f64::from(layout.geography.pace())),
        operations_per_key: 100,
        ..Plan::default()
    }
}

/// The nodes that hold a lease now.
pub(crate) fn holders(cluster: &Cluster) -> Vec<u64> {
    let holds = |node: &&Node| {
        let running = node.running.as_ref();
        running.is_some_and(|running| running.consensus().has_read_lease())
    };
    let nodes = cluster.nodes.lock();
    nodes.values().filter(holds).map(|node| node.id).collect()
}

/// Waits until all nodes of a new cluster that are configured to hold a lease hold one.
pub(crate) async fn wait_for_holders(cluster: &Cluster) -> Result<(), String> {
    let Some(setting) = &cluster.setup.layout.read_leases else {
        return Ok(());
    };
    let mut named = cluster.ids();
    named.retain(|id| setting.nodes.is_empty() || setting.nodes.contains(&NodeId(*id)));
    let until = Instant::now() + FIRST_LEASES_WAIT;
    loop {
        let holders = holders(cluster);
        if named.iter().all(|id| holders.contains(id)) {
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(format!("of nodes {named:?}, only {holders:?} got a read lease"));
        }
        tokio::time::sleep(cluster.paced(50)).await;
    }
}

/// Finds a committed entry that a holder has not applied, and that it lacks or would ignore in a read of the same row.
/// Unlike the checkers of histories, this needs no client that reads the row at that moment.
pub(crate) fn missed_entry(id: u64, running: &Running, log: &CommittedLog) -> Option<String> {
    let consensus = running.consensus();
    if !consensus.has_read_lease() && !consensus.leads_by_lease() {
        return None;
    }
    let applied = consensus.view().ok()?.position().index;
    let mut unapplied = log.after(applied);
    let last = unapplied.next_back();
    for (index, entry) in unapplied.take(PROBES_MAX).chain(last) {
        let own = consensus.stored_entries(index, index + 1).ok()?;
        if own.first().is_none_or(|(_, own)| own != entry) {
            return Some(format!(
                "node {id} can use its read lease, but lacks committed entry {index}"
            ));
        }
        let reads = read_of_written_row(entry);
        if reads.is_some_and(|reads| consensus.confirm_read(applied, &reads)) {
            return Some(format!(
                "node {id} would read a row at index {applied}, although committed entry {index} writes it"
            ));
        }
    }
    None
}

fn read_of_written_row(entry: &Bytes) -> Option<ReadSet> {
    let payload = read_entry(entry.clone()).ok()?.payload;
    let EntryPayload::Command(Command::Transaction(txn)) = payload else {
        return None;
    };
    let mut reads = ReadSet::default();
    reads.add_key(txn.writes.first()?.key());
    Some(reads)
}

/// Counts what only runs with read leases have, including what never occurred.
pub(crate) fn counts(cluster: &Cluster, history: &History) -> Vec<(&'static str, u64)> {
    let mut states: BTreeMap<(u64, u64), NodeState> = BTreeMap::new();
    for sample in &history.samples {
        states.insert((sample.node, sample.at_ns), sample.state);
    }
    let was = |op: &Operation, wanted: NodeState| {
        let mut before = states.range((op.node, 0)..=(op.node, op.invoked_ns));
        before.next_back().is_some_and(|(_, state)| *state == wanted)
    };
    let during_partition = |op: &Operation| {
        history.faults.iter().any(|fault| {
            let span = fault.from_ns..fault.until_ns.unwrap_or(u64::MAX);
            fault.kind == "partition" && span.contains(&op.invoked_ns)
        })
    };
    let local = |such: &dyn Fn(&Operation) -> bool| {
        let operations = history.operations.iter();
        operations.filter(|op| op.is_local() && such(op)).count() as u64
    };
    let mut counts = vec![
        ("local-read", local(&|_| true)),
        ("local-read-on-follower", local(&|op| was(op, NodeState::Follower))),
        ("local-read-on-non-voter", local(&|op| was(op, NodeState::Learner))),
        ("local-read-during-partition", local(&during_partition)),
        ("token-expiry", cluster.expiries.load(Ordering::Relaxed)),
    ];
    for kind in LEASE_KINDS {
        let effective = |fault: &&Fault| fault.verified && fault.kind == kind;
        counts.push((kind, history.faults.iter().filter(effective).count() as u64));
    }
    counts
}
