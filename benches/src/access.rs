//! What logins and policies cost: 64 clients on a three-node Holdfast cluster, all phases in one run.

use crate::load;
use crate::programs::BenchPlan;
use crate::report::{Latency, progress};
use crate::results::{BenchResults, turns};
use anyhow::ensure;
use holdfast_tests::{Cluster, Http};
use serde_json::{Value, json};
use std::time::Duration;

const CLIENTS: usize = 64;
/// Number of policies of the service's token.
const POLICIES: usize = 20;
/// Number of secrets.
const KEYS: u64 = 500;

/// A request of a phase, by the request's number.
pub(crate) type Request = fn(u64, &Value) -> (&'static str, String, Option<Value>);

fn write(n: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    let body = json!({ "data": { "v": "x".repeat(256) } });
    ("POST", format!("secret/data/app/{}", n % KEYS), Some(body))
}

fn read(n: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    ("GET", format!("secret/data/app/{}", n % KEYS), None)
}

fn login(_: u64, credentials: &Value) -> (&'static str, String, Option<Value>) {
    let path = "auth/approle/login".to_owned();
    ("POST", path, Some(credentials.clone()))
}

fn lookup(_: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    ("GET", "auth/token/lookup-self".to_owned(), None)
}

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let cluster = Cluster::ready_for_load(3).await;
    let root: Vec<Http> = (1..=3).map(|id| cluster.root(id)).collect();
    let credentials = service(&root[0]).await?;
    let made = post(&root[0], "auth/approle/login", credentials.clone()).await?;
    let token = made["auth"]["client_token"].as_str().unwrap_or_default();
    let service: Vec<Http> = root.iter().map(|node| node.with_token(token)).collect();
    for key in 0..KEYS {
        let (_, path, body) = write(key, &Value::Null);
        post(&root[0], &path, body.unwrap_or_default()).await?;
    }
    let phases: [(&str, Request); 4] = [
        ("KV read", read),
        ("KV write", write),
        ("Token lookup", lookup),
        ("AppRole login", login),
    ];
    run_rounds(plan, &service, &phases, &credentials, results).await;
    Ok(())
}

pub(crate) async fn run_rounds(
    plan: &BenchPlan,
    nodes: &[Http],
    phases: &[(&str, Request)],
    input: &Value,
    results: &mut BenchResults,
) {
    for round in 0..plan.rounds {
        for (name, request) in turns(round, phases.len()).map(|at| phases[at]) {
            progress(name);
            let measured = phase(nodes, request, input, plan.span).await;
            results.table("Engines").add(name, &measured.cells());
        }
    }
}

async fn phase(nodes: &[Http], request: Request, credentials: &Value, span: Duration) -> Latency {
    let (nodes, credentials) = (nodes.to_vec(), credentials.clone());
    load::run(CLIENTS, span, move |client, n| {
        let node = nodes[client % nodes.len()].clone();
        let (method, path, body) = request(n, &credentials);
        async move {
            node.try_send(method, &path, body).await.is_ok_and(|answer| answer.status == 200)
        }
    })
    .await
}

/// Creates an AppRole role with many policies, and returns its credentials.
async fn service(root: &Http) -> anyhow::Result<Value> {
    let mut names = Vec::new();
    for number in 0..POLICIES {
        let name = format!("team-{number}");
        let rules = format!(
            "path \"secret/data/other-{number}/*\" {{ capabilities = [\"read\"] }}\n\
             path \"secret/data/app/*\" {{ capabilities = [\"create\", \"read\", \"update\"] }}"
        );
        post(root, &format!("sys/policies/acl/{name}"), json!({ "policy": rules })).await?;
        names.push(name);
    }
    post(root, "sys/auth/approle", json!({ "type": "approle" })).await?;
    let role = json!({ "token_policies": names, "token_ttl": "24h" });
    post(root, "auth/approle/role/app", role).await?;
    let id = root.get("auth/approle/role/app/role-id").await.body;
    let secret = post(root, "auth/approle/role/app/secret-id", json!({})).await?;
    Ok(json!({
        "role_id": id["data"]["role_id"],
        "secret_id": secret["data"]["secret_id"],
    }))
}

pub(crate) async fn post(node: &Http, path: &str, body: Value) -> anyhow::Result<Value> {
    let answer = node.try_send("POST", path, Some(body)).await?;
    ensure!(answer.status.is_success(), "{path}: {}", answer.text);
    Ok(answer.body)
}
