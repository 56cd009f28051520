//! `sys/audit-search`: searches the audit files of all nodes, because each node records only its
//! own requests.
//!
//! The node that got the request has checked the caller's rights. It asks the others through the
//! barrier, which lets only unsealed nodes ask.

use futures::future::join_all;
use holdfast_access::Acl;
use holdfast_audit::Devices;
use holdfast_audit::{Event, FOUND_MAX, Found, Hasher, Query, Settings, newest};
use holdfast_barrier::{Barrier, Txn};
use holdfast_contract::{
    Field, FieldKind, Fields, Guard, Method, NodeAction, Operation, Refusal, Reply, Route,
    namespaces,
};
use holdfast_core::Core;
use holdfast_core::kv_path::kv_api_path;
use holdfast_membership::status::member;
use holdfast_types::rfc3339;
use holdfast_types::{CanonPath, Date, NodeId, parse_duration};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Longest wait for the answer of another node.
const ANSWER_TIME: Duration = Duration::from_secs(8);
/// Largest difference between two clocks in milliseconds with which an audit search by time counts as complete.
const SKEW_MS_MAX: u64 = 5_000;
const FOUND_DEFAULT: usize = 100;
/// How hashes begin in records.
const HASHED: &str = "hmac-sha256:";

const fn text(name: &'static str, about: &'static str) -> Field {
    Field::new(name, FieldKind::Text, about).public()
}

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "audit-search",
    "Searches the audit logs of all nodes, newest first. An incomplete result says what is missing.",
    &[
        text(
            "since",
            "Start of the time range: RFC 3339, or a duration before now such as `2h`.",
        ),
        text("until", "End of the time range, in the same formats as `since`."),
        text(
            "path",
            "Path prefix, including the namespace. The path of a secret of KV version 2 gets its `data/`, unless it begins with a slash.",
        ),
        text(
            "operation",
            "`read`, `list`, `scan`, `update` (includes `create`), `patch` or `delete`.",
        ),
        Field::new(
            "accessor",
            FieldKind::Text,
            "Token accessor, or its HMAC from an audit record.",
        ),
        text("entity_id", "Entity ID."),
        text("request_id", "Request ID."),
        Field::new(
            "errors",
            FieldKind::Boolean,
            "Return only requests that were denied or failed.",
        )
        .public(),
        Field::new(
            "limit",
            FieldKind::Integer,
            "Maximum number of requests to return, 1 to 1000; 100 by default.",
        )
        .public(),
    ],
    &[Method::node(Operation::Read, NodeAction::SearchAudit)],
)
.guard(Guard::Sudo)];

/// A time in RFC 3339, or a duration before now, in milliseconds since the Unix epoch.
fn time(fields: &Fields, name: &str, now_ms: u64) -> Result<Option<u64>, Refusal> {
    let Some(text) = fields.text(name).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let ms = match OffsetDateTime::parse(text, &Rfc3339) {
        Ok(time) => u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok(),
        Err(_) => parse_duration(text).ok().map(|ago| {
            let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
            now_ms.saturating_sub(ago_ms)
        }),
    };
    let what = "must be a time like 2026-05-04T10:00:00Z, or a duration like 2h";
    ms.map(Some).ok_or_else(|| Refusal::field(name, what))
}

fn query(fields: &Fields, now_ms: u64) -> Result<Query, Refusal> {
    let text = |name: &str| fields.text(name).unwrap_or_default().trim().to_owned();
    let limit = match fields.integer("limit") {
        None => FOUND_DEFAULT,
        Some(limit) => usize::try_from(limit)
            .ok()
            .filter(|limit| (1..=FOUND_MAX).contains(limit))
            .ok_or_else(|| Refusal::field("limit", &format!("must be 1 to {FOUND_MAX}")))?,
    };
    let operation = match &*text("operation") {
        // Older records call every write `update`, so all three names find all writes.
        "create" | "write" => "update".to_owned(),
        known @ ("" | "read" | "list" | "scan" | "update" | "patch" | "delete") => known.to_owned(),
        _ => return Err(Refusal::field("operation", "is not an operation")),
    };
    Ok(Query {
        since_ms: time(fields, "since", now_ms)?.unwrap_or(0),
        until_ms: time(fields, "until", now_ms)?.unwrap_or(u64::MAX),
        path: text("path").trim_start_matches('/').to_owned(),
        operation,
        accessor: text("accessor"),
        retired_accessors: Vec::new(),
        entity_id: text("entity_id"),
        request_id: text("request_id"),
        errors: fields.boolean("errors").unwrap_or_default(),
        limit,
    })
}

/// Searches the files of all nodes at once.
pub(crate) async fn search_audit(
    core: &Core,
    devices: &Devices,
    fields: &Fields,
) -> Result<Reply, Refusal> {
    let mut query = query(fields, core.barrier.environment().wall_ms())?;
    let mut warnings = Vec::new();
    if let Some(meant) = api_path(&mut core.begin_local()?, &query)? {
        if fields.text("path").is_some_and(|given| given.trim().starts_with('/')) {
            warnings.push(format!("the requests for this secret have the path {meant}"));
        } else {
            warnings.push(format!(
                "searched for the API path {meant}; begin the path with / to search for it as it is"
            ));
            query.path = meant;
        }
    }
    let status = core.barrier.replica().status();
    let own = status.node;
    let question = serde_json::to_vec(&query).map_err(|_| Refusal::Internal("audit query"))?;
    let ask = |node: NodeId| {
        let (query, question) = (query.clone(), &question);
        async move {
            let found = if node == own {
                search_own(&core.barrier, devices, query).await
            } else {
                ask_for_audit(&core.barrier, node, question).await
            };
            (node, found)
        }
    };
    let mut nodes: Vec<NodeId> = status.members.iter().map(|member| member.id).collect();
    if member(&status, own).is_none() {
        nodes.push(own);
    }
    let removed = removed_nodes(core, &nodes, query.since_ms)?;
    let mut answers = join_all(nodes.into_iter().map(ask)).await;
    answers.extend(removed.into_iter().map(|node| {
        let why = "it was removed from the cluster, so its files were not searched";
        (node, Err(why.to_owned()))
    }));
    if query.since_ms > 0 || query.until_ms < u64::MAX {
        answers.extend(status.members.iter().filter_map(|member| {
            let skew_s = member.clock_skew_ms.filter(|ms| ms.unsigned_abs() > SKEW_MS_MAX)? / 1000;
            let why = format!("its clock differs from that of node {own} by {skew_s} s, and so do the times of its records");
            Some((member.id, Err(why)))
        }));
    }
    let mut data = merged(answers, query.limit);
    core.begin_local()?.unverified(|txn| add_entity_names(txn, &mut data["records"]))?;
    if query.since_ms > query.until_ms {
        warnings.push("`since` is later than `until`, so nothing matches".to_owned());
    }
    Ok(Reply { warnings, ..Reply::json(data) })
}

fn api_path(txn: &mut Txn, query: &Query) -> Result<Option<String>, Refusal> {
    let (Ok(path), Some(root)) = (CanonPath::parse(&query.path), namespaces::at(txn, "")?) else {
        return Ok(None);
    };
    let route = if ["list", "scan"].contains(&&*query.operation) { "metadata" } else { "data" };
    kv_api_path(txn, (&root, &Acl::root()), &path, route)
}

/// Adds what people now call the entity of each record, or null. It belongs to a namespace on the request's path.
fn add_entity_names(txn: &mut Txn, records: &mut Json) -> Result<(), Refusal> {
    let mut names: BTreeMap<String, String> = BTreeMap::new();
    for record in records.as_array_mut().into_iter().flatten() {
        let [id, path] =
            ["entity_id", "path"].map(|name| record[name].as_str().unwrap_or_default());
        for end in std::iter::once(0).chain(path.match_indices('/').map(|(at, _)| at)) {
            if id.is_empty() || names.contains_key(id) {
                break;
            }
            let Some(namespace) = namespaces::at(txn, &path[..end])? else { break };
            if let Some((identity, _)) = holdfast_identity::find(txn, namespace.id, id)? {
                names.insert(id.to_owned(), identity.shown_name().to_owned());
            }
        }
        record["entity_name"] = json!(names.get(id));
    }
    Ok(())
}

/// Nodes that wrote records since this time and are no members any more.
fn removed_nodes(
    core: &Core,
    members: &[NodeId],
    since_ms: u64,
) -> Result<BTreeSet<NodeId>, Refusal> {
    let mut txn = core.begin_local()?;
    let known = newest(&mut txn)?;
    let recent = known.iter().filter(|known| known.time_ms >= since_ms);
    let nodes = recent.map(|known| NodeId(known.node));
    Ok(nodes.filter(|node| !members.contains(node)).collect())
}

async fn ask_for_audit(barrier: &Barrier, node: NodeId, question: &[u8]) -> Result<Found, String> {
    let asked = barrier.ask_pipeline(node, question, ANSWER_TIME);
    let answer = tokio::time::timeout(ANSWER_TIME, asked)
        .await
        .map_err(|_| "no answer in time".to_owned())??;
    let answer: Result<Found, String> =
        serde_json::from_slice(&answer).map_err(|_| "unexpected answer".to_owned())?;
    answer
}

/// Searches the files of this node. The error is for operators.
async fn search_own(
    barrier: &Barrier,
    devices: &Devices,
    mut query: Query,
) -> Result<Found, String> {
    let own = barrier.replica().status().node;
    let (device, has_records) = {
        let mut txn = barrier.begin_local().map_err(|why| why.to_string())?;
        let settings = Settings::load(&mut txn).map_err(|why| why.to_string())?;
        let files = settings.devices.iter().filter(|one| one.writes_file());
        // An optional device may have left out records.
        let device = files
            .max_by_key(|one| one.required)
            .cloned()
            .ok_or("no audit device writes to a file")?;
        if !query.accessor.is_empty() && !query.accessor.starts_with(HASHED) {
            query.retired_accessors = txn
                .with_retired_audit_keys(|key| {
                    Hasher::new(key, &device.accessor).text(&query.accessor)
                })
                .map_err(|why| why.to_string())?;
            let hasher = Hasher::new(txn.audit_key(), &device.accessor);
            query.accessor = hasher.text(&query.accessor);
        }
        // A node that has answered nothing yet has no file.
        let known = newest(&mut txn).map_err(|why| why.to_string())?;
        let mut known = known.iter();
        let has_records = known.any(|known| known.device == device.accessor && known.node == own.0);
        (device, has_records)
    };
    devices.search(&device, has_records, query).await.map_err(|why| why.to_string())
}

/// Answers the search of another node.
pub(crate) async fn answer_peer(
    barrier: &Barrier,
    devices: &Devices,
    question: Vec<u8>,
) -> Vec<u8> {
    let found = match serde_json::from_slice(&question) {
        Ok(query) => search_own(barrier, devices, query).await,
        Err(_) => Err("this node does not know the question; update it".to_owned()),
    };
    serde_json::to_vec(&found).unwrap_or_default()
}

/// One answer of all nodes, newest first.
fn merged(answers: Vec<(NodeId, Result<Found, String>)>, limit: usize) -> Json {
    let (mut events, mut gaps) = (Vec::new(), Vec::new());
    let mut stopped_ms: Option<u64> = None;
    for (node, found) in answers {
        let mut gap = |reason: String| gaps.push(json!({ "node": node.0, "reason": reason }));
        match found {
            Ok(found) => {
                events.extend(found.events.into_iter().map(|event| (node, event)));
                found.gaps.into_iter().for_each(gap);
                stopped_ms = stopped_ms.max(found.stopped_ms);
            }
            Err(why) => gap(why),
        }
    }
    events.sort_by_key(|(_, event)| std::cmp::Reverse(event.time_ms));
    if events.len() > limit {
        events.truncate(limit);
        stopped_ms = stopped_ms.max(events.last().map(|(_, event)| event.time_ms));
    }
    // A node that stopped has not shown what is older, so that of the others would be misleading.
    events.retain(|(_, event)| stopped_ms.is_none_or(|stopped_ms| event.time_ms >= stopped_ms));
    let shown: Vec<Json> = events.into_iter().map(|(node, event)| shown(node, event)).collect();
    json!({
        "records": shown,
        "complete": gaps.is_empty() && stopped_ms.is_none(),
        "searched_since": stopped_ms.map(Date::from_unix_ms).map(rfc3339),
        "gaps": gaps,
    })
}

fn shown(node: NodeId, event: Event) -> Json {
    json!({
        "time": rfc3339(Date::from_unix_ms(event.time_ms)),
        "node": node.0,
        "request_id": event.id,
        "operation": event.operation,
        "path": event.path,
        "display_name": event.display_name,
        "entity_id": event.entity_id,
        "accessor": event.accessor,
        "remote_address": event.remote_address,
        "error": event.error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(times: &[u64], stopped_ms: Option<u64>) -> Result<Found, String> {
        let event = |time_ms: &u64| Event { time_ms: *time_ms, ..Event::default() };
        Ok(Found { events: times.iter().map(event).collect(), stopped_ms, gaps: Vec::new() })
    }

    #[test]
    fn nothing_is_shown_from_before_a_node_stopped() {
        let times = |answer: &Json| {
            let records = answer["records"].as_array().unwrap().iter();
            let times = records.map(|one| one["time"].as_str().unwrap()[17..19].parse().unwrap());
            times.collect::<Vec<u64>>()
        };
        let nodes = || {
            let one = found(&[9_000, 7_000, 5_000], Some(5_000));
            vec![(NodeId(1), one), (NodeId(2), found(&[8_000, 3_000], None))]
        };
        let answer = merged(nodes(), 100);
        assert_eq!(times(&answer), [9, 8, 7, 5]);
        assert_eq!(answer["searched_since"], "1970-01-01T00:00:05Z");
        assert_eq!(answer["complete"], false);
        assert_eq!(times(&merged(nodes(), 2)), [9, 8]);
        assert_eq!(merged(nodes(), 2)["searched_since"], "1970-01-01T00:00:08Z");
        let all = merged(vec![(NodeId(1), found(&[1], None))], 100);
        assert_eq!(all["complete"], true);
        let silent = merged(vec![(NodeId(3), Err("no answer".to_owned()))], 100);
        assert_eq!(silent["gaps"], json!([{ "node": 3, "reason": "no answer" }]));
        assert_eq!(silent["complete"], false);
    }
}
