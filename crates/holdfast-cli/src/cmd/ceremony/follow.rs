//! Shows who takes part in a ceremony.

use super::holders::Holders;
use super::join::STATE;
use crate::failure::Failure;
use crate::output::{plain_text, print_stderr};
use crate::response::list;
use crate::session::Session;
use holdfast_client::Request;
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
    let Some(participants) = pending["participants"].as_array() else {
        let approvals = plain_text(&pending["approvals"]);
        let text = format!("{approvals} of {required} holders have approved.");
        return session.out.line(&text);
    };
    let count = participants.len();
    session
        .out
        .line(&format!("{count} of {required} holders have taken part."))?;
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
    let (mut failures, mut sealed_rounds) = (0, 0);
    loop {
        let state = match session.client.call(Request::get(STATE)).await {
            Ok(response) => response.body.unwrap_or_default(),
            Err(error) if failures == FAILURES_MAX => return Err(error.into()),
            Err(_) => {
                failures += 1;
                tokio::time::sleep(INTERVAL).await;
                continue;
            }
        };
        failures = 0;
        let mut pending = state["pending"].as_array().into_iter().flatten();
        let Some(pending) = pending.find(|one| one["ceremony"] == *ceremony) else {
            return ended(session, &state, ceremony);
        };
        if ceremony["kind"] == "unseal" && state["sealed"] == json!(false) {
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
        let now = shares(pending);
        for share in now.difference(&seen).flatten() {
            let name = names.of(&json!(share));
            let name = name.map_or_else(String::new, |name| format!(" ({name})"));
            session.out.line(&format!(
                "Share {share}{name} was submitted: {} of {}.",
                now.len(),
                plain_text(&pending["required"])
            ))?;
        }
        seen = now;
        if std::mem::take(&mut is_first) {
            print_stderr(
                "Waiting for the other key holders. You can exit with Ctrl-C; your share still counts.",
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn ended(session: &Session, state: &Json, ceremony: &Json) -> Result<(), Failure> {
    if ceremony["kind"] == "unseal" {
        return session.out.line("All nodes are unsealed.");
    }
    let completed = state["completed"].as_array();
    if completed.is_some_and(|completed| completed.contains(&ceremony["id"])) {
        return session.out.line(
            "Complete. Save the signed transcript with `holdfast ceremony transcript`, and check it with `holdfast ceremony verify`.",
        );
    }
    Err(Failure::local(
        "the ceremony did not complete: it was canceled or restarted, or has expired",
    ))
}
