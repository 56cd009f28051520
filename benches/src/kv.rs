//! KV version 2 of Holdfast or Vault as a [`Store`], used as a service would: with an AppRole token that has three policies.

use crate::access::post;
use crate::report::explain_failure;
use crate::store::Store;
use anyhow::Context as _;
use holdfast_tests::{Cluster, Http};
use serde_json::json;

/// Clients are spread over all nodes.
#[derive(Clone)]
pub(crate) struct Kv {
    nodes: Vec<Http>,
    processes: Vec<u32>,
}

impl Kv {
    pub(crate) async fn of_holdfast(cluster: &Cluster) -> anyhow::Result<Self> {
        let nodes = cluster.nodes.iter().map(|node| (cluster.root(node.id), node.pid()));
        Self::log_in(nodes.collect()).await
    }

    /// Takes each node's process, and a client with the root token. `secret/` must be mounted.
    pub(crate) async fn log_in(nodes: Vec<(Http, u32)>) -> anyhow::Result<Self> {
        let (root, _) = nodes.first().context("a cluster has nodes")?;
        let policies = ["bench", "other", "third"];
        for name in policies {
            let rights = r#"capabilities = ["create", "read", "update"]"#;
            let policy =
                json!({ "policy": format!("path \"secret/data/{name}/*\" {{ {rights} }}") });
            post(root, &format!("sys/policies/acl/{name}"), policy).await?;
        }
        post(root, "sys/auth/bench", json!({ "type": "approle" })).await?;
        let role = json!({ "token_policies": policies, "token_ttl": "24h" });
        post(root, "auth/bench/role/app", role).await?;
        let id = root.get("auth/bench/role/app/role-id").await.body;
        let secret = post(root, "auth/bench/role/app/secret-id", json!({})).await?;
        let login = json!({
            "role_id": id["data"]["role_id"],
            "secret_id": secret["data"]["secret_id"],
        });
        let made = post(root, "auth/bench/login", login).await?;
        let token = made["auth"]["client_token"].as_str().context("the login gave no token")?;
        let (nodes, processes) =
            nodes.iter().map(|(node, pid)| (node.with_token(token), *pid)).unzip();
        Ok(Self { nodes, processes })
    }

    async fn send(&self, client: usize, key: u64, body: Option<String>) -> bool {
        let node = &self.nodes[client % self.nodes.len()];
        let path = format!("secret/data/bench/{key}");
        match node.status_only(&path, body).await {
            Ok(status) if status == 200 => true,
            other => {
                explain_failure(&other);
                false
            }
        }
    }
}

impl Store for Kv {
    async fn write(&self, client: usize, key: u64, value: &str) -> bool {
        let body = format!(r#"{{"data":{{"v":"{value}"}}}}"#);
        self.send(client, key, Some(body)).await
    }

    async fn read(&self, client: usize, key: u64) -> bool {
        self.send(client, key, None).await
    }

    fn processes(&self) -> Vec<u32> {
        self.processes.clone()
    }
}
