//! `sys/unseal`.

use crate::seal::shown_seal;
use holdfast_barrier::{Barrier, NodeProgress, NodeSeal, SealStatus, UnsealError};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::Core;
use holdfast_membership::status::member;
use holdfast_types::{NodeId, limits::NODES_MAX};
use serde_json::{Value as Json, json};
use std::net::IpAddr;

pub(crate) async fn unseal(
    core: &Core,
    fields: &Fields,
    from: Option<IpAddr>,
) -> Result<Reply, Refusal> {
    if core.barrier.replica().is_removed() {
        // Its shares would never count.
        let why = core
            .barrier
            .replica()
            .status()
            .trouble()
            .unwrap_or_else(|| "this node was removed from the cluster".to_owned());
        return Err(Refusal::Invalid(why));
    }
    let share = fields.text("key");
    let status = if fields.boolean("reset") == Some(true) {
        let share = share.filter(|share| !share.is_empty());
        core.barrier.reset_attempt(from, share).await
    } else {
        let share =
            share.ok_or_else(|| Refusal::field("key", "is required, unless reset is true"))?;
        let nodes = fields.integers("nodes").unwrap_or_default();
        let ids = nodes
            .iter()
            .map(|id| u64::try_from(*id).ok().map(NodeId))
            .collect::<Option<_>>()
            .filter(|_| nodes.len() <= NODES_MAX)
            .ok_or_else(|| {
                Refusal::field("nodes", &format!("must be at most {NODES_MAX} node IDs"))
            })?;
        core.barrier.submit_share_for(share, from, ids).await
    };
    let status = status.map_err(|why| refused_share(core, why))?;
    let mut shown = shown_seal(core, &status)?;
    if status.repeated {
        let text = "this share had been given already, and counts once: another holder must give the next one";
        shown["warnings"] = json!([text]);
    }
    if status.undelivered {
        let text = "the share has reached no sealed node: this one is unsealed, and another does not answer; give it again when that node is back";
        (shown["undelivered"], shown["warnings"]) = (true.into(), json!([text]));
    }
    if fields.boolean("reset") == Some(true)
        && status.progress > 0
        && crate::recipients::initialized(core)?.is_named()
    {
        shown["warnings"] =
            json!(["the approvals of named key holders stay: each withdraws only their own"]);
    }
    shown["nodes"] = shown_nodes(&core.barrier, status);
    Ok(Reply::bare(shown))
}

pub(crate) fn refused_share(core: &Core, why: UnsealError) -> Refusal {
    match why {
        UnsealError::Storage(why) => core.fault(&why),
        why => Refusal::Invalid(why.to_string()),
    }
}

/// The progress of every node, this one included.
fn shown_nodes(barrier: &Barrier, status: SealStatus) -> Json {
    let replica = barrier.replica().status();
    let own = NodeSeal {
        node: replica.node,
        state: Ok(NodeProgress {
            sealed: status.sealed,
            progress: status.progress,
            threshold: status.threshold,
            has_received: false,
        }),
    };
    let mut nodes = status.nodes;
    nodes.push(own);
    nodes.sort_by_key(|seal| seal.node);
    let shown = nodes.iter().map(|seal| {
        let member = member(&replica, seal.node);
        let mut shown = json!({
            "node_id": seal.node.0,
            "api_address": member.map_or("", |member| member.api_addr.as_str()),
        });
        match &seal.state {
            Ok(state) => {
                shown["sealed"] = Json::from(state.sealed);
                shown["progress"] = Json::from(state.progress);
                shown["t"] = Json::from(state.threshold);
            }
            Err(why) => shown["error"] = Json::from(why.as_str()),
        }
        shown
    });
    shown.collect()
}
