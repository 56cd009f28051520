//! `sys/incident/theft`: what a thief of the whole state still has.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The stages of the recovery. Each has a cut-off, and what existed by then counts as stolen. A stage begins only after
/// the one before, because a stolen login gets new tokens, and a stolen token reads new secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TheftStage {
    Logins,
    Tokens,
    Secrets,
}

/// What a stolen secret is to an operator, in the order in which to replace them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StolenKind {
    ClusterKeys,
    Passwords,
    SecretIds,
    MfaKeys,
    Devices,
    Tokens,
    Leases,
    Connections,
    StaticRoles,
    TransitKeys,
    TransitVersions,
    CaKeys,
    OidcKeys,
    OidcClients,
    TotpKeys,
    Secrets,
    DeletedMounts,
}

impl StolenKind {
    /// Whether another system accepts it, so that deleting it here does not end it.
    #[must_use]
    pub const fn outlives_deletion(self) -> bool {
        matches!(self, Self::Connections | Self::StaticRoles | Self::TotpKeys | Self::Secrets)
    }

    /// The stage whose cut-off applies.
    #[must_use]
    pub const fn stage(self) -> TheftStage {
        match self {
            Self::ClusterKeys
            | Self::Passwords
            | Self::SecretIds
            | Self::MfaKeys
            | Self::Devices => TheftStage::Logins,
            Self::Tokens | Self::Leases => TheftStage::Tokens,
            _ => TheftStage::Secrets,
        }
    }
}

/// An ordinary request that replaces or revokes a stolen secret. Some need to be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Remedy {
    /// With its namespace.
    pub path: String,
    /// Otherwise it is a write.
    pub is_deletion: bool,
    pub fields: Json,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StolenItem {
    /// With its namespace.
    pub path: String,
    /// What tells it from others at the path, or why it has no remedy.
    pub note: String,
    pub remedy: Option<Remedy>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StolenItems {
    /// The number of all, also of those that `items` omits.
    pub count: usize,
    /// How many of them have no remedy.
    pub manual: usize,
    pub items: Vec<StolenItem>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TheftStatus {
    /// The date of the cut-off of each stage that has begun. Everything of a later stage counts as stolen.
    pub cut_offs: BTreeMap<TheftStage, String>,
    pub left: BTreeMap<StolenKind, StolenItems>,
    pub not_examined: Vec<String>,
}
