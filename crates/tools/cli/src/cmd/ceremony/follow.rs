//! Shows who takes part in a ceremony.

use super::consent::{LAG_INTERVAL, LAG_RETRIES};
use super::describe::outcome_line;
use super::holders::Holders;
use super::join::{STATE, offer_recovery};
use crate::failure::Failure;
use crate::output::{plain_text, print_stderr};
use crate::response::{elements, list, typed};
use crate::session::Session;
use holdfast_client::Request;
use holdfast_wire::CeremonyOverview;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of consecutive failed requests while the CLI follows a ceremony.
const FAILURES_MAX: u32 = 30;
/// How often a node is asked before its report that others are sealed counts: it learns later that they no longer are.
const SEALED_ROUNDS: u32 = 10;

/// Lists the holders who have taken part.
pub(super) fn show_participants(
    session: &Session,
    pending: &Json,
    names: &Holders,
) -> Result<(), Failure> {
    let required = plain_text(&pending["required"]);
    let participants = elements(&pending["participants"]);
    let (count, done) = match pending["approvals"].as_u64() {
        Some(count) => (count, "approved"),
        None => (participants.len() as u64, "taken part"),
    };
    let absent = names.to_call(participants);
    let text = format!("{count} of {required} holders have {done}.{absent}");
    session.out.line(&text)?;
    if participants.is_empty() {
        return Ok(());
    }
    let row = |one: &Json| {
        let or_empty = |name: &str| match &one[name] {
            Json::Null => String::new(),
            value => plain_text(value),
        };
        let name = names.of(&one["share"]).unwrap_or_default();
        let (share, node, time) = (or_empty("share"), or_empty("node_id"), or_empty("time"));
        vec![share, node, time, name.to_owned()]
    };
    let rows: Vec<Vec<String>> = participants.iter().map(row).collect();
    let headings = ["Share", "Through node", "Time", "Holder"];
    session.out.table(&headings, &rows)
}

/// Shows what the other holders do, until the ceremony has ended.
pub(super) async fn follow(
    session: &Session,
    joined: &Json,
    names: &Holders,
) -> Result<(), Failure> {
    let ceremony = &joined["ceremony"];
    let shares = |pending: &Json| -> BTreeSet<Option<u64>> {
        let all = pending["participants"].as_array().into_iter().flatten();
        all.map(|one| one["share"].as_u64()).collect()
    };
    let mut seen = shares(joined);
    let mut is_first = true;
    let (mut failures, mut sealed_rounds, mut lags) = (0, 0, 0);
    loop {
        let mut state = match session.client.call(Request::get(STATE)).await {
            Ok(response) => response.body.unwrap_or_default(),
            Err(error) if failures == FAILURES_MAX => return Err(error.into()),
            Err(_) => {
                failures += 1;
                tokio::time::sleep(INTERVAL).await;
                continue;
            }
        };
        failures = 0;

        let is_same = |one: &Json| one["kind"] == ceremony["kind"] && one["id"] == ceremony["id"];
        let ended = elements(&state["outcomes"]).iter().find(|one| is_same(one)).map(outcome_line);
        as_joined(&mut state, joined);
        let state: CeremonyOverview = typed(STATE, &state)?;
        let Some(pending) = state.pending.iter().find(|one| is_same(&one["ceremony"])) else {
            // A node can lag, and a recovery has no plan while it elects the leader.
            let is_led = state.has_leader;
            match outcome(&state, ceremony, ended) {
                Err(_) if lags < LAG_RETRIES => lags += 1,
                text => return session.out.done(&text?),
            }
            tokio::time::sleep(if is_led { LAG_INTERVAL } else { 3 * INTERVAL }).await;
            continue;
        };
        lags = 0;
        let now = shares(pending);
        if ceremony["kind"] == "unseal" && !state.sealed && now.is_empty() {
            sealed_rounds += 1;
            if sealed_rounds == SEALED_ROUNDS {
                let nodes = list(&pending["sealed_nodes"]);
                return session.out.line(&format!(
                    "Nodes that still need shares: {nodes}. Key holders run `holdfast ceremony` again."
                ));
            }
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        for share in now.difference(&seen).flatten() {
            session.out.done(&submitted_line(*share, now.len(), pending, names))?;
        }
        seen = now;
        if std::mem::take(&mut is_first) && !session.out.is_json() {
            print_stderr(
                "Waiting for the other key holders. You can exit with Ctrl-C; your share still counts.",
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The line about a share that another holder has submitted. `count` includes it.
fn submitted_line(share: u64, count: usize, pending: &Json, names: &Holders) -> String {
    let name = names.of(&json!(share)).map_or_else(String::new, |name| format!(" ({name})"));
    let required = plain_text(&pending["required"]);
    let absent = names.to_call(elements(&pending["participants"]));
    format!("Share {share}{name} was submitted: {count} of {required}.{absent}")
}

/// While two share sets are valid, shows the progress of the one that the holder saw.
fn as_joined(state: &mut Json, joined: &Json) {
    if joined["ceremony"]["kind"] == "recover" {
        let plan = state["recovery"].clone();
        offer_recovery(state, &plan, None);
    }
    for one in state["pending"].as_array_mut().into_iter().flatten() {
        if let (Some(all), Some(set)) = (one["all_participants"].as_array(), joined.get("set_id")) {
            one["participants"] =
                all.iter().filter(|given| given["set_id"] == *set).cloned().collect();
            one["required"] = joined["required"].clone();
        }
    }
}

fn outcome(
    state: &CeremonyOverview,
    ceremony: &Json,
    ended: Option<String>,
) -> Result<String, Failure> {
    let text = match (ceremony["kind"].as_str(), state.unavailable_nodes.as_deref()) {
        (Some("unseal"), Some([])) => "All nodes are unsealed.",
        (Some("unseal"), None) => "No node reports that it is sealed.",
        (Some("unseal"), Some(nodes)) => {
            return Ok(format!(
                "The available nodes are unsealed. Not available: {}; see `holdfast operator members`.",
                list(&json!(nodes))
            ));
        }
        (Some("recover"), _) if state.has_leader => "The cluster has a leader again.",
        (kind, _) if state.sealed && kind != Some("recover") => {
            let text = "the node was sealed, so the outcome of the ceremony is unknown; run `holdfast ceremony` again";
            return Err(Failure::local(text));
        }
        _ if !state.completed.contains(&ceremony["id"]) => {
            let why = ended.as_deref().unwrap_or("it was canceled or restarted, or has expired");
            return Err(Failure::local(format!("the ceremony did not complete: {why}")));
        }
        _ if ceremony["verify"] == true => "The new shares wait for verification by their holders.",
        _ => {
            "Complete. Save the signed transcript with `holdfast ceremony transcript`, and check it with `holdfast ceremony verify`."
        }
    };
    Ok(text.to_owned())
}
