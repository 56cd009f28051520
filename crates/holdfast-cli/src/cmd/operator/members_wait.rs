//! `holdfast operator members --wait`: between the upgrades of two nodes, so that never two are away at once.

use crate::failure::Failure;
use crate::output::print_stderr;
use crate::response::elements;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::Value as Json;
use std::time::{Duration, Instant};

/// Pause between two questions.
const PAUSE: Duration = Duration::from_millis(250);
/// The reason for waiting is shown after this time.
const SHOWN_AFTER: Duration = Duration::from_secs(2);
/// Maximum time that `operator members` waits for the nodes, which may need key holders first.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// Waits until every node answers, is unsealed and has all that was written before.
pub(super) async fn until_all_serve(session: &Session) -> Result<(), Failure> {
    let start = Instant::now();
    let mut written = None;
    let mut shown = String::new();
    loop {
        let asked = session.client.call(Request::get("sys/ha-status")).await;
        let reason = match asked {
            Ok(answer) => {
                let body = answer.body.unwrap_or_default();
                let nodes = elements(&body["nodes"]);
                let written = *written.get_or_insert_with(|| last_index(nodes));
                find_missing(nodes, start.elapsed(), written)
            }
            // Only this node is sealed or has no leader, or it is the one that restarts.
            Err(error) if matches!(error.status(), None | Some(503)) => {
                Some(session.failure(error).first_line())
            }
            Err(error) => return Err(error.into()),
        };
        let Some(reason) = reason else {
            return Ok(());
        };
        if start.elapsed() > WAIT_MAX {
            return Err(Failure::local(format!(
                "still waiting after an hour: {reason}"
            )));
        }
        if start.elapsed() > SHOWN_AFTER && reason != shown {
            print_stderr(&format!("Waiting: {reason}"));
            shown = reason;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn last_index(nodes: &[Json]) -> u64 {
    let indexes = nodes.iter().filter_map(|node| node["last_index"].as_u64());
    indexes.max().unwrap_or(0)
}

/// What the cluster lacks. An answer counts only if it is younger than this command: an older one may be from before the
/// restart.
fn find_missing(nodes: &[Json], waited: Duration, written: u64) -> Option<String> {
    let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
    let of_node = |node: &Json| {
        let id = &node["node_id"];
        let answered = node["last_contact_ms"]
            .as_u64()
            .is_some_and(|ms| ms < waited_ms);
        if node["quarantined"] == true {
            return Some(format!(
                "node {id} is quarantined; replace it with `holdfast operator members replace {id}`"
            ));
        }
        if !answered {
            return Some(format!("node {id} is unreachable"));
        }
        if node["sealed"] != false {
            return Some(format!(
                "node {id} is sealed; key holders unseal it with `holdfast operator unseal`"
            ));
        }
        let is_behind = node["last_index"]
            .as_u64()
            .is_none_or(|index| index < written);
        is_behind.then(|| format!("node {id} is catching up"))
    };
    if let Some(missing) = nodes.iter().find_map(of_node) {
        return Some(missing);
    }
    let has_leader = nodes.iter().any(|node| node["active_node"] == true);
    (!has_leader).then(|| "there is no leader".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn restarted_node_counts_when_it_serves_again() {
        let node = |id: u64, change: Json| {
            let mut node = json!({
                "node_id": id, "active_node": id == 1, "quarantined": false, "sealed": false, "last_contact_ms": 40,
                "last_index": 9,
            });
            for (name, value) in change.as_object().unwrap() {
                node[name] = value.clone();
            }
            node
        };
        let missing = |change: Json| {
            let nodes = [node(1, json!({})), node(2, change)];
            find_missing(&nodes, Duration::from_millis(900), 9)
        };
        assert_eq!(missing(json!({})), None);
        for (change, expected) in [
            (json!({ "last_contact_ms": null }), "is unreachable"),
            (json!({ "last_contact_ms": 900 }), "is unreachable"),
            (json!({ "sealed": true }), "is sealed"),
            (json!({ "last_index": 8 }), "catching up"),
            (json!({ "quarantined": true }), "members replace 2"),
        ] {
            let reason = missing(change).unwrap();
            assert!(reason.contains(expected), "{reason}");
        }
        let nodes = [node(2, json!({}))];
        let reason = find_missing(&nodes, Duration::from_secs(1), 9);
        assert_eq!(reason.as_deref(), Some("there is no leader"));
    }
}
