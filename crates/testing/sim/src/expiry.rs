//! Checks that no node accepts a token once another has refused it as expired. Tokens expire by the cluster's clock,
//! without a write to their rows, so a holder of a read lease must also notice the entries that only advance that clock.

use crate::cluster::Cluster;
use futures::future::join_all;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, Secret, Verb};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const TTL_S: u64 = 2;
/// Maximum number of requests that wait for one token to expire.
const POLLS_MAX: u64 = 40;

/// Creates tokens, and uses each until it has expired. A round ends at the first request that fails.
pub(crate) async fn run(cluster: Cluster) {
    let rng = Rng::new(cluster.setup.seed, "expiry");
    loop {
        sleep(cluster.paced(rng.number(100..500))).await;
        round(&cluster).await;
    }
}

async fn round(cluster: &Cluster) -> Option<()> {
    // The leader applies entries first.
    let leader = cluster.leader()?;
    let expires = Instant::now() + Duration::from_secs(TTL_S);
    let body = json!({ "policies": ["default"], "ttl": format!("{TTL_S}s") });
    let create = Request::write("auth/token/create", Some(&cluster.root_token()), body);
    let Exchange::Answered(created) = cluster.exchange(leader, create).await else {
        return None;
    };
    let token = Secret::new(created.body["auth"]["client_token"].as_str()?);
    sleep_until(expires).await;
    let mut polls = 0..POLLS_MAX;
    while is_accepted(cluster, leader, &token).await? {
        polls.next()?;
        sleep(cluster.paced(4)).await;
    }
    let nodes = cluster.ids();
    let uses = nodes.iter().map(|node| is_accepted(cluster, *node, &token));
    let accepted = join_all(uses).await;
    cluster.expiries.fetch_add(1, Ordering::Relaxed);
    let node = nodes[accepted.iter().position(|one| *one == Some(true))?];
    let what = format!("node {node} accepted a token that node {leader} had refused as expired");
    cluster.report("expiry", what);
    Some(())
}

/// `None` if the node does not decide.
async fn is_accepted(cluster: &Cluster, node: u64, token: &Secret) -> Option<bool> {
    let request = Request::new(Verb::Read, "auth/token/lookup-self", Some(token));
    match cluster.exchange(node, request).await {
        Exchange::Answered(response) if response.is_ok() => Some(true),
        Exchange::Answered(response) if response.status == 403 => Some(false),
        _ => None,
    }
}
