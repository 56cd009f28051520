//! Checks that a policy grants nothing once its deletion is acknowledged. Nodes keep the policies of callers in a cache,
//! and evaluate writes on state that may be behind.

use crate::cluster::Cluster;
use futures::future::join_all;
use holdfast_workload::{Exchange, Nodes as _, Request, Response, Rng, Secret, Verb};
use serde_json::json;
use std::ops::Range;
use std::time::Duration;

const PATH: &str = "cubbyhole/probe";

/// Creates, uses and deletes policies, each with a token of its own. A round ends at the first request that fails.
pub(crate) async fn run(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "policies");
    for number in 0..u64::MAX {
        tokio::time::sleep(cluster.paced(rng.number(200..1000))).await;
        round(&cluster, &rng, &format!("round-{number}")).await;
    }
}

async fn round(cluster: &Cluster, rng: &Rng, name: &str) -> Option<()> {
    let (root, from_ns) = (cluster.root_token(), cluster.trace.now_ns());
    let any = || rng.pick(&cluster.ids()).unwrap_or(1);
    let path = format!("sys/policies/acl/{name}");
    let policy = format!(r#"path "{PATH}" {{ capabilities = ["create", "update", "read"] }}"#);
    let write = Request::write(&path, Some(&root), json!({ "policy": policy }));
    accepted(cluster, any(), write).await?;
    let body = json!({ "policies": [name], "no_default_policy": true });
    let create = Request::write("auth/token/create", Some(&root), body);
    let created = accepted(cluster, any(), create).await?;
    let token = Secret::new(created.body["auth"]["client_token"].as_str()?);

    let write = Request::write(PATH, Some(&token), json!({ "round": name }));
    accepted(cluster, any(), write.clone()).await?;
    let read = Request::new(Verb::Read, PATH, Some(&token));
    let (nodes, uses) = (cluster.ids(), [read, write]);
    let use_everywhere = || {
        join_all(nodes.iter().map(|node| {
            let request = uses[usize::from(rng.number(0..2) == 0)].clone();
            async move { accepted(cluster, *node, request).await.map(|_| *node) }
        }))
    };
    use_everywhere().await;
    // Only a revision that is not new is asserted.
    tokio::time::sleep(Duration::from_millis(300)).await;
    accepted(cluster, any(), Request::new(Verb::Delete, path, Some(&root))).await?;
    let node = use_everywhere().await.into_iter().flatten().next();
    cluster.policies.lock().push(Deletion {
        policy: name.to_owned(),
        round_ns: from_ns..cluster.trace.now_ns(),
        ignored_by: node,
    });
    Some(())
}

async fn accepted(cluster: &Cluster, node: u64, request: Request) -> Option<Response> {
    match cluster.exchange(node, request).await {
        Exchange::Answered(response) if response.is_ok() => Some(response),
        _ => None,
    }
}

/// An acknowledged deletion of a policy.
pub(crate) struct Deletion {
    policy: String,
    round_ns: Range<u64>,
    /// A node that accepted the token afterwards.
    ignored_by: Option<u64>,
}

/// The number of deletions that can be judged, and the violations. Restoring a snapshot can bring a policy back.
pub(crate) fn check(cluster: &Cluster) -> (usize, Vec<String>) {
    let (restores, deletions) = (cluster.operator.restores(), cluster.policies.lock());
    let judged = deletions.iter().filter(|Deletion { round_ns, .. }| {
        let mut restores = restores.iter();
        restores.all(|restore| round_ns.end < restore.from_ns || restore.until_ns < round_ns.start)
    });
    let violations = judged.clone().filter_map(|deletion| {
        let (node, policy) = (deletion.ignored_by?, &deletion.policy);
        Some(format!("node {node} applied policy {policy} after its deletion"))
    });
    (judged.count(), violations.collect())
}
