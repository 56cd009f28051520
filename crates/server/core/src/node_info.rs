//! The names and directories of a node.

use std::path::PathBuf;

/// Information about the node for clients.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// The version in strict SemVer. Clients enable features depending on it.
    pub version: String,
    /// Display name for a new cluster.
    pub cluster_name: String,
    /// Directory for the files of audit devices. Without one, no device can run on this node.
    pub audit_directory: Option<PathBuf>,
    /// Directory for snapshots. Without one, this node cannot restore any.
    pub snapshot_directory: Option<PathBuf>,
}
