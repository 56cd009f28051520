//! `holdfast operator check`.

mod facts;
mod rules;
mod rules_of_nodes;

use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::output::Output;
use crate::session::Session;
use clap::Args;
use facts::{Facts, Node, Part};
use serde_json::{Value as Json, json};

/// Check production readiness, and list the findings by severity with their remedies.
///
/// All nodes must be reachable from this machine. Requires `read`, `list` and `sudo` on sys/*.
/// Exits with 3 if a finding is serious or a check could not run.
#[derive(Args)]
pub(crate) struct Check {}

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weight {
    Serious,
    Advice,
}

/// Something that is missing.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) weight: Weight,
    pub(super) what: String,
    /// Why it matters, in one clause.
    pub(super) why: &'static str,
    /// A command, or what to do.
    pub(super) fix: String,
}

/// The result of one check.
#[derive(Default, Debug)]
pub(super) struct Checked {
    pub(super) findings: Vec<Finding>,
    /// What could not be checked, and why.
    pub(super) unchecked: Vec<String>,
}

impl Checked {
    pub(super) fn unchecked(why: String) -> Self {
        Self {
            unchecked: vec![why],
            ..Self::default()
        }
    }

    /// A fact about a node. If it could not be read, notes why.
    fn known<'a, T>(&mut self, node: &Node, fact: &'a Part<T>) -> Option<&'a T> {
        let note = |why| self.unchecked.push(format!("node {}: {why}", node.id));
        fact.as_ref().map_err(note).ok()
    }

    pub(super) fn add(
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
const RULES: [(&str, Rule); 18] = [
    ("voters", rules_of_nodes::voters),
    ("nodes", rules_of_nodes::nodes),
    ("disks", rules_of_nodes::disks),
    ("key shares", rules::key_shares),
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
    ("cluster settings", rules_of_nodes::cluster_settings),
    ("read leases", rules_of_nodes::read_leases),
    ("versions", rules_of_nodes::versions),
];

impl Check {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let facts = Facts::collect(session).await?;
        let mut findings = Vec::new();
        let mut unchecked = Vec::new();
        let mut passed = Vec::new();
        for (name, rule) in RULES {
            let checked = rule(&facts).unwrap_or_else(Checked::unchecked);
            if checked.findings.is_empty() && checked.unchecked.is_empty() {
                passed.push(name);
            }
            findings.extend(checked.findings.into_iter().map(|found| (name, found)));
            unchecked.extend(checked.unchecked.into_iter().map(|why| (name, why)));
        }
        findings.sort_by_key(|(_, found)| found.weight);
        show(session.out, &findings, &unchecked, &passed)?;
        let is_serious = |(_, found): &(&str, Finding)| found.weight == Weight::Serious;
        if unchecked.is_empty() && !findings.iter().any(is_serious) {
            return Ok(());
        }
        Err(Failure::new(EXIT_FOUND, ""))
    }
}

fn show(
    out: Output,
    findings: &[(&str, Finding)],
    unchecked: &[(&str, String)],
    passed: &[&str],
) -> Result<(), Failure> {
    let weight = |found: &Finding| match found.weight {
        Weight::Serious => "serious",
        Weight::Advice => "advice",
    };
    if out.is_json() {
        let finding = |(check, found): &(&str, Finding)| {
            json!({
                "severity": weight(found),
                "check": check,
                "finding": found.what,
                "reason": found.why,
                "fix": found.fix,
            })
        };
        let missing = |(check, why): &(&str, String)| json!({ "check": check, "reason": why });
        return out.json(&json!({
            "findings": findings.iter().map(finding).collect::<Vec<Json>>(),
            "not_checked": unchecked.iter().map(missing).collect::<Vec<Json>>(),
            "passed": passed,
        }));
    }
    let mut rows = Vec::new();
    for (check, found) in findings {
        let text = format!("{}: {}", found.what, found.why);
        rows.push(vec![weight(found).to_owned(), (*check).to_owned(), text]);
        rows.push(vec![
            String::new(),
            String::new(),
            format!("  {}", found.fix),
        ]);
    }
    for (check, why) in unchecked {
        rows.push(vec![
            "not checked".to_owned(),
            (*check).to_owned(),
            why.clone(),
        ]);
    }
    if !rows.is_empty() {
        out.table(&["Severity", "Check", "Finding, reason and remedy"], &rows)?;
        out.line("")?;
    }
    match passed {
        [] => out.line("No check passed."),
        passed => out.line(&format!("Passed: {}.", passed.join(", "))),
    }
}
