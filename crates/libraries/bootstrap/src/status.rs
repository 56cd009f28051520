//! What a node says about the forming of its cluster. It needs no token, and only the CA is signed.

use crate::key::{Claim, PublicBootstrapKey};
use serde::{Deserialize, Serialize};

pub const STATUS_PATH: &str = "sys/cluster/bootstrap";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The directory has no node.
    Empty,
    /// The node runs, but its cluster has no keys.
    Uninitialized,
    /// The node is a member of a cluster.
    Initialized,
}

/// A cluster CA with the signature of a bootstrap key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndorsedCa {
    /// In PEM.
    pub certificate: String,
    pub signature: String,
}

impl EndorsedCa {
    #[must_use]
    pub fn is_endorsed_by(&self, key: &PublicBootstrapKey) -> bool {
        key.verifies(Claim::Ca(&self.certificate), &self.signature)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FormingStatus {
    pub stage: Stage,
    /// Whom the node waits for, and why.
    pub waits_for: Option<String>,
    /// Of the node's bootstrap file.
    pub file_hash: Option<String>,
    /// The CA that the node has created, or to which it has given its promise.
    pub ca: Option<EndorsedCa>,
    /// On the first node, while it collects proofs.
    pub nonce: Option<String>,
}
