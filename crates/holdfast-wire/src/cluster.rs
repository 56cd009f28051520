//! Responses about the replicated state.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An entry of `sys/audit`.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditDevice {
    pub accessor: String,
    pub options: BTreeMap<String, String>,
    /// Whether a request fails unless such a device stores its record.
    pub required: Option<bool>,
}

/// `sys/access/PATH`.
#[derive(Debug, Serialize, Deserialize)]
pub struct PathAccess {
    pub tokens: Vec<TokenWithAccess>,
    pub tokens_complete: Option<bool>,
    /// Whether policies, identities and logins were all examined too.
    pub complete: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TokenWithAccess {
    pub accessor: String,
    pub display_name: String,
    pub entity_id: String,
    pub policies: Vec<String>,
}

/// `sys/jobs`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedJobs {
    pub parked: Vec<ParkedJob>,
    pub includes_child_namespaces: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ParkedJob {
    /// Its path, relative to the request's namespace.
    pub mount: String,
    pub job: String,
    pub failures: u32,
    pub error: String,
    pub next_attempt: String,
}

/// `sys/leases/count?type=failing`. Releases up to 0.3.0 ignore the type, and know only `removed_mounts`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FailingLeases {
    pub mounts: Option<Vec<UnrevokedLeases>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_mounts: Option<BTreeMap<String, u64>>,
}

/// The leases of a mount that should have been revoked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnrevokedLeases {
    /// Its path, relative to the request's namespace.
    pub namespace: String,
    pub mount: String,
    pub disabled: bool,
    pub retried: u64,
    pub irrevocable: u64,
}

/// `sys/storage/raft/snapshot-auto/config/NAME`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ScheduleConfig {
    /// In seconds.
    pub interval: u64,
    pub storage_type: String,
}

/// `sys/storage/raft/snapshot-auto/status/NAME`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ScheduleStatus {
    pub last_snapshot_time: Option<String>,
    pub last_snapshot_error: String,
    pub last_retention_warning: String,
}

/// `sys/ceremonies/holders`.
#[derive(Debug, Deserialize)]
pub struct HolderRoster {
    pub holders: Vec<HolderCustody>,
}

/// The totals of that response.
#[derive(Debug, Serialize, Deserialize)]
pub struct CustodyCounts {
    /// Holders with a recent proof. A sealed node does not know them.
    pub recent: Option<u64>,
    pub wanted: u64,
    pub days: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HolderCustody {
    pub share: u8,
    pub name: Option<String>,
    pub recent: bool,
}

/// `sys/gameday/results`.
#[derive(Debug, Deserialize)]
pub struct Rehearsals {
    /// Newest first.
    pub results: Vec<RehearsalResult>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RehearsalResult {
    pub rehearsed: String,
    pub verdict: String,
    pub time: String,
}

/// `sys/migration`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MigrationStatus {
    /// `none`, `running` or `finishing`.
    pub state: String,
}
