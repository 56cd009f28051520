//! Derives the recovery time, the lost writes and the verdicts from the history of the test load.

use crate::evidence::{Evidence, verdict};
use crate::links::FRONT;
use holdfast_check::{Action, History, Operation, Outcome, Verdict};
use std::collections::{BTreeMap, BTreeSet};

const NS_PER_MS: u64 = 1_000_000;
/// Failures that are closer together than this belong to one disruption.
const CALM_NS: u64 = 3_000 * NS_PER_MS;
const CHECKERS: [fn(&History) -> Verdict; 5] = [
    holdfast_check::linearizability,
    holdfast_check::duplicates,
    holdfast_check::cas,
    holdfast_check::phantoms,
    holdfast_check::revocation,
];

/// Whether a client got no service. Revoked tokens and outdated versions are refused on purpose.
pub(crate) const fn has_failed(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Ok(_) | Outcome::CasMismatch => false,
        Outcome::Denied => matches!(
            operation.action,
            Action::Put { .. } | Action::Get { .. } | Action::CreateToken { parent: None, .. }
        ),
        _ => true,
    }
}

/// The longest disruption: from the first request that failed until a write succeeded that was sent after the last one.
/// At least the time of the slowest request.
pub(crate) fn recovery_time_ms(history: &History) -> u64 {
    let load = history.operations.iter().filter(|one| one.node == FRONT);
    let (mut longest, mut next_write_ns) = (0, history.ended_ns);
    // The start and the end of the disruption that follows.
    let mut later: Option<(u64, u64)> = None;
    for one in load.rev() {
        let mut until_ns = one.returned_ns.unwrap_or(one.invoked_ns);
        if has_failed(one) {
            until_ns = until_ns.max(next_write_ns);
            if let Some((_, end_ns)) = later.filter(|(from_ns, _)| *from_ns < until_ns + CALM_NS) {
                until_ns = until_ns.max(end_ns);
            }
            later = Some((one.invoked_ns, until_ns));
        } else if one.is_ok() && matches!(one.action, Action::Put { .. }) {
            next_write_ns = next_write_ns.min(until_ns);
        }
        longest = longest.max(until_ns.saturating_sub(one.invoked_ns));
    }
    longest.div_ceil(NS_PER_MS)
}

/// The number of acknowledged writes, and those for which some node returned another value or none.
fn lost_writes(history: &History) -> (u64, Vec<&Operation>) {
    let mut found: BTreeMap<(u64, Option<u64>), BTreeSet<Option<u64>>> = BTreeMap::new();
    let (mut acknowledged, mut lost) = (0, Vec::new());
    for one in history.operations.iter().rev() {
        match (&one.action, one.seen()) {
            (Action::GetVersion { key, version, .. }, Some(seen)) => {
                found.entry((*key, Some(*version))).or_default().insert(seen.value);
            }
            (Action::Put { key, value, .. }, Some(seen)) => {
                acknowledged += 1;
                let mut values = found.get(&(*key, seen.version)).into_iter().flatten();
                lost.extend(values.any(|read| *read != Some(*value)).then_some(one));
            }
            _ => {}
        }
    }
    (acknowledged, lost)
}

/// Judges a history that ends with the reading back from this number of nodes.
pub(crate) fn judge(evidence: &mut Evidence, nodes: usize, is_complete: bool) {
    let history = &evidence.history;
    let (all, lost) = lost_writes(history);
    let (holds, summary) = match lost.len() {
        0 if !is_complete || all == 0 => {
            (None, "not every write and token could be checked on every node".to_owned())
        }
        0 => (
            Some(true),
            format!("all {all} acknowledged writes were read back from {nodes} of {nodes} nodes"),
        ),
        lost => (Some(false), format!("acknowledged writes are lost: {lost} of {all}")),
    };
    if holds.is_some() {
        let from_ns = lost.iter().map(|one| one.invoked_ns).min().unwrap_or(0);
        let until_ns = lost.iter().map(|one| one.end_ns()).max().unwrap_or(0);
        evidence.rpo_ms = Some((until_ns - from_ns).div_ceil(NS_PER_MS));
        evidence.lost = Some(lost.len() as u64);
    }
    evidence.verdicts.push(Verdict {
        checked: all,
        violations: holdfast_check::durability(history).violations,
        ..verdict("durability", holds, summary)
    });
    evidence.verdicts.extend(CHECKERS.map(|check| check(history)));
    for fault in &history.faults {
        let revoked = history.operations.iter().filter(|one| {
            let is_during = one.invoked_ns > fault.from_ns && Some(one.end_ns()) < fault.until_ns;
            is_during && one.is_ok() && matches!(one.action, Action::RevokeToken { .. })
        });
        match revoked.count() {
            count if count > 0 && is_complete => {
                let tried = format!("{count}, each tried on every node afterwards");
                evidence.facts.push(("Tokens revoked during the fault".to_owned(), tried));
            }
            _ => evidence.not_tested.push("The revocation of a token during the fault.".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A write each second, which takes 10 ms or fails.
    fn recovery_time_of(outcomes: &str) -> u64 {
        let write = |(id, mark): (u64, char)| Operation {
            id,
            client: id,
            node: FRONT,
            invoked_ns: id * 1_000 * NS_PER_MS,
            returned_ns: (mark == '.').then_some((id * 1_000 + 10) * NS_PER_MS),
            action: Action::Put { key: 0, value: id, cas: None },
            outcome: match mark {
                '.' => Outcome::Ok(holdfast_check::Seen::default()),
                _ => Outcome::Unknown,
            },
        };
        recovery_time_ms(&History {
            operations: (0..).zip(outcomes.chars()).map(write).collect(),
            ended_ns: outcomes.len() as u64 * 1_000 * NS_PER_MS,
            ..History::default()
        })
    }

    #[test]
    fn disruption_lasts_while_any_request_fails() {
        assert_eq!(recovery_time_of("...."), 10);
        assert_eq!(recovery_time_of(".xx."), 2_010);
        assert_eq!(recovery_time_of(".x.x..x.."), 6_010);
        assert_eq!(recovery_time_of(".xx......x."), 2_010);
        assert_eq!(recovery_time_of(".xxx"), 3_000);
    }
}
