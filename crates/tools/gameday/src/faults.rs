//! Faults that the nodes inject through the API. For those that need a shell, see `hosts`.

use crate::cluster::Finding;
use crate::evidence::{nodes_text, verdict};
use crate::plan::Injection;
use anyhow::{Context, bail};
use holdfast_client::{CallError, Client, Request};
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const ROUTE: &str = "sys/gameday/faults";
/// How long the end of a fault is requested again.
const ENDING_TIME: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct FaultList {
    allowed_nodes: Vec<u64>,
    faults: Vec<ListedFault>,
    blocked_attempts: Option<u64>,
}

#[derive(Deserialize)]
struct ListedFault {
    nodes: Vec<u64>,
}

async fn list(client: &Client) -> Result<FaultList, CallError> {
    let body = client.call(Request::get(ROUTE)).await?.body.unwrap_or_default();
    FaultList::deserialize(&body["data"]).map_err(|_| CallError::Malformed("not a list of faults"))
}

/// The nodes that have a fault.
pub(crate) async fn affected(client: &Client) -> Result<Vec<u64>, CallError> {
    let faults = list(client).await?.faults.into_iter();
    Ok(faults.flat_map(|fault| fault.nodes).collect())
}

/// Whether a node has tried to reach the blocked address. Ask before the fault ends.
pub(crate) async fn judge_attempts(client: &Client) -> holdfast_check::Verdict {
    let (holds, summary) = match list(client).await.map(|listed| listed.blocked_attempts) {
        Ok(Some(0)) => (
            None,
            "no node tried to reach the address: check it, and use the service during the fault"
                .to_owned(),
        ),
        Ok(Some(count)) => (Some(true), format!("blocked attempts to reach the address: {count}")),
        Ok(None) => (None, "a node does not count blocked attempts: upgrade it".to_owned()),
        Err(why) => (None, format!("{ROUTE}: {why}")),
    };
    verdict("fault", holds, summary)
}

/// Whether these nodes can inject a fault now.
pub(crate) async fn finding(client: &Client, nodes: &[u64]) -> Finding {
    let listed = match list(client).await {
        Ok(listed) => listed,
        Err(why) => return Finding::new(false, format!("{ROUTE}, which needs `sudo`: {why}")),
    };
    let mut refusing = nodes.to_vec();
    refusing.retain(|node| !listed.allowed_nodes.contains(node));
    if !refusing.is_empty() {
        let how = "set `allow_faults = true` under [gameday] in the configuration, or use --shell";
        return Finding::new(
            false,
            format!("faults are not allowed on {}: {how}", nodes_text(&refusing)),
        );
    }
    if !listed.faults.is_empty() {
        return Finding::new(false, "an earlier fault has not ended: `gameday abort`");
    }
    Finding::new(true, format!("faults are allowed on {}", nodes_text(nodes)))
}

/// Begins a fault on all these nodes, or on none. They end it after `lasts`.
pub(crate) async fn begin(
    client: &Client,
    kind: Injection,
    address: Option<&String>,
    nodes: &[u64],
    lasts: Duration,
) -> anyhow::Result<()> {
    let mut body =
        json!({ "kind": kind, "nodes": nodes, "duration": format!("{}s", lasts.as_secs()) });
    if kind == Injection::Block {
        body["address"] = json!(address);
    }
    let begun = client.write(ROUTE, body).await;
    if begun.as_ref().is_err_and(|why| why.status().is_none_or(|status| status >= 500)) {
        end(client).await?;
    }
    begun.map(drop).context("the fault could not begin")
}

/// Ends all faults. An isolated node ends only its own, so this asks until the cluster lists none.
pub(crate) async fn end(client: &Client) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let ended = async {
            client.delete(ROUTE).await?;
            affected(client).await
        };
        let (why, is_final) = match ended.await {
            Ok(nodes) if nodes.is_empty() => return Ok(()),
            Ok(nodes) => (format!("it is still listed for {}", nodes_text(&nodes)), false),
            Err(why) => (why.to_string(), why.status() == Some(403)),
        };
        if is_final || begun.elapsed() > ENDING_TIME {
            bail!(
                "a fault may go on until its time is over; `gameday abort` tries again to end it: {why}"
            );
        }
        tokio::time::sleep(PAUSE).await;
    }
}
