//! The responses about deleted mounts, and about what a restore changes.

use serde::{Deserialize, Serialize};

/// `sys/deleted-mounts` and `sys/deleted-auth`.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeletedMounts {
    /// The latest first.
    pub mounts: Vec<DeletedMount>,
    /// Seconds for which a mount that is disabled now is retained.
    pub retention: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeletedMount {
    pub id: String,
    /// As `sys/mounts` or `sys/auth` listed it.
    pub path: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub accessor: String,
    pub description: String,
    pub deletion_time: String,
    pub purge_time: String,
}
