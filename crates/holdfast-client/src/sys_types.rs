//! Answers of the routes below `sys/`. Members that other servers may omit have defaults.

use crate::token::Token;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use zeroize::Zeroizing;

/// Shares and first token of a new cluster. It has no `Debug` because the shares unseal the cluster.
pub struct Initialized {
    /// The shares, hexadecimal.
    pub keys: Vec<Zeroizing<String>>,
    /// The shares, base64.
    pub keys_base64: Vec<Zeroizing<String>>,
    /// The first token.
    pub root_token: Token,
}

/// Seal status of a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct SealStatus {
    /// `shamir`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the cluster is initialised.
    pub initialized: bool,
    /// Whether the node is sealed.
    pub sealed: bool,
    /// Shares needed.
    pub t: u64,
    /// Shares in total.
    pub n: u64,
    /// Shares submitted so far.
    pub progress: u64,
    /// Identifies the unseal attempt. Only the answer to a share has it.
    pub nonce: String,
    /// The server's version.
    pub version: String,
    /// The cluster's name; empty before it is initialised.
    pub cluster_name: String,
    /// The cluster's id; empty before it is initialised.
    pub cluster_id: String,
    /// `raft`.
    pub storage_type: String,
}

/// Health of a node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Health {
    /// HTTP status of the answer.
    #[serde(skip)]
    pub status: u16,
    /// Whether the cluster is initialised.
    pub initialized: bool,
    /// Whether the node is sealed.
    pub sealed: bool,
    /// Whether the node is not the leader.
    pub standby: bool,
    /// The server's version.
    pub version: String,
    /// The cluster's name.
    pub cluster_name: String,
    /// The cluster's id.
    pub cluster_id: String,
}

/// The leader, and how far the answering node is.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Leader {
    /// Whether the server supports several nodes.
    pub ha_enabled: bool,
    /// Whether the answering node is the leader.
    pub is_self: bool,
    /// The leader's API address; empty when no leader is known.
    pub leader_address: String,
    /// The leader's peer address.
    pub leader_cluster_address: String,
    /// Last log index known to be committed.
    pub raft_committed_index: u64,
    /// Last log index that the answering node has applied.
    pub raft_applied_index: u64,
}

/// A member, as the answering node sees it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Member {
    /// Name.
    pub hostname: String,
    /// Node number (Holdfast only).
    pub node_id: Option<u64>,
    /// Address for clients.
    pub api_address: String,
    /// Address for other nodes.
    pub cluster_address: String,
    /// Whether it is the leader.
    pub active_node: bool,
    /// Whether it is a voter (Holdfast only).
    pub voter: Option<bool>,
    /// Region label (Holdfast only).
    pub region: Option<String>,
    /// Milliseconds since its last message (Holdfast only).
    pub last_contact_ms: Option<u64>,
    /// Last log index it has replicated, known to the leader only (Holdfast only).
    pub matched_index: Option<u64>,
    /// The server's version.
    pub version: String,
}

/// A mount.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// Kind of engine.
    #[serde(rename = "type")]
    pub kind: String,
    /// Description.
    pub description: String,
    /// Unique id of the mount.
    pub accessor: String,
    /// Options, such as `version`.
    pub options: Option<Map<String, Json>>,
    /// Its path. Set only by [`crate::Sys::mount_of`].
    pub path: String,
}

impl Mount {
    /// Version of a KV mount; 1 unless the options set another.
    #[must_use]
    pub fn kv_version(&self) -> u64 {
        let version = self.options.as_ref().and_then(|options| options.get("version"));
        version.and_then(Json::as_str).and_then(|text| text.parse().ok()).unwrap_or(1)
    }
}
