//! Splits a history at restores of snapshots, so that the checkers of data need not know them.
//!
//! A restore replaces all data with an older state. The operations before it are a history of their own. The other
//! history begins with the operations that the snapshot contains and continues with those after the restore. In it the
//! restore revokes all earlier tokens and uses up all earlier credentials.

use crate::{Action, History, Operation, Outcome, Ruling, Seen, Verdict};
use std::borrow::Cow;

/// A completed restore. Its snapshot was taken after the previous restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restore {
    /// When it was requested.
    pub from_ns: u64,
    /// When clients had tokens again.
    pub until_ns: u64,
    /// The log index at which it was completed.
    pub index: u64,
    /// The last log index that the snapshot contains.
    pub snapshot_index: u64,
}

/// The parts of a history that the checkers of data can judge: one more than there are restores.
#[must_use]
pub fn eras<'a>(history: &'a History, restores: &[Restore]) -> Vec<Cow<'a, History>> {
    let mut rest = Cow::Borrowed(history);
    let mut eras = Vec::new();
    for restore in restores {
        let next = after(&rest, restore);
        eras.push(Cow::Owned(before(&rest, restore)));
        rest = Cow::Owned(next);
    }
    eras.push(rest);
    eras
}

/// Runs a checker on each part and combines the verdicts.
pub(crate) fn check_eras(eras: &[Cow<'_, History>], check: fn(&History) -> Verdict) -> Verdict {
    let mut verdicts = eras.iter().map(|era| check(era));
    let first = verdicts.next().expect("a history has at least one part");
    verdicts.fold(first, combine)
}

fn combine(one: Verdict, other: Verdict) -> Verdict {
    let severity = |verdict: &Verdict| match verdict.ruling {
        Ruling::Ok => 0,
        Ruling::Inconclusive => 1,
        Ruling::Violation => 2,
    };
    let (mut worst, rest) =
        if severity(&other) > severity(&one) { (other, one) } else { (one, other) };
    worst.checked += rest.checked;
    worst.violations.extend(rest.violations);
    worst
}

/// What happened before a restore. Refusals during it prove nothing: the cluster was sealed, and no token was valid.
fn before(history: &History, restore: &Restore) -> History {
    let belongs = |op: &&Operation| match (op.index(), &op.outcome) {
        (Some(index), _) => index < restore.index,
        (None, Outcome::Unknown) => op.invoked_ns <= restore.until_ns,
        (None, _) => op.end_ns() < restore.from_ns,
    };
    History {
        operations: history.operations.iter().filter(belongs).cloned().collect(),
        healed_ns: history.healed_ns.filter(|healed| *healed < restore.from_ns),
        ..history.clone()
    }
}

/// What the snapshot contains, and what happened after the restore.
fn after(history: &History, restore: &Restore) -> History {
    let is_earlier = |op: &Operation| match op.index() {
        Some(index) => index < restore.index,
        // In a simulation, many operations begin at the same moment, some of them with the former token.
        None => op.invoked_ns <= restore.until_ns,
    };
    let mut operations = Vec::new();
    for op in &history.operations {
        let ended = ended_by_restore(op, restore);
        let is_kept = match (&op.action, &op.outcome) {
            (Action::Issue { .. } | Action::Redeem { .. }, _) => !is_earlier(op),
            // It may be part of the snapshot.
            (_, Outcome::Unknown) => true,
            _ => !is_earlier(op) || op.index().is_some_and(|index| index <= restore.snapshot_index),
        };
        if is_kept {
            operations.push(op.clone());
        }
        operations.extend(ended.filter(|_| is_earlier(op)));
    }
    History { operations, ..history.clone() }
}

/// The operation by which a restore ends the token or credential that this one created.
fn ended_by_restore(op: &Operation, restore: &Restore) -> Option<Operation> {
    let (action, value) = match op.action {
        Action::CreateToken { token, .. } => (Action::RevokeToken { token }, None),
        Action::Issue { credential, kind } => {
            (Action::Redeem { credential, kind }, Some(credential))
        }
        _ => return None,
    };
    op.is_ok().then(|| Operation {
        invoked_ns: restore.from_ns,
        returned_ns: Some(restore.until_ns),
        action,
        outcome: Outcome::Ok(Seen { index: Some(restore.index), value, ..Seen::default() }),
        ..op.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::history;
    use crate::{linearizability, revocation, single_use};
    use Ruling::{Ok, Violation};

    /// Two versions of a secret, a token and a credential. Then a snapshot with the first version is restored.
    #[test]
    fn only_the_state_of_the_snapshot_remains() {
        let before = "1 put 1 =1 -> i10 v1; 1 create 1 -> i11; 1 issue 1 -> i12; \
                      1 put 1 =2 -> i20 v2; 2 get 1 -> i20 v2 =2";
        let restore = Restore { from_ns: 56, until_ns: 66, index: 30, snapshot_index: 15 };
        for (after, expected) in [
            ("2 get 1 -> i31 v1 =1; 1 put 1 =3 -> i32 v2; 2 get 1 -> i33 v2 =3", [Ok, Ok, Ok]),
            ("2 get 1 -> i31 v0", [Violation, Ok, Ok]),
            ("2 get 1 -> i31 v2 =2", [Violation, Ok, Ok]),
            ("2 use 1 -> denied; 2 redeem 1 -> denied", [Ok, Ok, Ok]),
            ("2 use 1 -> i31", [Ok, Violation, Ok]),
            ("2 redeem 1 -> i31", [Ok, Ok, Violation]),
        ] {
            // The token was refused during the restore.
            let history = history(&format!("{before}; 1 get 1 -> denied; {after}"));
            let eras = eras(&history, &[restore]);
            assert_eq!(eras.len(), 2);
            let checks = [linearizability, revocation, single_use];
            let found = checks.map(|check| check_eras(&eras, check).ruling);
            assert_eq!(found, expected, "{after}");
        }
    }
}
