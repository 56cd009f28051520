//! A second linearizability checker: the search of Wing and Gong with Lowe's memoization, on a model of one secret.
//!
//! It ignores version order and tries every order that real time allows until one explains the responses. It is
//! independent of `linearizability`, so each checks the other. The search is exponential in the worst case, so it
//! only looks at a sample and stops after a number of steps.

use crate::keys::{Key, by_key};
use crate::split_mix::{STEP, mix};
use crate::verdict::{VerdictBuilder, by_nodes};
use crate::{History, Operation, Ruling, Verdict};
use std::collections::HashSet;

/// Secrets with more operations are skipped.
const OPERATIONS_MAX: usize = 1_000;
/// Number of sampled secrets, spread evenly.
const KEYS_MAX: usize = 32;
/// Steps per secret; about one second.
const STEPS_MAX: u64 = 300_000;

/// Checks a sample of the secrets. Inconclusive if the search finished for none of them.
#[must_use]
pub fn wgl(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("wgl");
    let keys = by_key(history);
    let fitting = keys.iter().filter(|(_, key)| key.len() <= OPERATIONS_MAX);
    let keys: Vec<(&u64, &Key<'_>)> = fitting.collect();
    let stride = keys.len().div_ceil(KEYS_MAX).max(1);
    let (mut decided, mut given_up) = (0_u64, 0_u64);
    for (number, key) in keys.into_iter().step_by(stride) {
        match search(key, STEPS_MAX) {
            Ruling::Inconclusive => given_up += 1,
            Ruling::Ok => decided += 1,
            Ruling::Violation => {
                decided += 1;
                let what = format!(
                    "secret {number}: no linear order of its operations explains the responses"
                );
                verdict.add_violation(by_nodes(what, None, &[]));
            }
        }
    }
    verdict.add_checked(usize::try_from(decided).unwrap_or(usize::MAX));
    if decided == 0 {
        verdict.set_inconclusive("no secret could be decided within the step limit");
    }
    verdict.finish(format!(
        "a linear order exists for {decided} sampled secrets; {given_up} exceeded the step limit"
    ))
}

/// Checks one secret with a step limit.
#[must_use]
pub fn wgl_key(history: &History, key: u64, steps: u64) -> Ruling {
    by_key(history).get(&key).map_or(Ruling::Ok, |key| search(key, steps))
}

/// What an operation requires of the secret and how it changes it.
#[derive(Clone, Copy)]
enum Step {
    Put {
        value: u64,
        cas: Option<u64>,
        /// The version in the response.
        made: Option<u64>,
    },
    Mismatch(u64),
    Delete,
    Read {
        value: Option<u64>,
        version: Option<u64>,
    },
}

/// The state of a secret: number of versions, and the value unless it is deleted.
type State = (u64, Option<u64>);

impl Step {
    /// The state afterwards; `None` if the operation does not fit.
    fn apply(self, (version, value): State) -> Option<State> {
        let is = |other: Option<u64>, wanted| other.is_none_or(|other| other == wanted);
        let (fits, after) = match self {
            Self::Put { value, cas, made } => {
                (is(cas, version) && is(made, version + 1), (version + 1, Some(value)))
            }
            Self::Mismatch(cas) => (cas != version, (version, value)),
            Self::Delete => (true, (version, None)),
            Self::Read { value: seen, version: shown } => {
                (seen == value && is(shown, version), (version, value))
            }
        };
        fits.then_some(after)
    }
}

struct Task {
    step: Step,
    invoked_ns: u64,
    end_ns: u64,
}

impl Key<'_> {
    fn len(&self) -> usize {
        self.puts.len() + self.refused.len() + self.deletes.len() + self.reads.len()
    }

    /// The operations in order of invocation.
    fn tasks(&self) -> Vec<Task> {
        let mut tasks: Vec<Task> = Vec::new();
        let mut add = |op: &Operation, step| {
            let (invoked_ns, end_ns) = (op.invoked_ns, op.end_ns());
            tasks.push(Task { step, invoked_ns, end_ns });
        };
        for put in &self.puts {
            let (value, cas, made) = (put.value, put.cas, put.version());
            add(put.op, Step::Put { value, cas, made });
        }
        for put in &self.refused {
            if let Some(cas) = put.mismatched() {
                add(put.op, Step::Mismatch(cas));
            }
        }
        for op in &self.deletes {
            add(op, Step::Delete);
        }
        for read in self.reads.iter().filter(|read| read.op.is_linearizable()) {
            let (value, version) = (read.seen.value, read.seen.version);
            add(read.op, Step::Read { value, version });
        }
        tasks.sort_by_key(|task| (task.invoked_ns, task.end_ns));
        tasks
    }
}

fn search(key: &Key<'_>, steps_max: u64) -> Ruling {
    let tasks = key.tasks();
    let hashes: Vec<u128> = (0..tasks.len() as u64).map(task_hash).collect();
    let is_certain = |task: usize| tasks[task].end_ns != u64::MAX;
    // The tasks that are not applied yet, in order of invocation.
    let mut open: Vec<usize> = (0..tasks.len()).collect();
    let mut left = open.iter().filter(|task| is_certain(**task)).count();
    let mut seen: HashSet<(u128, State)> = HashSet::new();
    let mut taken: Vec<(usize, usize, State)> = Vec::new();
    let (mut state, mut done): (State, u128) = ((0, None), 0);
    let mut at = 0;
    for _ in 0..steps_max {
        if left == 0 {
            return Ruling::Ok;
        }
        // A task can be the next one unless another had ended before it was invoked.
        let ended_ns = open[..at].iter().map(|task| tasks[*task].end_ns).min();
        let next = open
            .get(at)
            .copied()
            .filter(|task| ended_ns.is_none_or(|end| tasks[*task].invoked_ns <= end));
        if let Some(task) = next {
            let fits = tasks[task].step.apply(state);
            if let Some(after) = fits.filter(|after| seen.insert((done ^ hashes[task], *after))) {
                taken.push((at, task, state));
                open.remove(at);
                left -= usize::from(is_certain(task));
                (state, done, at) = (after, done ^ hashes[task], 0);
            } else {
                at += 1;
            }
            continue;
        }
        // No task can be the next one: undo the last choice.
        let Some((place, task, before)) = taken.pop() else {
            return Ruling::Violation;
        };
        open.insert(place, task);
        left += usize::from(is_certain(task));
        (state, done, at) = (before, done ^ hashes[task], place + 1);
    }
    Ruling::Inconclusive
}

/// A Zobrist hash: the XOR of the hashes of a set of tasks identifies the set.
fn task_hash(task: u64) -> u128 {
    let half = |salt: u64| mix((task + 1).wrapping_mul(STEP).wrapping_add(salt));
    u128::from(half(0)) << 64 | u128::from(half(0x5851_f42d_4c95_7f2d))
}
