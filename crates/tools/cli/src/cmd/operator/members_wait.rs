//! `holdfast operator members --wait` and `can-stop`, between the restarts of two nodes.
//!
//! An observation counts only if it is younger than the command: an older one may be from before the last restart.

use crate::cli::EXIT_FOUND;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::session::Session;
use holdfast_client::Request;
use holdfast_readiness::health::{ClusterHealth, SILENT_MS, StopVerdict};
use holdfast_readiness::read_members;
use holdfast_wire::HaMember;
use serde_json::json;
use std::time::{Duration, Instant};

/// Pause between two questions.
const PAUSE: Duration = Duration::from_millis(250);
/// The reason for waiting is shown after this time.
const SHOWN_AFTER: Duration = Duration::from_secs(2);
/// Maximum time that `operator members` waits for the nodes, which may need key holders first.
const WAIT_MAX: Duration = Duration::from_hours(1);
/// A "no" is final after this many milliseconds. Until then, a node that has just returned may not count yet.
const NO_AFTER_MS: u64 = SILENT_MS / 2;

fn millis_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Waits until every node is healthy, reaches the others, and has all that was written before.
pub(super) async fn until_all_serve(session: &Session) -> Result<(), Failure> {
    let start = Instant::now();
    let mut written = None;
    let mut shown = String::new();
    loop {
        let waited_ms = millis_since(start);
        let reason = match session.client.call(Request::get("sys/ha-status")).await {
            Ok(answer) => {
                let members = read_members(session, &answer.body.unwrap_or_default()).await?;
                written = written.or_else(|| members.iter().filter_map(|one| one.last_index).max());
                find_missing(&members, waited_ms, written)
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
            return Err(Failure::local(format!("still waiting after an hour: {reason}")));
        }
        if start.elapsed() > SHOWN_AFTER && reason != shown {
            print_stderr(&format!("Waiting: {reason}"));
            shown = reason;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn find_missing(members: &[HaMember], waited_ms: u64, written: Option<u64>) -> Option<String> {
    let health = ClusterHealth::of(members);
    for one in members {
        let id = one.node_id;
        if let Some(fault) = health.fault(one) {
            return Some(format!("node {id} {fault}; {}", fault.remedy(id)));
        } else if one.last_contact_ms > Some(waited_ms) {
            return Some(format!("node {id} is unreachable"));
        } else if one.last_index < written {
            return Some(format!("node {id} is catching up"));
        }
    }
    if let Some((one, other)) = health.broken_links().first() {
        return Some(format!("nodes {one} and {other} cannot reach each other"));
    }
    (!members.iter().any(|one| one.active_node)).then(|| "there is no leader".to_owned())
}

/// The IDs of these nodes and of all in these regions.
fn chosen(members: &[HaMember], nodes: &[u64], regions: &[String]) -> Result<Vec<u64>, Failure> {
    let unknown = |text| {
        Err(Failure::local(text).with_hint("`holdfast operator members` lists the members."))
    };
    if let Some(id) = nodes.iter().find(|id| members.iter().all(|one| one.node_id != **id)) {
        return unknown(format!("node {id} is not a member"));
    }
    if let Some(name) = regions.iter().find(|name| members.iter().all(|one| one.region != **name)) {
        return unknown(format!("no member is in the region {name:?}"));
    }
    let is_chosen = |one: &&HaMember| nodes.contains(&one.node_id) || regions.contains(&one.region);
    Ok(members.iter().filter(is_chosen).map(|one| one.node_id).collect())
}

/// Ends within twice [`SILENT_MS`], because older observations do not count as working.
pub(super) async fn can_stop(
    session: &Session,
    nodes: &[u64],
    regions: &[String],
) -> Result<(), Failure> {
    let (start, mut has_told) = (Instant::now(), false);
    let (ids, StopVerdict { can_stop, reason }) = loop {
        let waited_ms = millis_since(start);
        let members = read_members(session, &session.get("sys/ha-status").await?).await?;
        let (ids, health) = (chosen(&members, nodes, regions)?, ClusterHealth::of(&members));
        let verdict = health.without(&ids);
        if health.is_observed_within(waited_ms) && (verdict.can_stop || waited_ms > NO_AFTER_MS) {
            break (ids, verdict);
        }
        if waited_ms > 1_000 && !std::mem::replace(&mut has_told, true) {
            print_stderr("Waiting for a current report from each node.");
        }
        tokio::time::sleep(PAUSE).await;
    };
    let listed = ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let noun = if ids.len() == 1 { "Node" } else { "Nodes" };
    match &reason {
        _ if session.out.is_json() => {
            session.out.json(&json!({ "nodes": ids, "can_stop": can_stop, "reason": reason }))
        }
        None => session.out.line(&format!("{noun} {listed} can be stopped.")),
        Some(reason) => session.out.line(&format!("{noun} {listed} cannot be stopped: {reason}.")),
    }?;
    can_stop.then_some(()).ok_or_else(|| Failure::new(EXIT_FOUND, ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value as Json;

    #[test]
    fn restarted_node_counts_when_it_serves_again() {
        let node = |id: u64, change: Json| {
            let node = json!({
                "node_id": id, "active_node": id == 1, "quarantined": false, "sealed": false, "last_contact_ms": 40,
                "last_index": 9, "api_address": "", "voter": true, "region": "", "redundancy_zone": "", "clock_skew_ms": 0,
            });
            serde_json::from_value(holdfast_wire::response(&change, node)).unwrap()
        };
        let missing =
            |change: Json| find_missing(&[node(1, json!({})), node(2, change)], 900, Some(9));
        assert_eq!(missing(json!({})), None);
        for (change, expected) in [
            (json!({ "last_contact_ms": null }), "is unreachable"),
            (json!({ "last_contact_ms": 901 }), "is unreachable"),
            (json!({ "sealed": true }), "is sealed"),
            (json!({ "disk_stalled": true }), "stalled"),
            (json!({ "last_index": 8 }), "catching up"),
            (json!({ "quarantined": true }), "members replace 2"),
        ] {
            let reason = missing(change).unwrap();
            assert!(reason.contains(expected), "{reason}");
        }
        let reason = find_missing(&[node(2, json!({}))], 900, Some(9));
        assert_eq!(reason.as_deref(), Some("there is no leader"));
    }
}
