//! Collects the findings of one checker and builds its verdict. Keeps the first violations and counts the rest.

use crate::{Operation, Ruling, Verdict, Violation};
use std::collections::BTreeSet;

/// Violations kept in a verdict. A broken run has thousands, and the first few show the cause.
const VIOLATIONS_MAX: usize = 20;

/// Collects findings for one verdict. Public for checkers outside this crate that need more than a history.
pub struct VerdictBuilder {
    checker: &'static str,
    checked: u64,
    found: u64,
    violations: Vec<Violation>,
    inconclusive: Option<String>,
}

impl VerdictBuilder {
    /// Starts a verdict for the named checker.
    #[must_use]
    pub const fn new(checker: &'static str) -> Self {
        Self { checker, checked: 0, found: 0, violations: Vec::new(), inconclusive: None }
    }

    /// Adds to the number of checked items.
    pub fn add_checked(&mut self, items: usize) {
        self.checked += count(items);
    }

    /// Adds a violation.
    pub fn add_violation(&mut self, violation: Violation) {
        self.found += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(violation);
        }
    }

    /// Marks the verdict as inconclusive, with the reason. Violations take precedence; of several reasons the first
    /// is kept.
    pub fn set_inconclusive(&mut self, why: impl Into<String>) {
        self.inconclusive.get_or_insert_with(|| why.into());
    }

    /// The violations, to be merged into another verdict.
    pub(crate) fn into_violations(self) -> Vec<Violation> {
        self.violations
    }

    pub(crate) const fn has_violations(&self) -> bool {
        self.found > 0
    }

    pub(crate) const fn total(&self) -> u64 {
        self.checked
    }

    /// Builds the verdict. `passed` is the summary if there is no violation and no reason for doubt.
    #[must_use]
    pub fn finish(self, passed: impl Into<String>) -> Verdict {
        let ruling = match (self.found, &self.inconclusive) {
            (0, None) => Ruling::Ok,
            (0, Some(_)) => Ruling::Inconclusive,
            _ => Ruling::Violation,
        };
        let summary = match (self.violations.first(), self.inconclusive) {
            (Some(first), _) if self.found > 1 => {
                format!("{} (and {} more)", first.what, self.found - 1)
            }
            (Some(first), _) => first.what.clone(),
            (None, Some(why)) => why,
            (None, None) => passed.into(),
        };
        Verdict {
            checker: self.checker.to_owned(),
            ruling,
            checked: self.checked,
            summary,
            violations: self.violations,
        }
    }
}

/// A violation that concerns one secret.
pub(crate) fn of_key(number: u64, mut violation: Violation) -> Violation {
    violation.what = format!("secret {number}: {}", violation.what);
    violation
}

/// A violation demonstrated by client operations.
pub(crate) fn by_operations(what: String, operations: &[&Operation]) -> Violation {
    let nodes: BTreeSet<u64> = operations.iter().map(|one| one.node).collect();
    let ids: BTreeSet<u64> = operations.iter().map(|one| one.id).collect();
    let end = |one: &&Operation| one.returned_ns.unwrap_or(one.invoked_ns);
    Violation {
        what,
        at_ns: operations.iter().map(end).max(),
        operations: ids.into_iter().collect(),
        nodes: nodes.into_iter().collect(),
    }
}

/// A violation demonstrated by the state of nodes.
pub(crate) fn by_nodes(what: String, at_ns: Option<u64>, nodes: &[u64]) -> Violation {
    let nodes: BTreeSet<u64> = nodes.iter().copied().collect();
    Violation { what, at_ns, operations: Vec::new(), nodes: nodes.into_iter().collect() }
}

pub(crate) fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
