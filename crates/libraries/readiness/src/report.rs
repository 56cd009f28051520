//! Runs all checks and collects their findings.

use crate::facts::{Fact, Facts, NodeFacts};
use crate::{rehearsals, rules, rules_of_nodes, rules_of_quorum, rules_of_settings};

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
    findings: Vec<Finding>,
    /// Why parts could not be checked.
    unchecked: Vec<String>,
    /// Whether one of them may hide a serious finding.
    is_in_doubt: bool,
}

impl Checked {
    pub(crate) fn skip(&mut self, why: impl ToString) {
        self.is_in_doubt = true;
        self.skip_harmless(why);
    }

    /// For a part that gives only advice, or is about a feature that the server lacks.
    pub(crate) fn skip_harmless(&mut self, why: impl ToString) {
        let why = why.to_string();
        if !self.unchecked.contains(&why) {
            self.unchecked.push(why);
        }
    }

    pub(crate) fn skip_node(&mut self, id: u64, why: impl std::fmt::Display) {
        self.skip(format!("node {id}: {why}"));
    }

    /// A field that older releases lack.
    pub(crate) fn reported<T>(&mut self, id: u64, what: &str, field: Option<T>) -> Option<T> {
        if field.is_none() {
            self.skip_node(id, format!("it does not report {what}"));
        }
        field
    }

    /// A fact of each node that has supplied it. Notes why the others have not.
    pub(crate) fn of_nodes<'a, T>(
        &mut self,
        facts: &'a Facts,
        fact: fn(&NodeFacts) -> &Fact<T>,
    ) -> Fact<Vec<(u64, &'a T)>> {
        let known = |node: &'a NodeFacts| {
            let fact = fact(node).as_ref().map_err(|why| self.skip_node(node.id, why));
            Some((node.id, fact.ok()?))
        };
        Ok(facts.nodes.as_ref()?.iter().filter_map(known).collect())
    }

    pub(crate) fn add(
        &mut self,
        weight: Weight,
        what: impl Into<String>,
        why: &'static str,
        fix: impl Into<String>,
    ) {
        self.findings.push(Finding { weight, what: what.into(), why, fix: fix.into() });
    }
}

type Rule = fn(&Facts, &mut Checked) -> Fact<()>;

/// All checks. Among findings of the same weight, the first ones are shown first. `tidy` demands a test in which each fails.
const RULES: [(&str, Rule); 23] = [
    ("voters", rules_of_quorum::voters),
    ("nodes", rules_of_quorum::nodes),
    ("disks", rules_of_nodes::disks),
    ("key shares", rules::key_shares),
    ("key holders", rules::key_holders),
    ("automatic seals", rules_of_nodes::automatic_seals),
    ("backups", rules::backups),
    ("recovery", rules::recovery),
    ("root tokens", rules::root_tokens),
    ("leases", rules::leases),
    ("jobs", rules::jobs),
    ("audit", rules::audit),
    ("encryption", rules_of_nodes::encryption),
    ("certificates", rules_of_nodes::certificates),
    ("monitoring", rules_of_nodes::monitoring),
    ("clocks", rules_of_nodes::clocks),
    ("places", rules_of_quorum::places),
    ("cluster settings", rules_of_settings::cluster_settings),
    ("configuration files", rules_of_settings::files),
    ("read leases", rules_of_nodes::read_leases),
    ("versions", rules_of_nodes::versions),
    ("policies", rules::policies),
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
    /// Whether something serious was found, or may be among what was not checked.
    pub has_failed: bool,
    /// The dates on which a failover and a restore last passed a game day.
    pub rehearsed: Vec<(&'static str, String)>,
}

impl Report {
    #[must_use]
    pub fn of(facts: &Facts) -> Self {
        let mut report = Self::default();
        for (name, rule) in RULES {
            let mut checked = Checked::default();
            if let Err(why) = rule(facts, &mut checked) {
                checked.skip(why);
            }
            let is_serious = |found: &Finding| found.weight == Weight::Serious;
            report.has_failed |= checked.is_in_doubt || checked.findings.iter().any(is_serious);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FactSource;
    use futures::FutureExt as _;
    use serde_json::{Value as Json, json};

    type Answer = Result<Option<Json>, String>;

    impl FactSource for Answer {
        async fn get(&self, _: Option<&str>, _: &str, _: &[(&str, &str)]) -> Self {
            self.clone()
        }
    }

    #[test]
    fn recovery_is_in_doubt_while_revived_keys_may_be_hidden() {
        let status = |repairing: bool| {
            Ok(Some(json!({
                "repairing": repairing, "lost_after": [], "differences": [], "paused_mounts": [], "deleted_mount_retention": 1,
            })))
        };
        for (answer, is_in_doubt) in [
            (status(false), false),
            (status(true), true),
            (Err("permission denied".to_owned()), true),
            (Ok(None), false),
        ] {
            let facts = Facts::collect(&answer).now_or_never().unwrap();
            let mut checked = Checked::default();
            let is_unread = rules::recovery(&facts, &mut checked).is_err();
            assert_eq!(is_unread || checked.is_in_doubt, is_in_doubt, "{answer:?}");
        }
    }
}
