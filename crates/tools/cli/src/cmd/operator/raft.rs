//! `holdfast operator raft`: membership, autopilot and snapshots under the names that Vault uses.

use super::{members, snapshot};
use crate::failure::Failure;
use crate::output::Output;
use crate::response::{data_of, elements, without_nulls};
use crate::session::Session;
use crate::vault::listings;
use crate::vault::text::{cell, in_order, row, sorted};
use clap::{Args, Subcommand};
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";
const SETTINGS: [&str; 7] = [
    "Cleanup Dead Servers",
    "Last Contact Threshold",
    "Dead Server Last Contact Threshold",
    "Server Stabilization Time",
    "Min Quorum",
    "Max Trailing Logs",
    "Disable Upgrade Migration",
];
const SERVER: [&str; 10] = [
    "Name",
    "Address",
    "Status",
    "Node Status",
    "Healthy",
    "Last Contact",
    "Last Term",
    "Last Index",
    "Version",
    "Node Type",
];
const JOIN: &str =
    "nodes join with a single-use invitation, because they need a certificate from the cluster CA
Run `holdfast cluster invite` against the cluster, and the command that it prints on the new node.";

#[derive(Subcommand)]
pub(crate) enum Raft {
    /// List the members; the same as `holdfast operator members`.
    ListPeers,
    /// Permanently remove a node; the same as `holdfast operator members remove`.
    RemovePeer {
        /// Node ID.
        node: String,
    },
    /// Explain how a node joins: with an invitation from `holdfast cluster invite`.
    Join {
        /// Arguments of Vault's command.
        #[arg(allow_hyphen_values = true, hide = true)]
        arguments: Vec<String>,
    },
    /// Show the health of the nodes, and configure autopilot.
    #[command(subcommand)]
    Autopilot(Autopilot),
    /// The same as `holdfast operator snapshot`.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
}

#[derive(Subcommand)]
pub(crate) enum Autopilot {
    /// Show the health of each node, and how many can fail.
    State,
    /// Show the settings of autopilot.
    GetConfig,
    SetConfig(SetConfig),
}

/// Change settings of autopilot.
#[derive(Args)]
pub(crate) struct SetConfig {
    /// Remove dead nodes automatically.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    cleanup_dead_servers: Option<bool>,
    /// Time without contact with the leader after which a node is unhealthy.
    #[arg(long, value_name = "DURATION")]
    last_contact_threshold: Option<String>,
    /// Time without contact after which a node is dead.
    #[arg(long, value_name = "DURATION")]
    dead_server_last_contact_threshold: Option<String>,
    /// How long a new node must be healthy before it becomes a voter.
    #[arg(long, value_name = "DURATION")]
    server_stabilization_time: Option<String>,
    /// Minimum number of voters to keep when dead nodes are removed.
    #[arg(long, value_name = "COUNT")]
    min_quorum: Option<u64>,
    /// Maximum number of log entries by which a healthy node trails the leader.
    #[arg(long, value_name = "COUNT")]
    max_trailing_logs: Option<u64>,
}

impl Raft {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::ListPeers if session.is_vault() => {
                let request = Request::get("sys/storage/raft/configuration");
                listings::peers(session.out, &session.call(request).await?)
            }
            Self::ListPeers => members::list(session).await,
            Self::RemovePeer { node } => {
                let body = json!({ "server_id": node });
                session.call(Request::post("sys/storage/raft/remove-peer", body)).await?;
                match session.is_vault() {
                    true => session.out.line("Peer removed successfully!"),
                    false => session.out.done(&format!("Node {node} is removed.")),
                }
            }
            Self::Join { .. } => Err(Failure::local(JOIN)),
            Self::Autopilot(command) => command.run(session).await,
            Self::Snapshot(command) => command.run(session).await,
        }
    }
}

impl Autopilot {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let (path, print): (_, fn(Output, &Json) -> _) = match self {
            Self::State => ("sys/storage/raft/autopilot/state", print_state),
            Self::GetConfig => (CONFIGURATION, print_settings),
            Self::SetConfig(settings) => return settings.run(session).await,
        };
        let response = session.call(Request::get(path)).await?;
        if session.out.is_json() && !session.is_vault() {
            return session.out.body(response.body.as_ref());
        }
        print(session.out, &data_of(&response))
    }
}

impl SetConfig {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let body = without_nulls(&json!({
            "cleanup_dead_servers": self.cleanup_dead_servers,
            "last_contact_threshold": self.last_contact_threshold,
            "dead_server_last_contact_threshold": self.dead_server_last_contact_threshold,
            "server_stabilization_time": self.server_stabilization_time,
            "min_quorum": self.min_quorum,
            "max_trailing_logs": self.max_trailing_logs,
        }));
        session.call(Request::post(CONFIGURATION, body.into())).await?;
        if session.is_vault() {
            return Ok(());
        }
        session.out.done("Changed the settings of autopilot.")
    }
}

/// The member of an object that a label such as `Min Quorum` stands for.
fn labelled(object: &Json, label: &str) -> String {
    cell(&object[label.to_lowercase().replace(' ', "_")])
}

fn print_settings(out: Output, settings: &Json) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&sorted(settings));
    }
    out.table(&["Key", "Value"], &SETTINGS.map(|label| row(label, labelled(settings, label))))
}

fn print_state(out: Output, state: &Json) -> Result<(), Failure> {
    let servers = || state["servers"].as_object().into_iter().flat_map(in_order);
    if out.is_json() {
        let mut shown = with_go_names(state);
        let servers = servers().map(|(id, server)| (id.clone(), with_go_names(server)));
        shown["Servers"] = servers.collect::<Map<_, _>>().into();
        return out.json(&shown);
    }
    let line = |label: &str, width: usize, of| {
        format!("{:width$}{}", format!("{label}:"), labelled(of, label))
    };
    let mut lines =
        Vec::from(["Healthy", "Failure Tolerance", "Leader"].map(|label| line(label, 33, state)));
    for (label, name) in [("Voters:", "voters"), ("Non Voters:", "non_voters")] {
        let ids = elements(&state[name]);
        lines.extend(ids.first().map(|_| label.to_owned()));
        lines.extend(ids.iter().map(|id| format!("   {}", cell(id))));
    }
    lines.push("Servers:".to_owned());
    for (id, server) in servers() {
        lines.push(format!("   {id}"));
        lines.extend(SERVER.map(|label| format!("      {}", line(label, 19, server))));
    }
    out.line(&(lines.join("\n") + "\n"))
}

/// Vault prints the names of its Go structs here, such as `FailureTolerance`.
fn with_go_names(object: &Json) -> Json {
    let word = |word: &str| match word.split_at_checked(1) {
        Some((first, rest)) if word != "id" => first.to_uppercase() + rest,
        _ => word.to_uppercase(),
    };
    let members = object
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.split('_').map(word).collect(), value.clone()));
    Json::Object(members.collect())
}
