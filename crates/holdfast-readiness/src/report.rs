//! Runs all checks and collects their findings.

use crate::facts::{Facts, Node, Part};
use crate::{rehearsals, rules, rules_of_nodes, rules_of_settings};

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    Serious,
    Advice,
}

/// Something that is missing.
#[derive(Debug)]
pub struct Finding {
    pub weight: Weight,
    pub what: String,
    /// Why it matters, in one clause.
    pub why: &'static str,
    /// A command, or what to do.
    pub fix: String,
}

/// The result of one check.
#[derive(Default, Debug)]
pub(crate) struct Checked {
    pub(crate) findings: Vec<Finding>,
    /// What could not be checked, and why.
    pub(crate) unchecked: Vec<String>,
}

impl Checked {
    pub(crate) fn unchecked(why: String) -> Self {
        Self {
            unchecked: vec![why],
            ..Self::default()
        }
    }

    /// A fact about a node. If it could not be read, notes why.
    pub(crate) fn known<'a, T>(&mut self, node: &Node, fact: &'a Part<T>) -> Option<&'a T> {
        let note = |why| self.unchecked.push(format!("node {}: {why}", node.id));
        fact.as_ref().map_err(note).ok()
    }

    pub(crate) fn add(
        &mut self,
        weight: Weight,
        what: impl Into<String>,
        why: &'static str,
        fix: impl Into<String>,
    ) {
        self.findings.push(Finding {
            weight,
            what: what.into(),
            why,
            fix: fix.into(),
        });
    }
}

type Rule = fn(&Facts) -> Part<Checked>;

/// All checks. Among findings of the same weight, the first ones are shown first.
const RULES: [(&str, Rule); 21] = [
    ("voters", rules_of_nodes::voters),
    ("nodes", rules_of_nodes::nodes),
    ("disks", rules_of_nodes::disks),
    ("key shares", rules::key_shares),
    ("key holders", rules::key_holders),
    ("automatic seals", rules_of_nodes::automatic_seals),
    ("backups", rules::backups),
    ("root tokens", rules::root_tokens),
    ("leases", rules::leases),
    ("jobs", rules::jobs),
    ("audit", rules::audit),
    ("encryption", rules_of_nodes::encryption),
    ("certificates", rules_of_nodes::certificates),
    ("monitoring", rules_of_nodes::monitoring),
    ("clocks", rules_of_nodes::clocks),
    ("places", rules_of_nodes::places),
    ("cluster settings", rules_of_settings::cluster_settings),
    ("configuration files", rules_of_settings::files),
    ("read leases", rules_of_nodes::read_leases),
    ("versions", rules_of_nodes::versions),
    ("game days", rehearsals::game_days),
];

/// The results of all checks, each with the name of its check.
#[derive(Default)]
pub struct Report {
    /// The serious ones come first.
    pub findings: Vec<(&'static str, Finding)>,
    /// What could not be checked, and why.
    pub unchecked: Vec<(&'static str, String)>,
    pub passed: Vec<&'static str>,
    /// The dates on which a failover and a restore last passed a game day.
    pub rehearsed: Vec<(&'static str, String)>,
}

impl Report {
    #[must_use]
    pub fn of(facts: &Facts) -> Self {
        let mut report = Self::default();
        for (name, rule) in RULES {
            let checked = rule(facts).unwrap_or_else(Checked::unchecked);
            if checked.findings.is_empty() && checked.unchecked.is_empty() {
                report.passed.push(name);
            }
            let findings = checked.findings.into_iter();
            report.findings.extend(findings.map(|found| (name, found)));
            let unchecked = checked.unchecked.into_iter();
            report.unchecked.extend(unchecked.map(|why| (name, why)));
        }
        report.rehearsed = rehearsals::last_passed(facts);
        report.findings.sort_by_key(|(_, found)| found.weight);
        report
    }
}
