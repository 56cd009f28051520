//! The pages that a team uses daily, with 10,000 secrets and 200 people, beside a plain SCAN of all names.
//!
//! The cluster has three nodes and a file audit device. Each answer is checked to be complete.

use crate::access::post;
use crate::programs::BenchPlan;
use crate::report::progress;
use crate::results::{BenchResults, turns};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_tests::{Cluster, Http, printed};
use serde_json::{Map, Value, json};
use std::time::Instant;

const SECRETS: usize = 10_000;
const PEOPLE: usize = 200;
const APPLICATIONS: usize = 20;
const KEYS: usize = 20;
/// Keys in each environment of the application whose table is measured.
const TABLE_KEYS: usize = 200;
/// One of this many secrets has the key that is searched.
const MATCH_EVERY: usize = 100;

fn secret(keys: usize, more: &[&str]) -> Value {
    let names = (0..keys)
        .map(|key| format!("SETTING_{key}"))
        .chain(more.iter().map(|name| (*name).to_owned()));
    json!({ "data": names.map(|name| (name, "x".repeat(40).into())).collect::<Map<_, _>>() })
}

fn run(cluster: &Cluster, line: &str) -> anyhow::Result<()> {
    let ca = cluster.dir().join("team-ca.pem");
    std::fs::write(&ca, cluster.api_ca.as_deref().unwrap_or_default())?;
    let done = cluster.cli(1).env("HOLDFAST_CACERT", ca).args(line.split(' ')).output()?;
    ensure!(done.status.success(), "{line}: {}", printed(&done));
    Ok(())
}

/// Everybody is a developer of every application, and may see all names. Returns the token of one person.
async fn fill(cluster: &Cluster, root: &Http) -> anyhow::Result<String> {
    progress("people");
    root.enable_auth("userpass").await;
    let (mut members, mut token) = (Vec::new(), Value::Null);
    for person in 0..PEOPLE {
        let password = json!({ "password": "a long password" });
        post(root, &format!("auth/userpass/users/person-{person}"), password.clone()).await?;
        let login = post(root, &format!("auth/userpass/login/person-{person}"), password).await?;
        members.push(login["auth"]["entity_id"].clone());
        token = login["auth"]["client_token"].clone();
    }
    let names = r#"path "secret/metadata/*" { capabilities = ["list", "scan"] } path "secret/subkeys/*" { capabilities = ["read"] }"#;
    root.write_policy("names", names).await;
    post(
        root,
        "identity/group/name/staff",
        json!({ "member_entity_ids": members, "policies": "names" }),
    )
    .await?;
    for app in 0..APPLICATIONS {
        run(cluster, &format!("app create app-{app} --env dev,staging,prod --protect prod"))?;
        post(
            root,
            &format!("identity/group/name/app-{app}-developers"),
            json!({ "member_entity_ids": members }),
        )
        .await?;
    }
    for environment in ["dev", "staging", "prod"] {
        post(root, &format!("secret/data/app-0/{environment}"), secret(TABLE_KEYS, &[])).await?;
    }
    progress("secrets");
    let write = async |number: usize| {
        let more: &[&str] = if number.is_multiple_of(MATCH_EVERY) { &["STRIPE_KEY"] } else { &[] };
        post(
            root,
            &format!("secret/data/services/{}/{}", number / 4, number % 4),
            secret(KEYS, more),
        )
        .await
        .map(drop)
    };
    futures::stream::iter(0..SECRETS).map(write).buffer_unordered(32).try_collect::<()>().await?;
    root.enable_audit("audit.log").await;
    Ok(token.as_str().context("no token")?.to_owned())
}

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let cluster = Cluster::ready_for_load(3).await;
    let (root, admin) = (cluster.root(1), cluster.keys.root_token.as_str());
    let person = fill(&cluster, &root).await?;
    // Each with a text of which a complete answer has this many.
    let pages = [
        ("Table of keys", &*person, "secrets/secret/app-0/", "<tr data-row=", TABLE_KEYS),
        (
            "Search for a key, as a developer",
            &person,
            "search?q=stripe",
            "<small>STRIPE_KEY",
            SECRETS / MATCH_EVERY,
        ),
        (
            "Search for a key, as root",
            admin,
            "search?q=stripe",
            "<small>STRIPE_KEY",
            SECRETS / MATCH_EVERY,
        ),
        ("Who can read it", admin, "access?path=secret/app-0/dev", "<strong>person-", 2 * PEOPLE),
    ];
    progress("pages");
    for round in 0..plan.rounds {
        let start = Instant::now();
        root.get("secret/metadata?scan=true").await.expect(200);
        let scan = start.elapsed();
        for (name, token, page, text, count) in turns(round, pages.len()).map(|at| pages[at]) {
            let start = Instant::now();
            let shown = root.page(token, page).await;
            let time = start.elapsed();
            let found = shown.matches(text).count();
            ensure!(
                found == count && !shown.contains("incomplete"),
                "{name} has {found} of {count}"
            );
            let cells = [
                ("ms", time.as_secs_f64() * 1000.0),
                ("÷ SCAN of all names", time.div_duration_f64(scan)),
            ];
            results.table("A team's pages").add(name, &cells);
        }
    }
    Ok(())
}
