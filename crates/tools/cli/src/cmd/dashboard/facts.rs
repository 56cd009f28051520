//! Asks all nodes for their state.

use super::samples::Samples;
use crate::failure::Failure;
use crate::output::one_line;
use crate::response::{elements, typed};
use crate::session::Session;
use futures::future::join_all;
use holdfast_client::{CallError, Client, Request};
use holdfast_readiness::health::{ClusterHealth, NodeFault, answers};
use holdfast_wire::{HaMember, HaStatus};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Longest wait for an answer. A node that needs longer is shown as unreachable.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// The cluster at one time.
pub(super) struct Facts {
    pub(super) at: Instant,
    pub(super) cluster: String,
    pub(super) nodes: Vec<Node>,
    /// What could not be read, and what to do about it.
    pub(super) missing: BTreeSet<String>,
}

/// One node.
#[derive(Clone, Default)]
pub(super) struct Node {
    /// Its id, or its address if the members cannot be listed.
    pub(super) name: String,
    pub(super) region: String,
    pub(super) address: String,
    pub(super) version: String,
    pub(super) voter: bool,
    pub(super) leads: bool,
    pub(super) fault: Option<NodeFault>,
    /// The running nodes with a higher ID that it cannot reach.
    pub(super) cut_off_from: Vec<u64>,
    /// It answered, or the others hear of it.
    pub(super) reachable: bool,
    pub(super) last_index: Option<u64>,
    /// A problem that it reports.
    pub(super) trouble: String,
    pub(super) samples: Option<Samples>,
}

/// Text of a server, with control characters escaped.
fn text(value: &Json) -> String {
    one_line(value.as_str().unwrap_or_default())
}

impl Facts {
    /// Fails only if no node answers.
    pub(super) async fn collect(session: &Session) -> Result<Self, Failure> {
        let request = Request::get("sys/seal-status");
        let seal = session.client.call(request).await?.body.unwrap_or_default();
        let mut missing = BTreeSet::new();
        let members = ask(&session.client, Request::get("sys/ha-status")).await;
        let nodes = match members.and_then(|found| nodes_of(&found)) {
            Ok(nodes) => nodes,
            Err(why) => {
                missing.insert(missing_part("the nodes", "sys/ha-status", &why));
                let mut addresses: Vec<String> =
                    session.node_clients()?.into_iter().map(|(address, _)| address).collect();
                // Anyone may ask who leads. Otherwise the cluster would seem to have no leader.
                let leader = ask(&session.client, Request::get("sys/leader")).await;
                let leader =
                    leader.map(|leader| text(&leader["leader_address"])).unwrap_or_default();
                if !leader.is_empty() && !addresses.contains(&leader) {
                    addresses.push(leader);
                }
                let node = |address: String| Node {
                    name: address.clone(),
                    address,
                    voter: true,
                    ..Node::default()
                };
                addresses.into_iter().map(node).collect()
            }
        };
        let asked = nodes.into_iter().map(|node| complete(session, node));
        let mut complete = Vec::new();
        for (node, why) in join_all(asked).await {
            complete.push(node);
            missing.extend(why);
        }
        Ok(Self {
            at: Instant::now(),
            cluster: text(&seal["cluster_name"]),
            nodes: complete,
            missing,
        })
    }
}

fn missing_part(what: &str, path: &str, why: &str) -> String {
    if why == DENIED {
        return format!(
            "{what}: the token needs a policy with path \"{path}\" {{ capabilities = [\"read\"] }}"
        );
    }
    format!("{what}: {why}")
}

const DENIED: &str = "permission denied";

fn nodes_of(body: &Json) -> Result<Vec<Node>, String> {
    let status: HaStatus = typed("sys/ha-status", body).map_err(|why| why.text)?;
    let health = ClusterHealth::of(&status.nodes);
    let links = health.broken_links();
    let node = |(member, shown): (&HaMember, &Json)| {
        // The part before the plus sign is the version of the API.
        let version = text(&shown["version"]);
        let version = version.rsplit_once("+holdfast.");
        let own = links.iter().filter(|(one, _)| *one == member.node_id);
        Node {
            name: member.node_id.to_string(),
            region: one_line(&member.region),
            address: one_line(&member.api_address),
            version: version.map_or_else(String::new, |(_, own)| own.to_owned()),
            voter: member.voter,
            leads: member.active_node,
            fault: health.fault(member),
            cut_off_from: own.map(|(_, other)| *other).collect(),
            reachable: answers(member),
            last_index: member.last_index,
            ..Node::default()
        }
    };
    Ok(status.nodes.iter().zip(elements(&body["nodes"])).map(node).collect())
}

/// Adds what the node itself says. Also returns what it did not tell.
async fn complete(session: &Session, mut node: Node) -> (Node, Option<String>) {
    let Ok(client) = session.client_of(&node.address) else {
        return (node, None);
    };
    let health = ask(&client, Request::get("sys/health").any_status()).await;
    let Ok(health) = health else {
        // This machine may not reach a node that the others do reach.
        let why = node.reachable.then(|| format!("node {}: no answer to this machine", node.name));
        return (node, why);
    };
    node.reachable = true;
    let is_sealed = health["sealed"] == true;
    // The node knows that sooner than its peers.
    if matches!(node.fault, None | Some(NodeFault::Sealed)) {
        node.fault = is_sealed.then_some(NodeFault::Sealed);
    }
    node.leads = health["standby"] == false && !is_sealed;
    node.trouble = text(&health["trouble"]);
    if is_sealed {
        return (node, None);
    }
    let request = Request::get("sys/metrics");
    let metrics = tokio::time::timeout(ANSWER_TIME, client.call(request)).await;
    let why = match metrics {
        Ok(Ok(answer)) => {
            node.samples = answer.text.map(|text| Samples::parse(&text));
            return (node, None);
        }
        Ok(Err(error)) => reason(&error),
        Err(_) => "no answer in time".to_owned(),
    };
    let why = missing_part("requests and latencies", "sys/metrics", &why);
    (node, Some(why))
}

async fn ask(client: &Client, request: Request) -> Result<Json, String> {
    let answer = tokio::time::timeout(ANSWER_TIME, client.call(request))
        .await
        .map_err(|_| "no answer in time".to_owned())?
        .map_err(|error| reason(&error))?;
    Ok(answer.body.unwrap_or_default())
}

fn reason(error: &CallError) -> String {
    if error.status() == Some(403) {
        return DENIED.to_owned();
    }
    error.to_string().lines().next().unwrap_or_default().to_owned()
}
