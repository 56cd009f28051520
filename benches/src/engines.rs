//! Secrets engines: 64 clients on a three-node Holdfast cluster, all phases in one run.

use crate::access::{Request, post, run_rounds};
use crate::programs::BenchPlan;
use crate::report::progress;
use crate::results::BenchResults;
use holdfast_tests::{Cluster, Http, Process, free_port, until};
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;

fn encrypt(_: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    let body = json!({ "plaintext": "NDExMSAxMTExIDExMTEgMTExMQ==" });
    ("POST", "transit/encrypt/data".to_owned(), Some(body))
}

fn sign(_: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    let body = json!({ "input": "YSBtZXNzYWdl" });
    ("POST", "transit/sign/ed25519".to_owned(), Some(body))
}

fn verify(_: u64, signature: &Value) -> (&'static str, String, Option<Value>) {
    let body = json!({ "input": "YSBtZXNzYWdl", "signature": signature });
    ("POST", "transit/verify/ed25519".to_owned(), Some(body))
}

fn issue(n: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    let body = json!({ "common_name": format!("host-{n}.example.com"), "ttl": "1h" });
    ("POST", "pki/issue/web".to_owned(), Some(body))
}

fn account(_: u64, _: &Value) -> (&'static str, String, Option<Value>) {
    ("GET", "database/creds/app".to_owned(), None)
}

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    let cluster = Cluster::ready_for_load(3).await;
    let root: Vec<Http> = (1..=3).map(|id| cluster.root(id)).collect();
    let signature = set_up(&root[0]).await?;
    let mut phases: Vec<(&'static str, Request)> = vec![
        ("Transit encrypt, AES-GCM", encrypt),
        ("Transit sign, Ed25519", sign),
        ("Transit verify, Ed25519", verify),
        ("PKI issue, ECDSA P-256", issue),
    ];
    let redis = Redis::start().await;
    if let Some(redis) = &redis {
        redis.configure(&root[0]).await?;
        phases.push(("Dynamic credentials, Redis", account));
    }
    run_rounds(plan, &root, &phases, &signature, results).await;
    Ok(())
}

/// Creates keys and a certificate authority. Returns a signature to verify.
async fn set_up(root: &Http) -> anyhow::Result<Value> {
    for engine in ["transit", "pki", "database"] {
        post(root, &format!("sys/mounts/{engine}"), json!({ "type": engine })).await?;
    }
    post(root, "transit/keys/data", json!({})).await?;
    post(root, "transit/keys/ed25519", json!({ "type": "ed25519" })).await?;
    let authority = json!({ "common_name": "Bench CA", "key_type": "ec" });
    post(root, "pki/root/generate/internal", authority).await?;
    let role = json!({
        "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "no_store": true,
    });
    post(root, "pki/roles/web", role).await?;
    let (_, path, body) = sign(0, &Value::Null);
    let signed = post(root, &path, body.unwrap_or_default()).await?;
    Ok(signed["data"]["signature"].clone())
}

/// A Redis server without persistence.
struct Redis {
    _process: Process,
    port: u16,
}

impl Redis {
    /// `None` if Redis is not installed.
    async fn start() -> Option<Self> {
        let port = free_port();
        let Ok(process) = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--appendonly", "no", "--requirepass", "bench"])
            .stdout(Stdio::null())
            .spawn()
            .map(Process)
        else {
            progress("no redis-server: database accounts are not measured");
            return None;
        };
        until("redis-server listens", Duration::from_secs(10), async || {
            TcpStream::connect(("127.0.0.1", port)).await
        })
        .await;
        Some(Self { _process: process, port })
    }

    async fn configure(&self, root: &Http) -> anyhow::Result<()> {
        let connection = json!({
            "plugin_name": "redis-database-plugin", "allowed_roles": "*", "host": "127.0.0.1", "port": self.port,
            "username": "default", "password": "bench", "max_open_connections": 16,
        });
        post(root, "database/config/main", connection).await?;
        let role = json!({ "db_name": "main", "creation_statements": "[\"~*\", \"+get\"]" });
        post(root, "database/roles/app", role).await.map(drop)
    }
}
