//! The findings of `holdfast operator check`, each with the page that fixes it.

use super::state::{elements, require_root_namespace, seal_status};
use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, now_s};
use crate::kit::{Command, Facts as Shown, List, Page, Row};
use crate::reply::Reply;
use crate::text::plain;
use holdfast_readiness::{Facts, Finding, Node, Part, Report, Weight};
use serde_json::Value as Json;
use std::collections::BTreeMap;

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    if !rest.is_empty() {
        return Err(Failure::no_page());
    }
    let report = Report::of(&Box::pin(collect(client)).await?);
    let empty = "The checks that could run found nothing.";
    let findings = report
        .findings
        .iter()
        .map(|(check, found)| row(check, found));
    let findings = List::new("Findings", empty).rows(findings);
    let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (check, why) in &report.unchecked {
        reasons.entry(why.as_str()).or_default().push(*check);
    }
    let unchecked = reasons
        .iter()
        .map(|(why, checks)| Row::new(&checks.join(", "), "").note(why));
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

fn reason(path: &str, failure: &Failure) -> String {
    format!("{path}: {}", failure.text())
}

async fn read(client: Client<'_>, path: &str) -> Part<Json> {
    let found = client.read(path).await;
    found.map_err(|failure| reason(path, &failure))
}

fn list(found: Part<Json>, name: &str) -> Part<Vec<Json>> {
    found.map(|found| elements(&found[name]).to_vec())
}

async fn collect(client: Client<'_>) -> Result<Facts, Failure> {
    let seal = seal_status(client).await?;
    let status = read(client, "sys/ha-status").await;
    let own = status.clone().unwrap_or_default()["answered_by"].clone();
    let members = list(status, "nodes");
    let mut nodes = Vec::new();
    for member in members.as_deref().unwrap_or_default() {
        let id = member["node_id"].as_u64().unwrap_or_default();
        // A page reaches only the API of its own node.
        if own["node_id"] != id {
            let why = format!("open this page at {}", plain(&member["api_address"]));
            nodes.push(Node::silent(id, &why));
            continue;
        }
        let health = Ask::new("GET", "sys/health")
            .query("standbyok", "true")
            .query("haunhealthycode", "200");
        let health = client.send(health).await;
        let seals = read(client, "sys/auto-unseal").await;
        nodes.push(Node {
            id,
            own: Ok(own.clone()),
            health: health.map_err(|failure| reason("sys/health", &failure)),
            seals: list(seals, "seals"),
        });
    }
    let token = read(client, "auth/token/lookup-self").await;
    Ok(Facts {
        now_s: i64::try_from(now_s()).unwrap_or(i64::MAX),
        seal,
        members,
        nodes,
        own_accessor: plain(&token.unwrap_or_default()["accessor"]),
        audit: read(client, "sys/audit").await,
        // On a path that no policy names, only tokens for everything have rights.
        access: read(client, "sys/access/holdfast-operator-check").await,
        schedules: schedules(client).await,
        leases: read(client, "sys/leases/count").await,
        jobs: list(read(client, "sys/jobs").await, "parked"),
        holders: read(client, "sys/ceremonies/holders").await,
        game_days: read(client, "sys/gameday/results").await,
        migration: read(client, "sys/migration").await.unwrap_or_default(),
    })
}

async fn schedules(client: Client<'_>) -> Part<Vec<Json>> {
    let config = format!("{SCHEDULES}/config");
    let names = client.list(&config).await;
    let names = names.map_err(|failure| reason(&config, &failure))?;
    let mut schedules = Vec::new();
    for name in names {
        let mut schedule = read(client, &format!("{config}/{name}")).await?;
        let status = read(client, &format!("{SCHEDULES}/status/{name}")).await?;
        schedule["status"] = status;
        schedule["name"] = name.into();
        schedules.push(schedule);
    }
    Ok(schedules)
}
