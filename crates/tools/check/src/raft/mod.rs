//! Checks Raft's invariants on node samples and logs.
//!
//! In openraft, a leader is identified by term and node: a term may have two leaders, and the later one has the
//! higher node number. The invariants that the Raft paper states for a term hold here for a pair of term and node.

#[cfg(test)]
mod tests;

use crate::verdict::{VerdictBuilder, by_nodes};
use crate::{History, LogRecord, NodeLog, NodeSample, NodeState, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Parts of the names of faults that remove durable state, including votes, from a node.
const LOSES_STATE: [&str; 6] = ["roll", "wipe", "flip", "lie", "lying", "corrupt"];

/// Election safety: a leader creates only one entry per index, and no leader is elected after a later one.
#[must_use]
pub fn election_safety(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("election-safety");
    entries_are_unique(history, &mut verdict);
    leaders_increase(history, &mut verdict);
    votes_persist(history, &mut verdict);
    if verdict.total() == 0 {
        verdict.set_inconclusive("no log entries and no leaders were recorded");
    }
    let summary = format!(
        "{} log entries and leader samples checked, no conflicting leaders",
        verdict.total()
    );
    verdict.finish(summary)
}

/// Entries with the same leader, term and index must be identical.
fn entries_are_unique(history: &History, verdict: &mut VerdictBuilder) {
    let mut made: BTreeMap<(u64, u64, u64), (&str, u64)> = BTreeMap::new();
    for log in &history.logs {
        verdict.add_checked(log.records.len());
        for record in &log.records {
            let place = (record.term, record.leader, record.index);
            let (hash, node) = *made.entry(place).or_insert((&record.hash, log.node));
            if hash != record.hash {
                let what = format!(
                    "leader {} of term {} created two different entries at index {}",
                    record.leader, record.term, record.index
                );
                verdict.add_violation(by_nodes(what, None, &[node, log.node]));
            }
        }
    }
}

/// Within a log, the pair of term and leader must never decrease.
fn leaders_increase(history: &History, verdict: &mut VerdictBuilder) {
    for log in &history.logs {
        for pair in log.records.windows(2) {
            let (before, after) = (&pair[0], &pair[1]);
            if (after.term, after.leader) < (before.term, before.leader) {
                let what = format!(
                    "in the log of node {}, an entry from leader {} of term {} follows one from leader {} of term {} at index {}",
                    log.node, after.leader, after.term, before.leader, before.term, after.index
                );
                verdict.add_violation(by_nodes(
                    what,
                    None,
                    &[log.node, before.leader, after.leader],
                ));
            }
        }
    }
}

/// Votes must persist. A node that led a term must not return to an earlier term, and no node with a lower number may
/// start a candidacy in that term afterwards and win.
fn votes_persist(history: &History, verdict: &mut VerdictBuilder) {
    let mut led: BTreeMap<u64, u64> = BTreeMap::new();
    // The highest leader seen in each term, and when.
    let mut leaders: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let mut behind: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let lost_state = LostState::of(history);
    let relevant =
        |sample: &&NodeSample| sample.state != NodeState::Down && !lost_state.contains(sample);
    for sample in history.samples.iter().filter(relevant) {
        let (node, term) = (sample.node, sample.term);
        if led.get(&node).is_some_and(|led| *led > term) {
            let what =
                format!("node {node} led in term {} and fell back to term {term}", led[&node]);
            verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[node]));
            led.remove(&node);
        }
        if sample.state != NodeState::Leader {
            behind.insert(node, (term, sample.at_ns));
            continue;
        }
        verdict.add_checked(1);
        let was = behind.get(&node).filter(|(was, _)| *was < term);
        if let (Some((_, was_ns)), Some((other, since_ns))) = (was, leaders.get(&term))
            && node < *other
            && since_ns < was_ns
        {
            let what = format!(
                "node {node} was elected in term {term} after node {other} had led it: a vote was lost"
            );
            verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[node, *other]));
        }
        led.insert(node, term);
        let first = leaders.entry(term).or_insert((node, sample.at_ns));
        if node > first.0 {
            *first = (node, sample.at_ns);
        }
    }
}

/// Samples of nodes that lost durable state through a fault and therefore prove nothing.
struct LostState {
    /// The time of the first such fault, by node.
    lost_from_ns: BTreeMap<u64, u64>,
    /// Processes that reported being quarantined: node and process number.
    quarantined: BTreeSet<(u64, u64)>,
}

impl LostState {
    fn of(history: &History) -> Self {
        let loses_state = |kind: &str| LOSES_STATE.iter().any(|part| kind.contains(part));
        let mut lost_from_ns: BTreeMap<u64, u64> = BTreeMap::new();
        for fault in history.faults.iter().filter(|fault| loses_state(&fault.kind)) {
            for node in &fault.nodes {
                let from_ns = lost_from_ns.entry(*node).or_insert(fault.from_ns);
                *from_ns = (*from_ns).min(fault.from_ns);
            }
        }
        let samples = history.samples.iter();
        let quarantined = samples.filter(|sample| sample.state == NodeState::Quarantined);
        Self {
            lost_from_ns,
            quarantined: quarantined.map(|sample| (sample.node, sample.life)).collect(),
        }
    }

    fn contains(&self, sample: &NodeSample) -> bool {
        let lost_from_ns = self.lost_from_ns.get(&sample.node);
        lost_from_ns.is_some_and(|from_ns| sample.at_ns >= *from_ns)
            || self.quarantined.contains(&(sample.node, sample.life))
    }
}

/// Log matching: logs that agree on one entry agree on all earlier entries.
#[must_use]
pub fn log_matching(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("log-matching");
    for log in &history.logs {
        has_no_gaps(log, &mut verdict);
    }
    for (at, log) in history.logs.iter().enumerate() {
        for other in &history.logs[at + 1..] {
            compare(log, other, &mut verdict);
        }
    }
    if history.logs.len() < 2 || verdict.total() == 0 {
        verdict.set_inconclusive("there are no two logs to compare");
    }
    let summary = format!("{} common entries, all with the same predecessors", verdict.total());
    verdict.finish(summary)
}

/// Checks that the indexes of a log are consecutive.
fn has_no_gaps(log: &NodeLog, verdict: &mut VerdictBuilder) {
    for pair in log.records.windows(2) {
        if pair[1].index != pair[0].index.saturating_add(1) {
            let what = format!(
                "the log of node {} jumps from index {} to index {}",
                log.node, pair[0].index, pair[1].index
            );
            verdict.add_violation(by_nodes(what, None, &[log.node]));
        }
    }
}

fn compare(log: &NodeLog, other: &NodeLog, verdict: &mut VerdictBuilder) {
    let at: BTreeMap<u64, &LogRecord> = other.records.iter().map(|r| (r.index, r)).collect();
    let both = || log.records.iter().filter_map(|record| Some((record, *at.get(&record.index)?)));
    let one_leader = |a: &LogRecord, b: &LogRecord| (a.term, a.leader) == (b.term, b.leader);
    let last_equal = both().filter(|(a, b)| one_leader(a, b)).map(|(a, _)| a.index).max();
    let Some(last_equal) = last_equal else { return };
    for (record, theirs) in both().filter(|(record, _)| record.index <= last_equal) {
        verdict.add_checked(1);
        if record.hash != theirs.hash || !one_leader(record, theirs) {
            let what = format!(
                "nodes {} and {} agree on entry {last_equal} and differ at entry {} before it",
                log.node, other.node, record.index
            );
            verdict.add_violation(by_nodes(what, None, &[log.node, other.node]));
            return;
        }
    }
}

/// Checks that committed entries are equal on all nodes, never change, and are present in all later leaders.
#[must_use]
pub fn committed_immutable(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("committed-immutable");
    let mut committed: BTreeMap<u64, (&LogRecord, u64)> = BTreeMap::new();
    for log in &history.logs {
        for record in log.records.iter().filter(|r| r.index <= log.committed) {
            verdict.add_checked(1);
            let (first, node) = *committed.entry(record.index).or_insert((record, log.node));
            if first.hash != record.hash {
                let what = format!(
                    "nodes {node} and {} have different committed entries at index {}",
                    log.node, record.index
                );
                verdict.add_violation(by_nodes(what, None, &[node, log.node]));
            }
        }
    }
    leader_completeness(history, &committed, &mut verdict);
    if verdict.total() == 0 {
        verdict.set_inconclusive("there are no committed entries to compare");
    }
    let summary = format!("{} committed entries, the same on all nodes", verdict.total());
    verdict.finish(summary)
}

/// A leader must not create an entry at an index that was committed in an earlier term.
fn leader_completeness(
    history: &History,
    committed: &BTreeMap<u64, (&LogRecord, u64)>,
    verdict: &mut VerdictBuilder,
) {
    // For each term, the highest index known to be committed by then.
    let mut known: BTreeMap<u64, u64> = BTreeMap::new();
    for sample in &history.samples {
        let most = known.entry(sample.term).or_default();
        *most = (*most).max(sample.committed);
    }
    let mut most = 0;
    let known: Vec<(u64, u64)> = known
        .into_iter()
        .map(|(term, upto)| {
            most = most.max(upto);
            (term, most)
        })
        .collect();
    for log in &history.logs {
        for record in &log.records {
            let Some((standing, _)) = committed.get(&record.index) else {
                continue;
            };
            let earlier = known.partition_point(|(term, _)| *term < record.term);
            let upto = earlier.checked_sub(1).map_or(0, |at| known[at].1);
            if standing.hash != record.hash && record.index <= upto {
                let what = format!(
                    "leader {} of term {} created a different entry at index {}, which had been committed before its term",
                    record.leader, record.term, record.index
                );
                verdict.add_violation(by_nodes(what, None, &[record.leader, log.node]));
            }
        }
    }
}

/// Checks that term, leader, committed index and applied index never decrease while a process runs, and that nothing
/// is applied that was not committed.
///
/// A node's reported committed index may lag behind its applied index, because different threads publish them. So the
/// applied index is compared with the highest committed index that any node ever reported.
#[must_use]
pub fn monotonic(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("monotonic");
    let mut before: BTreeMap<(u64, u64), Last> = BTreeMap::new();
    let known = history
        .samples
        .iter()
        .map(|sample| sample.committed)
        .chain(history.logs.iter().map(|log| log.committed));
    let committed = known.max().unwrap_or(0);
    for sample in &history.samples {
        if sample.state == NodeState::Down {
            continue;
        }
        verdict.add_checked(1);
        let last = before.entry((sample.node, sample.life)).or_default();
        for what in last.update(sample) {
            let what = format!("node {}: {what}", sample.node);
            verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[sample.node]));
        }
        if sample.applied > committed {
            let what = format!(
                "node {} applied index {}, but no node ever reported more than {committed} as committed",
                sample.node, sample.applied
            );
            verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[sample.node]));
        }
    }
    if verdict.total() == 0 {
        verdict.set_inconclusive("no node was sampled");
    }
    let summary = format!(
        "{} samples; terms and indexes never decreased while a process ran",
        verdict.total()
    );
    verdict.finish(summary)
}

/// The last values reported by one process.
#[derive(Default)]
struct Last {
    term: u64,
    leader: Option<(u64, u64)>,
    committed: u64,
    applied: u64,
}

impl Last {
    fn update(&mut self, sample: &NodeSample) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut rises = |name: &str, was: &mut u64, is: u64| {
            if is < *was {
                wrong.push(format!("{name} went from {was} back to {is}"));
            }
            *was = is;
        };
        rises("the applied index", &mut self.applied, sample.applied);
        // A quarantined node reports neither term nor committed index.
        if sample.state == NodeState::Quarantined {
            return wrong;
        }
        rises("the term", &mut self.term, sample.term);
        rises("the committed index", &mut self.committed, sample.committed);
        let leader = sample.leader.map(|leader| (sample.term, leader));
        if let (Some((term, was)), Some(is)) = (self.leader, leader)
            && is < (term, was)
            && term == sample.term
        {
            wrong.push(format!("it followed node {was} and then node {} in term {term}", is.1));
        }
        self.leader = leader.or(self.leader);
        wrong
    }
}

/// Checks that all nodes have the same state at the same index, by comparing state digests. Inconclusive if no two
/// could be compared.
#[must_use]
pub fn digests(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("digests");
    let mut first: BTreeMap<u64, (u64, &str)> = BTreeMap::new();
    let mut indexes = 0_u64;
    for sample in &history.samples {
        for (index, digest) in &sample.digests {
            let Some((node, known)) = first.get(index) else {
                first.insert(*index, (sample.node, digest));
                indexes += 1;
                continue;
            };
            verdict.add_checked(1);
            if *known != digest.as_str() {
                let what = if *node == sample.node {
                    format!("node {node} reported two different states at index {index}")
                } else {
                    format!(
                        "nodes {node} and {} have different states at index {index}",
                        sample.node
                    )
                };
                verdict.add_violation(by_nodes(what, Some(sample.at_ns), &[*node, sample.node]));
            }
        }
    }
    if verdict.total() == 0 {
        verdict.set_inconclusive("no two digests could be compared");
    }
    let summary = format!("{} digest comparisons at {indexes} indexes, all equal", verdict.total());
    verdict.finish(summary)
}
