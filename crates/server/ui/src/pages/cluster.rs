//! The nodes by region, with what needs attention. The script loads the changing part again every few seconds.

use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::{Reply, html};
use crate::text::{When, size, span};
use askama::Template;
use holdfast_readiness::health::{
    ClusterHealth, NodeFault, SILENT_MS, StopVerdict, clock_error_ms,
};
use holdfast_wire::{DiskLevel, HaMember, HaStatus};
use http::StatusCode;
use serde_json::Value as Json;

/// Maximum clock skew in milliseconds before the web UI shows a warning.
const SKEW_MS_MAX: u64 = 500;
/// Minimum remaining validity of a node's certificate in seconds before the web UI warns.
const CERTIFICATE_S_MIN: i64 = 7 * 24 * 60 * 60;

/// A fact about a node, with its name.
type Fact = (&'static str, String);

pub(crate) struct Node {
    id: u64,
    address: String,
    leader: bool,
    voter: bool,
    /// `good`, `warn` or `bad`.
    state: &'static str,
    status: String,
    facts: Vec<Fact>,
    /// Used part of the disk in percent.
    disk: Option<u64>,
    disk_text: String,
    is_own: bool,
    verdict: String,
}

pub(crate) struct Region {
    name: String,
    nodes: Vec<Node>,
    verdict: String,
}

/// Something that needs attention.
pub(crate) struct Alarm {
    pub(crate) bad: bool,
    pub(crate) text: String,
    /// What to do.
    pub(crate) advice: String,
}

#[derive(Template)]
#[template(path = "cluster_nodes.html")]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) summary: String,
    pub(crate) healthy: bool,
    pub(crate) regions: Vec<Region>,
    pub(crate) alarms: Vec<Alarm>,
    /// Whether the user may see the nodes.
    pub(crate) visible: bool,
}

impl Cluster {
    fn is_bad(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm.bad)
    }

    pub(crate) fn count(&self) -> usize {
        self.regions.iter().map(|region| region.nodes.len()).sum()
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page {
    part: String,
    /// Whether the user may see the members.
    visible: bool,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let cluster = load(browser.client()?).await?;
    let part = cluster.render().unwrap_or_default();
    if browser.query.has("part") {
        return Ok(html(StatusCode::OK, part));
    }
    let visible = cluster.visible;
    browser.page("Cluster", Tab::Cluster, &Page { part, visible })
}

/// Reads the state of the cluster. This also works without a leader.
pub(crate) async fn load(client: Client<'_>) -> Result<Cluster, Failure> {
    let public = Client { token: "", namespace: "", ..client };
    let (seal, members) = futures::join!(
        public.send(Ask::new("GET", "sys/seal-status")),
        client.send(Ask::new("GET", "sys/ha-status").stale())
    );
    let name = seal?["cluster_name"].as_str().unwrap_or("cluster").to_owned();
    let data = match members {
        // The members are shown only in the root namespace.
        Err(failure) if failure.is_denied() || !client.namespace.is_empty() => {
            return limited(public, name).await;
        }
        members => members?["data"].take(),
    };
    let nodes = data["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let status: HaStatus = holdfast_readiness::parse("sys/ha-status", &data)
        .map_err(|why| Failure::invalid(&why.to_string()))?;
    let (health, own) = (ClusterHealth::of(&status.nodes), Some(status.answered_by.node_id));
    let leader_index = nodes.iter().filter_map(|node| node["last_index"].as_u64()).max();
    let mut alarms = alarms(&status.nodes, &data["answered_by"]);
    let mut regions: Vec<Region> = Vec::new();
    for (member, facts) in nodes.iter().zip(&status.nodes) {
        let region = facts.region.as_str();
        let mut node = node(member, leader_index, own, &health.without(&[facts.node_id]));
        node.facts.extend(read_lease(member, &data["answered_by"]));
        match regions.iter_mut().find(|known| known.name == region) {
            Some(known) => known.nodes.push(node),
            None => regions.push(Region {
                name: region.to_owned(),
                nodes: vec![node],
                verdict: health.regions().get(region).map(shown_verdict).unwrap_or_default(),
            }),
        }
    }
    regions.sort_by(|one, other| one.name.cmp(&other.name));
    let summary = summary(&health);
    alarms.sort_by_key(|alarm| !alarm.bad);
    Ok(Cluster { name, summary, healthy: alarms.is_empty(), regions, alarms, visible: true })
}

fn summary(health: &ClusterHealth<'_>) -> String {
    match (health.without(&[]).reason, health.failure_tolerance()) {
        (Some(why), _) => format!("Writes may fail: {why}."),
        (_, 0) => "All data is available, but the cluster tolerates no node failure.".to_owned(),
        (_, 1) => "One node may fail without an interruption.".to_owned(),
        (_, spare) => format!("{spare} nodes may fail without an interruption."),
    }
}

fn shown_verdict(verdict: &StopVerdict) -> String {
    match &verdict.reason {
        None => "Can be stopped now.".to_owned(),
        Some(why) => format!("Cannot be stopped: {why}."),
    }
}

/// What everybody may see.
async fn limited(client: Client<'_>, name: String) -> Result<Cluster, Failure> {
    let leader = client.send(Ask::new("GET", "sys/leader")).await?;
    let has_leader = leader["leader_id"].as_u64().is_some();
    let summary = if has_leader {
        "The cluster answers requests."
    } else {
        "There is no leader now, so nothing can be changed."
    };
    Ok(Cluster {
        name,
        summary: summary.to_owned(),
        healthy: has_leader,
        regions: Vec::new(),
        alarms: Vec::new(),
        visible: false,
    })
}

/// What is wrong with a node: how bad it is, and a word for it.
pub(crate) fn problem(node: &Json) -> Option<(&'static str, &str)> {
    let fault = node["fault"].as_str()?;
    Some((if fault == NodeFault::Sealed.label() { "warn" } else { "bad" }, fault))
}

fn node(member: &Json, leader_index: Option<u64>, own: Option<u64>, verdict: &StopVerdict) -> Node {
    let number = |name: &str| member[name].as_u64();
    let text = |name: &str| member[name].as_str().unwrap_or_default().to_owned();
    let (state, status) = problem(member).unwrap_or(("good", "serving"));
    let mut facts = Vec::new();
    let known = number("matched_index").or_else(|| number("last_index"));
    if let (Some(known), Some(newest)) = (known, leader_index) {
        let behind = newest.saturating_sub(known);
        facts.push((
            "Behind",
            if behind < 10 { "no".to_owned() } else { format!("{behind} entries") },
        ));
    }
    if let Some(rtt_us) = number("rtt_us") {
        facts.push(("Round trip", format!("{}.{} ms", rtt_us / 1000, rtt_us % 1000 / 100)));
    }
    if let Some(ms) = number("last_contact_ms").filter(|ms| *ms >= SILENT_MS) {
        facts.push(("Last seen", format!("{} ago", span(ms / 1000))));
    }
    if !text("redundancy_zone").is_empty() {
        facts.push(("Zone", text("redundancy_zone")));
    }
    let version = text("version");
    facts.push(("Version", version.rsplit("holdfast.").next().unwrap_or(&version).to_owned()));
    let (free, total) =
        (number("disk_free_bytes"), number("disk_total_bytes").filter(|total| *total > 0));
    let disk = free.zip(total);
    Node {
        id: number("node_id").unwrap_or_default(),
        address: text("api_address"),
        leader: member["active_node"] == true,
        voter: member["voter"] == true,
        state,
        status: status.to_owned(),
        facts,
        disk: disk.map(|(free, total)| total.saturating_sub(free).saturating_mul(100) / total),
        disk_text: disk.map_or_else(String::new, |(free, total)| {
            format!("{} free of {}", size(free), size(total))
        }),
        is_own: own.is_some() && own == number("node_id"),
        verdict: shown_verdict(verdict),
    }
}

/// Whether a member holds a read lease. Only the node that answered knows how many of its reads were local.
fn read_lease(member: &Json, own: &Json) -> Vec<Fact> {
    let holds = member["read_lease"] == true;
    if !holds && own["read_leases"] != true {
        return Vec::new();
    }
    let mut facts = vec![("Read lease", if holds { "yes" } else { "no" }.to_owned())];
    if member["node_id"] == own["node_id"] {
        let count = |name: &str| own[name].as_u64().unwrap_or_default();
        let local = count("local_reads");
        let all = local.saturating_add(count("quorum_reads"));
        facts.push(("Local reads", format!("{local} of {all}")));
    }
    facts
}

fn alarm(bad: bool, text: String, advice: &str) -> Alarm {
    Alarm { bad, text, advice: advice.to_owned() }
}

fn alarms(nodes: &[HaMember], own: &Json) -> Vec<Alarm> {
    let health = ClusterHealth::of(nodes);
    let mut alarms: Vec<Alarm> = nodes
        .iter()
        .flat_map(|node| alarms_of(node, health.fault(node), clock_error_ms(nodes, node)))
        .collect();
    for (one, other) in health.broken_links() {
        let text = format!("Nodes {one} and {other} cannot reach each other.");
        alarms.push(alarm(true, text, "Allow UDP between their peer addresses."));
    }
    if !nodes.iter().any(|node| node.active_node) {
        alarms.push(alarm(
            true,
            "There is no leader, so nothing can be changed.".to_owned(),
            "This passes within seconds if a majority of the nodes is up.",
        ));
    }
    for (name, what) in
        [("peer_certificate_expires", "other nodes"), ("api_certificate_expires", "clients")]
    {
        let expires = own[name].as_str().and_then(When::parse);
        if expires.is_some_and(|when| when.seconds_left() < CERTIFICATE_S_MIN) {
            let id = &own["node_id"];
            alarms.push(alarm(
                false,
                format!("The certificate of node {id} for {what} expires soon."),
                "Renew it; the log says why the node did not.",
            ));
        }
    }
    alarms
}

/// What needs attention on one node.
fn alarms_of(node: &HaMember, fault: Option<NodeFault>, skew_ms: i64) -> Vec<Alarm> {
    let (id, enlarge) = (node.node_id, "Enlarge it, or delete what is not needed.");
    let mut alarms = Vec::from_iter(fault.map(|fault| {
        let advice = match fault {
            NodeFault::Sealed => "Key holders open it on the page “Holders”.",
            NodeFault::Quarantined => "Its disk has lost data. Replace it on the page “Members”.",
            NodeFault::DiskFull => enlarge,
            _ => "Check its machine, and its log.",
        };
        alarm(fault != NodeFault::Sealed, format!("Node {id} {fault}."), advice)
    }));
    if node.disk_room == Some(DiskLevel::Low) {
        alarms.push(alarm(false, format!("The disk of node {id} is almost full."), enlarge));
    }
    if skew_ms.unsigned_abs() > SKEW_MS_MAX && fault != Some(NodeFault::ClockWrong) {
        let text = format!("The clock of node {id} is wrong.");
        alarms.push(alarm(false, text, "Check its time synchronisation."));
    }
    alarms
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn read_leases_are_shown_only_where_they_are_used() {
        let own = json!({ "node_id": 1, "read_leases": true, "local_reads": 9, "quorum_reads": 1 });
        let member = |id: u64, holds: bool| json!({ "node_id": id, "read_lease": holds });
        let fact = |name: &'static str, value: &str| (name, value.to_owned());
        assert_eq!(
            read_lease(&member(1, true), &own),
            [fact("Read lease", "yes"), fact("Local reads", "9 of 10")]
        );
        assert_eq!(read_lease(&member(2, false), &own), [fact("Read lease", "no")]);
        assert!(read_lease(&member(1, false), &json!({ "node_id": 1 })).is_empty());
    }

    #[test]
    fn each_problem_gives_an_alarm() {
        let fine = json!({
            "node_id": 1, "active_node": true, "last_contact_ms": 0, "sealed": false, "quarantined": false,
            "api_address": "", "voter": true, "region": "", "redundancy_zone": "", "clock_skew_ms": 0,
        });
        let alarms = |node| alarms(&[serde_json::from_value(node).unwrap()], &Json::Null);
        assert!(alarms(fine.clone()).is_empty());
        for (name, value, expected) in [
            ("sealed", json!(true), "sealed"),
            ("quarantined", json!(true), "quarantine"),
            ("last_contact_ms", json!(60_000), "unreachable"),
            ("last_contact_ms", Json::Null, "unreachable"),
            ("disk_room", json!("full"), "full"),
            ("clock_skew_ms", json!(-900), "clock"),
            ("active_node", json!(false), "no leader"),
        ] {
            let mut node = fine.clone();
            node[name] = value;
            let found = alarms(node);
            assert!(found.len() == 1 && found[0].text.contains(expected), "{name}");
        }
    }
}
