//! The responses of `sys/incident/`. Paths are relative to the request's namespace.

use serde::{Deserialize, Serialize};

/// Maximum number of secrets to rotate manually that an incident tracks. With more, it is incomplete.
pub const INCIDENT_MANUAL_SECRETS_MAX: usize = 2_000;

/// The part of `reach` that an open incident has too.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeakedTokens {
    pub id: String,
    /// Present only if true: the credential is revoked, and only the stored plan is known.
    pub open: Option<bool>,
    pub tokens: Vec<LeakedToken>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LeakedToken {
    pub accessor: String,
    /// It is revoked with another token of the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child: Option<bool>,
    /// The API path that issued it, with the namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// `reach`, unless an incident is open.
#[derive(Debug, Serialize, Deserialize)]
pub struct IncidentReach {
    pub name: String,
    #[serde(flatten)]
    pub leak: Leak,
    pub leases: Vec<LeakedLease>,
    pub secrets: Vec<RotatedSecret>,
    pub complete: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Leak {
    Token(LeakedCredential),
    Entity(LeakedCredential),
    Path {
        by_hand: Vec<String>,
        /// Unlike `complete`, it does not cover the list of readers.
        leases_complete: Option<bool>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LeakedCredential {
    pub logins: Vec<String>,
    /// The auth methods whose policies for it are not known.
    pub unknown_logins: Option<Vec<String>>,
    /// The caller's own token belongs to it.
    pub calls: bool,
    /// It could have given itself any right.
    pub unlimited: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct LeakedLease {
    pub namespace: String,
    pub lease_id: String,
    /// In an open incident: why its revocation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A secret that the cluster can rotate.
#[derive(Debug, Serialize, Deserialize)]
pub struct RotatedSecret {
    pub path: String,
    pub rotate_path: String,
    pub state: String,
    pub error: String,
    /// In a plan: a rotation changes only one of its values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partly: Option<bool>,
    /// In an open incident: the leaked value is no longer valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
}

/// A page of `stored`.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredSecretsPage {
    pub secrets: Vec<ReadableSecret>,
    /// Number of secrets without a recorded read since the given time.
    pub unread: usize,
    /// Number of secrets whose paths the caller's policies deny.
    pub hidden: usize,
    /// Mounts with too many secrets, or with an external plugin.
    pub not_listed: Vec<String>,
    pub complete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ReadableSecret {
    pub path: String,
    pub last_read: Option<String>,
}

/// `open/ID`.
#[derive(Debug, Serialize, Deserialize)]
pub struct OpenIncident {
    pub id: String,
    pub opened: String,
    pub contained: bool,
    pub secrets: Vec<RotatedSecret>,
    pub leases: Vec<LeakedLease>,
    pub by_hand: Vec<ManualRotation>,
    /// Whether these lists have all that the credential could reach.
    pub complete: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ManualRotation {
    pub path: String,
    pub changed: Option<bool>,
    /// `replaced`, `pending`, `unknown` or `missing`.
    pub state: String,
}
