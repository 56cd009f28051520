//! Collects the logs and stored data at the end of a run and checks them.

use crate::cluster::Cluster;
use crate::committed_log::CommittedLog;
use crate::run::Options;
use bytes::Bytes;
use holdfast_check::{
    Canaries, Claims, History, LivenessBounds, LogRecord, NodeLog, Nonces, Payload, Verdict,
    VerdictBuilder, judge_restored, liveness,
};
use holdfast_consensus::{EntryPayload, read_entry, read_log_id};
use holdfast_machine::{Command, Row, Space, Write};
use holdfast_types::RecordHeader;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// Minimum number of successful operations per run.
const OPERATIONS_MIN: u64 = 100;
/// Minimum number of local reads in a run with read leases.
const LOCAL_READS_MIN: u64 = 50;

/// Minimum throughput at the end, in percent of that at the beginning.
const THROUGHPUT_PERCENT: u64 = 30;
/// How long a leader that was removed may go on leading with the votes of the others, or a holder keep its read lease.
const STEPPING_DOWN_NS: u64 = 1_000_000_000;

/// The logs on the disks of all nodes, and the log of everything that was ever committed.
pub(crate) fn logs(cluster: &Cluster, committed_log: &CommittedLog) -> Vec<NodeLog> {
    let nodes = cluster.nodes.lock();
    let stored = nodes.values().map(|node| {
        let durable = node.disk.durable_log();
        let committed = durable
            .committed
            .as_deref()
            .and_then(|bytes| read_log_id(bytes).ok())
            .map_or(0, |(index, ..)| index);
        // The stored committed index is updated only occasionally and not synced.
        let running = node.running.as_ref().map_or(0, |node| node.glance().committed);
        NodeLog {
            node: node.id,
            purged: durable.purged.map_or(0, |purged| purged.index),
            committed: committed.max(running),
            records: durable.entries.into_iter().filter_map(record).collect(),
        }
    });
    stored.chain([committed_log.log()]).collect()
}

/// Converts a log entry for the checkers.
pub(crate) fn record((_, bytes): (u64, Bytes)) -> Option<LogRecord> {
    let hash = hex::encode(&blake3::hash(&bytes).as_bytes()[..16]);
    let entry = read_entry(bytes).ok()?;
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Membership => Payload::Membership,
        EntryPayload::Command(Command::Tick { .. }) => Payload::Tick,
        EntryPayload::Command(Command::Checkpoint { .. }) => Payload::Checkpoint,
        EntryPayload::Command(Command::Transaction(txn)) => {
            Payload::Transaction { id: hex::encode(txn.txn_id.0), writes: txn.writes.len() as u64 }
        }
    };
    Some(LogRecord { index: entry.index, term: entry.term, leader: entry.leader, hash, payload })
}

/// Runs all checkers at the end of a run.
pub(crate) fn check(
    cluster: &Cluster,
    options: Options,
    canaries: &[Vec<u8>],
    history: &History,
    committed_log: &CommittedLog,
    recovery_result: Result<(), String>,
) -> Vec<Verdict> {
    let claims = Claims {
        operations: OPERATIONS_MIN,
        local_reads: LOCAL_READS_MIN * u64::from(options.read_leases),
        ..Claims::default()
    };
    let bounds = LivenessBounds {
        // There are few clients, and they also send requests to sealed, quarantined and new nodes.
        throughput_percent: THROUGHPUT_PERCENT,
        ..LivenessBounds::default()
    };
    let restores = cluster.operator.restores();
    let mut verdicts = judge_restored(history, &restores, &claims, bounds);
    // Clients also send requests to quarantined nodes, which must not count as missing writes after healing.
    // Operations before healing stay, including those on nodes removed since then.
    let (active_nodes, current) = (cluster.active_nodes(), cluster.ids());
    let healed_ns = history.healed_ns.unwrap_or_default();
    let mut relevant = history.clone();
    relevant
        .operations
        .retain(|entry| entry.invoked_ns < healed_ns || active_nodes.contains(&entry.node));
    relevant.samples.retain(|sample| current.contains(&sample.node));
    for verdict in &mut verdicts {
        if verdict.checker == "liveness" {
            *verdict = liveness(&relevant, bounds);
        }
    }
    verdicts.push(search(cluster, canaries, committed_log));
    verdicts.push(nonces(cluster, committed_log));
    verdicts.extend(observed(cluster, history, recovery_result));
    if options.read_leases {
        let expiries = usize::try_from(cluster.expiries.load(Ordering::Relaxed)).unwrap_or(0);
        let summary = "no node accepted a token that another had refused as expired";
        verdicts.push(verdict("expiry", expiries, summary, &cluster.reported("expiry")));
    }
    let pace = u64::from(cluster.setup.layout.geography.pace());
    verdicts.push(removed(history, &cluster.members.removed(), pace * STEPPING_DOWN_NS));
    verdicts
}

/// The verdicts on what was reported during the run.
fn observed(
    cluster: &Cluster,
    history: &History,
    recovery_result: Result<(), String>,
) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    let mut answers = cluster.reported("answers");
    // Internal errors were reported, unless a disk fault explains them.
    let unexpected = cluster
        .recorder
        .unexpected()
        .kept
        .into_iter()
        .filter(|answer| answer.invalid_body || answer.status != 500);
    answers.extend(unexpected.map(|one| format!("node {} answered {}", one.node, one.describe())));
    let reported = |checker| cluster.reported(checker);
    let (asked, size) = (history.operations.len(), cluster.ids().len());
    let count = |name| usize::try_from(cluster.operator.counts()[name]).unwrap_or(0);
    let (deletions, ignored) = crate::policies::check(cluster);
    for (checker, checked, summary, violations) in [
        ("policies", deletions, "no deleted policy was applied", ignored),
        (
            "relations",
            count("relations-check"),
            "nothing outlived its token, and the indexes agreed with the records",
            reported("relations"),
        ),
        (
            "crl",
            count("crl-rotation"),
            "every rotated CRL had all acknowledged revocations",
            reported("crl"),
        ),
        (
            "undelete",
            count("mount-deletion"),
            "every deleted mount was whole or gone, without its credentials",
            reported("undelete"),
        ),
        ("answers", asked, "every response was documented", answers),
        ("processes", size, "no process exited without a disk fault", reported("processes")),
        (
            "quarantine",
            size,
            "every node whose disk was rolled back was quarantined",
            reported("quarantine"),
        ),
        ("leases", 0, "every account was removed after its lease had ended", reported("leases")),
        (
            "recovery",
            1,
            "after healing, all nodes joined one cluster and served reads and writes",
            recovery_result.err().into_iter().collect(),
        ),
    ] {
        verdicts.push(verdict(checker, checked, summary, &violations));
    }
    verdicts
}

/// Searches every disk and every entry ever committed for secrets in plaintext.
fn search(cluster: &Cluster, canaries: &[Vec<u8>], committed_log: &CommittedLog) -> Verdict {
    let mut canaries = Canaries::new(canaries).expect("every canary has the minimum length");
    for node in cluster.nodes.lock().values() {
        let place = format!("the disk of node {}", node.id);
        // Each chunk is a whole file, key or value, so no pattern is split across chunks.
        node.disk.visit_bytes(|bytes| {
            canaries.scan(&place, bytes);
            canaries.end_place();
        });
    }
    committed_log.search(&mut canaries);
    cluster.operator.visit_files(|file| {
        canaries.scan("a snapshot", file);
        canaries.end_place();
    });
    for (path, object) in &*cluster.setup.bucket.objects.lock() {
        canaries.scan(path, object);
        canaries.end_place();
    }
    canaries.verdict()
}

/// Checks the nonces of all records that were ever committed or are in any log or state.
fn nonces(cluster: &Cluster, committed_log: &CommittedLog) -> Verdict {
    let mut nonces = Nonces::new();
    committed_log.add_nonces(&mut nonces);
    for node in cluster.nodes.lock().values() {
        for (key, row) in node.disk.state_rows() {
            if let Ok(row) = Row::decode(&row) {
                add_record(&mut nonces, &key, &row.value);
            }
        }
        for (_, bytes) in node.disk.durable_log().entries {
            add_entry(&mut nonces, bytes);
        }
    }
    nonces.verdict()
}

/// Adds the nonces of the records that a log entry writes.
pub(crate) fn add_entry(nonces: &mut Nonces, bytes: Bytes) {
    let Ok(entry) = read_entry(bytes) else {
        return;
    };
    if let EntryPayload::Command(Command::Transaction(txn)) = entry.payload {
        for write in txn.writes {
            if let Write::Put(put) = write {
                add_record(nonces, &put.key, &put.value);
            }
        }
    }
}

/// Adds the nonce of a record. Each namespace has its own encryption key, so the namespace from the row's key is the
/// context.
fn add_record(nonces: &mut Nonces, key: &[u8], value: &[u8]) {
    let namespace = key.get(1..17).unwrap_or_default();
    if key.first() == Some(&(Space::Record as u8))
        && let Ok(header) = RecordHeader::parse(value)
    {
        let hash = blake3::hash(value);
        nonces.see(header.term, namespace, &header.nonce, hash.as_bytes());
    }
}

/// Checks that removed nodes answered nothing that must be up to date. `removed` contains the time of each removal.
fn removed(history: &History, removed: &BTreeMap<u64, u64>, grace_ns: u64) -> Verdict {
    let answered = history.operations.iter().filter(|op| {
        let since = removed.get(&op.node);
        let is_late = |since: &u64| op.invoked_ns > since.saturating_add(grace_ns);
        op.is_ok() && op.is_linearizable() && since.is_some_and(is_late)
    });
    let what = answered.map(|op| format!("removed node {} answered operation {}", op.node, op.id));
    let summary = "removed nodes answered no writes and linearizable reads";
    let what: Vec<String> = what.collect();
    verdict("removed", removed.len(), summary, &what)
}

fn verdict(checker: &'static str, checked: usize, summary: &str, violations: &[String]) -> Verdict {
    let mut verdict = VerdictBuilder::new(checker);
    verdict.add_checked(checked);
    for what in violations {
        verdict.add_violation(what.clone().into());
    }
    verdict.finish(summary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_check::{Action, Operation, Outcome, Ruling, Seen};

    #[test]
    fn answers_of_removed_nodes_are_found() {
        let action = Action::Put { key: 1, value: 1, cas: None };
        let answered = Operation {
            id: 1,
            client: 1,
            node: 2,
            invoked_ns: STEPPING_DOWN_NS + 10,
            returned_ns: Some(STEPPING_DOWN_NS + 11),
            action,
            outcome: Outcome::Ok(Seen::default()),
        };
        let history = History { operations: vec![answered], ..History::default() };
        let ruling = |removed_ns| {
            removed(&history, &BTreeMap::from([(2, removed_ns)]), STEPPING_DOWN_NS).ruling
        };
        assert_eq!(ruling(9), Ruling::Violation);
        assert_eq!(ruling(10), Ruling::Ok);
    }

    #[test]
    fn reports_become_violations() {
        let found = |reports: &[String]| verdict("answers", 9, "fine", reports);
        assert_eq!(found(&[]).ruling, Ruling::Ok);
        let broken = found(&["node 2 is broken".to_owned()]);
        assert_eq!((broken.ruling, broken.checked), (Ruling::Violation, 9));
        assert_eq!(broken.summary, "node 2 is broken");
    }
}
