//! `holdfast operator members`.

use super::members_wait;
use crate::cmd::cluster::{Invite, TlsNames, invite};
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::elements;
use crate::session::Session;
use crate::vault;
use clap::{Args, Subcommand};
use holdfast_client::Request;
use holdfast_readiness::health::{ClusterHealth, NodeFault};
use holdfast_readiness::read_members;
use holdfast_wire::HaMember;
use serde_json::{Map, Value as Json, json};

/// List and change the cluster's Raft members.
///
/// Without a subcommand, lists the members.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Members {
    /// First wait until all nodes are healthy, unsealed and caught up, as a rolling upgrade requires.
    #[arg(long)]
    wait: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// List the members.
    List,
    /// Say whether writes go on if these nodes stop now, all together.
    ///
    /// Exits with 0 if they do, and with 3 if they do not or if that is not known. Takes up to ten seconds, because only
    /// reports that are younger than the command count. Requires `read` on sys/ha-status.
    CanStop {
        /// Node IDs.
        #[arg(value_name = "NODE", required_unless_present = "region")]
        nodes: Vec<u64>,
        /// Also all nodes of this region; can be repeated.
        #[arg(long, value_name = "NAME")]
        region: Vec<String>,
    },
    /// Invite a new node; the same as `holdfast cluster invite`.
    Add(Invite),
    /// Promote a node to voter. Autopilot promotes new nodes automatically.
    Promote(Node),
    /// Demote a voter to a non-voter, which still replicates data and serves reads.
    Demote(Node),
    /// Permanently remove a node. Its certificate is rejected at once, and its ID is never reused.
    Remove(Node),
    /// Replace a failed or quarantined node: invite a new one, and remove the old one after it.
    Replace {
        /// Node ID.
        node: u64,
        #[command(flatten)]
        names: TlsNames,
    },
}

#[derive(Args)]
struct Node {
    /// Node ID.
    node: u64,
}

impl Members {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.wait {
            members_wait::until_all_serve(session).await?;
        }
        match self.command {
            None | Some(Command::List) => list(session).await,
            Some(Command::CanStop { nodes, region }) => {
                members_wait::can_stop(session, &nodes, &region).await
            }
            Some(Command::Add(invite)) => invite.run(session).await,
            Some(Command::Promote(Node { node })) => {
                change(session, "promote", node, "is now a voter").await
            }
            Some(Command::Demote(Node { node })) => {
                change(session, "demote", node, "is now a non-voter").await
            }
            Some(Command::Remove(Node { node })) => {
                change(session, "remove-peer", node, "is removed").await
            }
            Some(Command::Replace { node, names }) => replace(session, node, names).await,
        }
    }
}

async fn change(session: &Session, path: &str, node: u64, done: &str) -> Result<(), Failure> {
    let path = format!("sys/storage/raft/{path}");
    let body = json!({ "server_id": node.to_string() });
    session.call(Request::post(&path, body)).await?;
    session.out.done(&format!("Node {node} {done}."))
}

async fn replace(session: &Session, node: u64, names: TlsNames) -> Result<(), Failure> {
    let status = session.get("sys/ha-status").await?;
    let nodes = elements(&status["nodes"]);
    let Some(old) = nodes.iter().find(|member| member["node_id"] == node) else {
        let text = format!(
            "node {node} is not a member. `holdfast operator members` lists them; `holdfast cluster invite` adds a new one"
        );
        return Err(Failure::local(text));
    };
    let address = plain_text(&old["api_address"]);
    let members = read_members(session, &status).await?;
    // Nobody can join while there is no majority.
    let machine = if ClusterHealth::of(&members).without(&[node]).can_stop {
        "The new node can run on the same machine: stop the old one, wait until it has exited, save its audit logs and backups, and empty its data directory first."
    } else {
        "Until then, the cluster needs the old node for quorum: keep it running."
    };
    let note = format!(
        "\n\nAutopilot removes node {node} once the new node has caught up. Its address is {address}.\n{machine}"
    );
    invite(session, json!({ "replaces": node }), names, &note).await
}

pub(super) async fn list(session: &Session) -> Result<(), Failure> {
    let response = session.call(Request::get("sys/ha-status")).await?;
    if session.is_vault() {
        return vault::listings::members(session.out, &response.body.unwrap_or_default()["nodes"]);
    }
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let body = response.body.unwrap_or_default();
    let (nodes, own) = (elements(&body["nodes"]), &body["answered_by"]);
    // Other servers, such as Vault, have only the table.
    let members = read_members(session, &body).await.unwrap_or_default();
    let health = ClusterHealth::of(&members);
    let mut headings = vec![
        "Node",
        "Role",
        "State",
        "Version",
        "API address",
        "Peer address",
        "Region",
        "Free disk",
        "Last index",
        "Last contact",
        "Git commit",
        "Format",
    ];
    let has_leases =
        own["read_leases"] == true || nodes.iter().any(|node| node["read_lease"] == true);
    headings.extend(has_leases.then_some("Read lease"));
    headings.push("Can stop");
    let row = |member: &Map<String, Json>| {
        let holds = member.get("read_lease").and_then(Json::as_bool) == Some(true);
        let facts =
            members.iter().find(|one| member.get("node_id").is_some_and(|id| *id == one.node_id));
        let state = facts.map_or(MemberState::Unknown, |one| {
            health.fault(one).map_or(MemberState::Unsealed, MemberState::Faulty)
        });
        let mut row = member_row(member, state);
        row.extend(has_leases.then(|| if holds { "yes" } else { "no" }.to_owned()));
        let can_stop = facts.map(|one| health.without(&[one.node_id]).can_stop);
        row.push(can_stop.map_or("unknown", |can| if can { "yes" } else { "no" }).to_owned());
        row
    };
    let rows: Vec<Vec<String>> = nodes.iter().filter_map(Json::as_object).map(row).collect();
    session.out.table(&headings, &rows)?;
    for line in verdicts(&members, &health) {
        session.out.line(&line)?;
    }
    if !has_leases {
        return Ok(());
    }
    let number = |name: &str| own[name].as_u64().unwrap_or_default();
    let (node, local) = (number("node_id"), number("local_reads"));
    let all = local.saturating_add(number("quorum_reads"));
    session.out.line("")?;
    session.out.line(&format!(
        "Node {node} has answered {local} of {all} linearizable reads locally since it started."
    ))
}

/// The lines below the table.
fn verdicts(members: &[HaMember], health: &ClusterHealth<'_>) -> Vec<String> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![
        String::new(),
        format!("Failure tolerance: {}", health.failure_tolerance()),
        "A failure shows here within 5 s. Before you stop a node, use `can-stop`.".to_owned(),
    ];
    for (one, other) in health.broken_links() {
        lines.push(format!("Nodes {one} and {other} cannot reach each other."));
    }
    for id in members.iter().map(|one| one.node_id) {
        lines.extend(
            health.without(&[id]).reason.map(|why| format!("Node {id} cannot be stopped: {why}.")),
        );
    }
    lines.extend(health.regions().into_iter().map(|(name, verdict)| match verdict.reason {
        None => format!("Region {name} can be stopped."),
        Some(why) => format!("Region {name} cannot be stopped: {why}."),
    }));
    lines
}

/// Such as `1.5 of 20.0 GiB (low)`.
fn free_disk(member: &Map<String, Json>) -> String {
    let tenths = |name: &str| {
        let bytes = member.get(name)?.as_u64()?;
        let tenths = (bytes >> 20) * 10 / 1024;
        Some(format!("{}.{}", tenths / 10, tenths % 10))
    };
    let (Some(free), Some(total)) = (tenths("disk_free_bytes"), tenths("disk_total_bytes")) else {
        return String::new();
    };
    let room = member.get("disk_room").and_then(Json::as_str);
    let room = room.filter(|room| *room != "enough");
    let room = room.map_or_else(String::new, |room| format!(" ({room})"));
    format!("{free} of {total} GiB{room}")
}

/// What the column "State" says about a member.
#[derive(Clone, Copy, PartialEq)]
enum MemberState {
    /// The server has not reported the member's health.
    Unknown,
    Unsealed,
    Faulty(NodeFault),
}

fn member_row(member: &Map<String, Json>, state: MemberState) -> Vec<String> {
    let text = |name: &str| member.get(name).filter(|value| !value.is_null()).map(plain_text);
    let is = |name: &str| member.get(name).and_then(Json::as_bool);
    let is_reachable = state != MemberState::Faulty(NodeFault::Unreachable);
    let role = match (is("active_node"), is("voter")) {
        (Some(true), _) if is_reachable => "leader",
        (_, Some(false)) => "learner",
        _ => "follower",
    };
    let state = match state {
        MemberState::Unknown => "unknown",
        MemberState::Unsealed => "unsealed",
        MemberState::Faulty(fault) => fault.label(),
    };
    vec![
        text("node_id").or_else(|| text("hostname")).unwrap_or_default(),
        role.to_owned(),
        state.to_owned(),
        // The part before the plus sign is the version of the API.
        text("version")
            .and_then(|version| Some(version.split_once("+holdfast.")?.1.to_owned()))
            .unwrap_or_default(),
        text("api_address").unwrap_or_default(),
        text("cluster_address").unwrap_or_default(),
        text("region").unwrap_or_default(),
        free_disk(member),
        text("last_index").unwrap_or_default(),
        text("last_contact_ms").map(|ms| format!("{ms} ms ago")).unwrap_or_default(),
        text("commit").unwrap_or_default(),
        text("newest_data_format").unwrap_or_default(),
    ]
}
