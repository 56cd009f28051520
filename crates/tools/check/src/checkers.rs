//! Runs all checkers on a history and combines their verdicts. Finds the time at which a violation became visible.

use crate::restore::check_eras;
use crate::{Claims, History, LivenessBounds, Outcome, Restore, Ruling, Verdict, eras};

/// Name and description of every checker.
pub const CHECKERS: &[(&str, &str)] = &[
    (
        "linearizability",
        "the operations on each secret have a linear order consistent with real time",
    ),
    ("wgl", "a second algorithm confirms linearizability for a sample of the secrets"),
    (
        "durability",
        "every acknowledged write is in the merged logs and visible to reads after healing",
    ),
    ("duplicates", "no write was applied twice, and versions have no gaps"),
    (
        "cas",
        "at most one conditional write per version was acknowledged, and it created the next version",
    ),
    ("stale-reads", "no read returned data older than requested"),
    ("phantoms", "no read returned data that was never written or whose write was refused"),
    ("revocation", "every node refused revoked tokens and accepted valid ones"),
    ("single-use", "secret IDs for one login and wrapping tokens were accepted exactly once"),
    ("sealed", "a sealed node returned no data"),
    ("digests", "nodes had equal states at equal indexes"),
    ("election-safety", "no two leaders wrote the same log position, and no vote was lost"),
    ("log-matching", "logs that agree on an entry agree on all earlier entries"),
    (
        "committed-immutable",
        "committed entries are equal on all nodes, never change, and later leaders have them",
    ),
    ("monotonic", "terms and indexes of a node never decreased while its process ran"),
    (
        "liveness",
        "after healing, every node accepted writes, all nodes converged, and throughput recovered",
    ),
    ("coverage", "the run reached the minimum counts that it claims to test"),
    ("canaries", "no secret, name, token or share was found in plaintext"),
    ("nonces", "no nonce was used twice with the same key"),
];

type Check = fn(&History) -> Verdict;

/// Checkers of data, in the order of [`CHECKERS`]. They judge each part of a run between restores of snapshots.
const OF_DATA: [(&str, Check); 9] = [
    ("linearizability", crate::linearizability),
    ("wgl", crate::wgl),
    ("durability", crate::durability),
    ("duplicates", crate::duplicates),
    ("cas", crate::cas),
    ("stale-reads", crate::stale_reads),
    ("phantoms", crate::phantoms),
    ("revocation", crate::revocation),
    ("single-use", crate::single_use),
];
/// Checkers of nodes, in the same order.
const OF_NODES: [(&str, Check); 6] = [
    ("sealed", crate::sealed),
    ("digests", crate::digests),
    ("election-safety", crate::election_safety),
    ("log-matching", crate::log_matching),
    ("committed-immutable", crate::committed_immutable),
    ("monotonic", crate::monotonic),
];

/// Runs every checker that needs only a history, in the order of [`CHECKERS`]. `canaries` and `nonces` are missing
/// because they need stored bytes.
#[must_use]
pub fn judge_all(history: &History, claims: &Claims, bounds: LivenessBounds) -> Vec<Verdict> {
    judge_restored(history, &[], claims, bounds)
}

/// Like [`judge_all`], for a run in which snapshots were restored.
#[must_use]
pub fn judge_restored(
    history: &History,
    restores: &[Restore],
    claims: &Claims,
    bounds: LivenessBounds,
) -> Vec<Verdict> {
    let eras = eras(history, restores);
    let of_data = OF_DATA.iter().map(|(_, check)| check_eras(&eras, *check));
    let of_nodes = OF_NODES.iter().map(|(_, check)| check(history));
    let mut verdicts: Vec<Verdict> = of_data.chain(of_nodes).collect();
    verdicts.push(crate::liveness(history, bounds));
    verdicts.push(crate::coverage(history, claims));
    verdicts
}

/// Combines verdicts: any violation wins, then any inconclusive verdict. An empty list is inconclusive.
#[must_use]
pub fn overall(verdicts: &[Verdict]) -> Ruling {
    let any = |ruling| verdicts.iter().any(|verdict| verdict.ruling == ruling);
    if any(Ruling::Violation) {
        Ruling::Violation
    } else if any(Ruling::Inconclusive) || verdicts.is_empty() {
        Ruling::Inconclusive
    } else {
        Ruling::Ok
    }
}

/// The earliest response or node sample, in nanoseconds, after which the checker reports a violation. `None` if there
/// is no violation, if the checker only judges the end of a run, or if the logs alone show the violation.
///
/// A violation in a prefix of a history is also a violation in every longer prefix, so a binary search finds the first
/// prefix that shows it.
#[must_use]
pub fn first_visible_ns(history: &History, checker: &str) -> Option<u64> {
    let (_, check) = OF_DATA.iter().chain(&OF_NODES).find(|(name, _)| *name == checker)?;
    let violated = |at_ns| check(&known_at(history, at_ns)).ruling == Ruling::Violation;
    if violated(0) {
        // The logs alone show the violation.
        return None;
    }
    let responses = history.operations.iter().filter_map(|op| op.returned_ns);
    let samples = history.samples.iter().map(|sample| sample.at_ns);
    let mut times: Vec<u64> = responses.chain(samples).collect();
    times.sort_unstable();
    let first = times.partition_point(|at_ns| !violated(*at_ns));
    times.get(first).copied()
}

/// The part of the history known at a time: later responses and samples are removed. The logs stay complete, because
/// durability is a property of the final logs.
fn known_at(history: &History, at_ns: u64) -> History {
    let mut known = history.clone();
    known.operations.retain(|op| op.invoked_ns <= at_ns);
    for op in &mut known.operations {
        if op.returned_ns.is_some_and(|returned| returned > at_ns) {
            op.returned_ns = None;
            op.outcome = Outcome::Unknown;
        }
    }
    known.samples.retain(|sample| sample.at_ns <= at_ns);
    known.healed_ns = known.healed_ns.filter(|healed| *healed <= at_ns);
    known.load_until_ns = known.load_until_ns.filter(|until| *until <= at_ns);
    known.ended_ns = known.ended_ns.min(at_ns);
    known
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Shape, correct, history};

    #[test]
    fn stale_read_is_visible_at_its_response() {
        let read = |version| {
            let written = "1 put 7 =1 -> i5 v1; 1 put 7 =2 -> i6 v2";
            history(&format!("{written}; 2 get 7 -> i6 v{version} ={version}; 1 get 7 -> i6 v2 =2"))
        };
        let visible = |version, checker| first_visible_ns(&read(version), checker);
        assert_eq!(visible(2, "linearizability"), None);
        assert_eq!(visible(1, "linearizability"), Some(35));
        assert_eq!(visible(1, "liveness"), None, "it judges only the end");
    }

    #[test]
    fn prefixes_of_correct_histories_pass() {
        for seed in 0..20 {
            let history = correct(Shape::default(), seed);
            for part in 1..8 {
                let known = known_at(&history, history.ended_ns * part / 8);
                for (name, check) in OF_DATA.iter().chain(&OF_NODES) {
                    let ruling = check(&known).ruling;
                    assert_ne!(ruling, Ruling::Violation, "{name}, seed {seed}, {part}/8");
                }
            }
        }
    }
}
