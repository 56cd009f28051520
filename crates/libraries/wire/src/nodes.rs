//! What a node says about itself and its peers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `sys/ha-status`.
#[derive(Clone, Debug, Deserialize)]
pub struct HaStatus {
    pub nodes: Vec<HaMember>,
    pub answered_by: AnsweringNode,
}

/// A member, as of its last response to the answering node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HaMember {
    pub node_id: u64,
    pub api_address: String,
    /// It is the leader.
    pub active_node: bool,
    pub voter: bool,
    pub region: String,
    pub redundancy_zone: String,
    pub sealed: Option<bool>,
    pub quarantined: bool,
    pub disk_stalled: Option<bool>,
    /// The age of that response.
    pub last_contact_ms: Option<u64>,
    pub last_index: Option<u64>,
    /// As in Vault, 0 before the first response.
    pub clock_skew_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_room: Option<DiskLevel>,
    pub view: Option<MemberView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskLevel {
    Enough,
    Low,
    Full,
}

/// What only the member itself can observe.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberView {
    /// Time since each peer last answered it. A peer that never did is missing.
    pub peer_contact_ms: BTreeMap<u64, u64>,
    /// Time since it last had all committed entries, if it ever had.
    pub staleness_ms: Option<u64>,
    pub clock_wrong: bool,
    /// No required audit device stores records, so it refuses requests.
    pub audit_failing: bool,
    /// As the leader, it could not run the plugin of a mount. `None` from a release that has no such mounts.
    pub lacks_plugin: Option<bool>,
}

/// What only the answering node knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnsweringNode {
    pub node_id: u64,
    pub data_format: u32,
    /// How far the cluster's date is ahead of the clocks, or behind them.
    pub cluster_time_ahead_ms: Option<u64>,
    pub cluster_time_behind_ms: Option<u64>,
    /// The last jump of time, while it is unconfirmed; otherwise 0.
    pub unconfirmed_jump_ms: Option<i64>,
    pub metrics_read_time: Option<String>,
    pub peer_certificate_expires: Option<String>,
    pub api_certificate_expires: Option<String>,
    pub ca_certificate_expires: Option<String>,
    /// It holds one now.
    pub read_lease: bool,
    pub read_leases: Option<bool>,
    pub read_lease_holders: Option<Vec<u64>>,
    pub read_lease_regions: Option<Vec<String>>,
    pub missing_tls_names: Option<Vec<String>>,
    pub configuration_error: Option<String>,
    pub pending_restart: Option<Vec<String>>,
    pub pending_reload: Option<bool>,
    pub distrusts_stored_ca: Option<bool>,
    /// Why the last message to the key holders' webhook failed.
    pub holder_webhook_error: Option<String>,
    /// The accessors of the devices that do not store or deliver this node's records.
    pub failing_audit_devices: Option<Vec<String>>,
    /// The keys of its configuration that restrict clients, tenants and operators, with their values.
    pub security_settings: Option<BTreeMap<String, serde_json::Value>>,
}

/// `sys/health`.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeHealth {
    pub version: String,
    /// All problems in one text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The same by kind, such as `disk_stall`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub troubles: Option<BTreeMap<String, String>>,
}

/// `sys/seal-status`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SealSummary {
    pub initialized: bool,
    pub sealed: bool,
    #[serde(rename = "t")]
    pub threshold: u8,
    #[serde(rename = "n")]
    pub shares: u8,
    /// Present only if true, like the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbound_paused: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub two_share_sets: Option<bool>,
}

/// `sys/auto-unseal`.
#[derive(Debug, Serialize, Deserialize)]
pub struct AutoSeals {
    pub node_id: u64,
    pub seals: Vec<AutoSeal>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AutoSeal {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub created_time: Option<String>,
    pub state: AutoSealState,
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AutoSealState {
    Works,
    Fails,
    #[serde(rename = "not configured on this node")]
    NotConfigured,
    #[serde(rename = "not added to the cluster")]
    NotAdded,
}
