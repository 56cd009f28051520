//! The findings of `holdfast operator check`, each with the page that fixes it.

use super::state::require_root_namespace;
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Facts as Shown, List, Page, Row};
use crate::reply::Reply;
use holdfast_readiness::{FactSource, Facts, Finding, Report, Weight, parse};
use holdfast_wire::HaStatus;
use serde_json::Value as Json;
use std::collections::BTreeMap;

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    if !rest.is_empty() {
        return Err(Failure::no_page());
    }
    let report = report(client).await;
    let empty = "The checks that could run found nothing.";
    let findings = report.findings.iter().map(|(check, found)| row(check, found));
    let findings = List::new("Findings", empty).rows(findings);
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (check, why) in &report.unchecked {
        reasons.entry(why.as_str()).or_default().push(*check);
    }
    let unchecked = reasons.iter().map(|(why, checks)| Row::new(&checks.join(", "), "").note(why));
    let unchecked = List::new("Not checked", "").rows(unchecked);
    let passed = Shown::new("").text("Passed", &report.passed.join(", "));
    let dated = |(kind, date): &(&str, String)| Row::new(kind, "/ui/admin/game-days").note(date);
    let rehearsed =
        List::new("Last passed rehearsals", "").rows(report.rehearsed.iter().map(dated));
    Page::new("Production checklist")
        .with(&findings)
        .with_if(!report.rehearsed.is_empty(), &rehearsed)
        .with_if(!reasons.is_empty(), &unchecked)
        .with_if(!report.passed.is_empty(), &passed)
        .with(&Command::new("", "operator check"))
        .show(browser)
}

async fn report(client: Client<'_>) -> Report {
    let status = client.read("sys/ha-status").await.unwrap_or_default();
    let address = parse::<HaStatus>("", &status).ok().and_then(|status| {
        let own = status.nodes.into_iter().find(|one| one.node_id == status.answered_by.node_id);
        own.map(|own| own.api_address)
    });
    Report::of(&Box::pin(Facts::collect(&OwnNode { client, address })).await)
}

/// The serious findings, for the overview.
pub(crate) async fn serious_findings(client: Client<'_>) -> Vec<Row> {
    let report = report(client).await;
    let serious =
        report.findings.iter().filter(|(_, found)| matches!(found.weight, Weight::Serious));
    serious.map(|(check, found)| row(check, found).note("")).collect()
}

fn row(check: &str, found: &Finding) -> Row {
    let page = match check {
        "voters" | "nodes" | "places" => "/ui/admin/members",
        "key shares" | "key holders" => "/ui/key-holders",
        "automatic seals" => "/ui/admin/seal",
        "backups" => "/ui/admin/snapshots",
        "root tokens" => "/ui/admin/tokens",
        "leases" => "/ui/admin/leases",
        "game days" => "/ui/admin/game-days",
        "audit" => "/ui/admin/audit",
        _ => "",
    };
    let (tone, weight) = match found.weight {
        Weight::Serious => ("bad", "serious"),
        Weight::Advice => ("warn", "advice"),
    };
    Row::new(&found.what.replace("this command", "this session"), page)
        .note(&format!("Why: {}. Remedy: {}", found.why, found.fix))
        .tag(tone, weight)
}

/// A page reaches only the API of its own node.
struct OwnNode<'a> {
    client: Client<'a>,
    address: Option<String>,
}

impl FactSource for OwnNode<'_> {
    async fn get(
        &self,
        address: Option<&str>,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Option<Json>, String> {
        if let Some(other) = address.filter(|_| address != self.address.as_deref()) {
            return Err(format!("open this page at {other}"));
        }
        let mut ask = Ask::new("GET", path);
        for (name, value) in query {
            ask = ask.query(name, value);
        }
        match self.client.send(ask).await {
            Err(failure) if failure.is_missing() => Ok(None),
            answer => answer.map(Some).map_err(|failure| failure.text()),
        }
    }
}
