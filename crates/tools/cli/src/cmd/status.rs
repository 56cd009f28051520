//! `holdfast status`: seal status and leader, as one node sees them.

use crate::cli::{EXIT_LOCAL, EXIT_REFUSED};
use crate::failure::Failure;
use crate::session::Session;
use crate::vault;
use holdfast_client::Request;
use serde_json::{Map, Value as Json};
use std::process::ExitCode;

/// Printed fields of `sys/seal-status`, with their labels.
const SEAL: [(&str, &str); 14] = [
    ("type", "Seal type"),
    ("initialized", "Initialized"),
    ("sealed", "Sealed"),
    ("removed_from_cluster", "Removed from cluster"),
    ("waits_for", "Waits for"),
    ("trouble", "Trouble"),
    ("clock_warning", "Clocks"),
    ("n", "Shares"),
    ("t", "Threshold"),
    ("progress", "Shares submitted"),
    ("version", "Version"),
    ("storage_type", "Storage"),
    ("cluster_name", "Cluster name"),
    ("cluster_id", "Cluster ID"),
];
/// Printed fields of `sys/leader`, with their labels.
const LEADER: [(&str, &str); 4] = [
    ("leader_address", "Leader"),
    ("is_self", "Is leader"),
    ("raft_committed_index", "Committed index"),
    ("raft_applied_index", "Applied index"),
];

pub(crate) async fn run(session: &Session) -> Result<ExitCode, Failure> {
    let seal = session.get("sys/seal-status").await.map_err(vault::exits_with(EXIT_LOCAL))?;
    let sealed = seal.get("sealed").and_then(Json::as_bool).unwrap_or(true);
    if session.is_vault() {
        vault::seal::status(session, &seal).await?;
    } else if session.out.is_json() {
        session.out.json(&seal)?;
    } else {
        let mut fields = Map::new();
        add_labelled(&mut fields, &seal, &SEAL);
        // Without an answer about the leader, the seal status is still printed.
        if let Ok(leader) = session.client.call(Request::get("sys/leader")).await {
            add_labelled(&mut fields, &leader.body.unwrap_or_default(), &LEADER);
        }
        if seal["outbound_paused"] == true {
            let text = "paused after a restore; to resume: holdfast operator resume";
            fields.insert("Outgoing work".to_owned(), text.into());
        }
        session.out.pairs(&fields)?;
    }
    let serves = !sealed && seal["setup_pending"] != true;
    Ok(if serves { ExitCode::SUCCESS } else { ExitCode::from(EXIT_REFUSED) })
}

/// Adds the fields of `from` that are set, under their labels.
pub(crate) fn add_labelled(to: &mut Map<String, Json>, from: &Json, labels: &[(&str, &str)]) {
    for (name, label) in labels {
        match from.get(name) {
            None | Some(Json::Null) => {}
            Some(Json::String(text)) if text.is_empty() => {}
            Some(value) => {
                to.insert((*label).to_owned(), value.clone());
            }
        }
    }
}
