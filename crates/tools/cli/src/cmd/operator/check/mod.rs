//! `holdfast operator check`.

mod facts;

use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::output::{Output, print_stderr};
use crate::session::Session;
use clap::Args;
use holdfast_readiness::{Facts, Finding, Report, Weight};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// How often the facts are read again, a second apart, while the leader examines a restore.
const REPAIR_RETRIES: u32 = 10;

/// Check production readiness, and list the findings by severity with their remedies.
///
/// All nodes must be reachable from this machine. docs/operations/deploy.md has the required policy.
/// Exits with 3 if a finding is serious or a check that can find something serious could not run.
#[derive(Args)]
pub(crate) struct Check {}

impl Check {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        // If this fails, there is no cluster to check.
        let seal = session.get("sys/seal-status").await?;
        if seal["sealed"] == true {
            let (what, next) = match seal["initialized"] == false {
                true => ("not initialized", "Run `holdfast operator init`."),
                false => ("sealed", "Key holders unseal it with `holdfast operator unseal`."),
            };
            let text = format!("nothing can be checked while the cluster is {what}");
            return Err(Failure::local(text).with_hint(next));
        }
        let Report { findings, unchecked, passed, rehearsed, has_failed } =
            Report::of(&settled_facts(session).await);
        show(session.out, &findings, &unchecked, &passed, &rehearsed)?;
        if !has_failed {
            return Ok(());
        }
        Err(Failure::new(EXIT_FOUND, ""))
    }
}

/// A script checks right after a restore, and the cluster needs a moment to find the keys that it has revived.
async fn settled_facts(session: &Session) -> Facts {
    let mut retries = 0;
    loop {
        let facts = Facts::collect(session).await;
        if !facts.is_repairing() || retries == REPAIR_RETRIES {
            return facts;
        }
        if retries == 0 && !session.out.is_json() {
            print_stderr("Waiting: the leader is examining the last restore or quorum recovery");
        }
        retries += 1;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn show(
    out: Output,
    findings: &[(&str, Finding)],
    unchecked: &[(&str, String)],
    passed: &[&str],
    rehearsed: &[(&str, String)],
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
            "last_rehearsed": rehearsed.iter().cloned().collect::<Json>(),
        }));
    }
    let mut rows = Vec::new();
    for (check, found) in findings {
        let text = format!("{}: {}", found.what, found.why);
        rows.push(vec![weight(found).to_owned(), (*check).to_owned(), text]);
        rows.push(vec![String::new(), String::new(), format!("  {}", found.fix)]);
    }
    // A node that is down is the same reason for many checks.
    for (at, (check, why)) in unchecked.iter().enumerate() {
        if unchecked[..at].iter().all(|(_, earlier)| earlier != why) {
            let same = unchecked[at + 1..].iter().filter(|(_, later)| later == why);
            let others = same.map(|(check, _)| *check).collect::<Vec<_>>().join(", ");
            rows.push(vec!["not checked".to_owned(), (*check).to_owned(), why.clone()]);
            rows.extend(
                (!others.is_empty())
                    .then(|| vec![String::new(), String::new(), format!("  Also for: {others}")]),
            );
        }
    }
    if !rows.is_empty() {
        out.table(&["Severity", "Check", "Finding, reason and remedy"], &rows)?;
        out.line("")?;
    }
    for (kind, date) in rehearsed {
        out.line(&format!("A {kind} was last rehearsed successfully on {date}."))?;
    }
    match passed {
        [] => out.line("No check passed."),
        passed => out.line(&format!("Passed: {}.", passed.join(", "))),
    }
}
