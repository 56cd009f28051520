//! The sections of a node's configuration that handlers read.

use serde::{Deserialize, Serialize};

/// What a node's configuration says about requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeSettings {
    /// The section `[compatibility]`.
    pub compatibility: Compatibility,
    /// The section `[namespaces]`.
    pub namespaces: NamespaceLimits,
}

impl NodeSettings {
    /// The settings of a configuration without these sections.
    pub const DEFAULT: Self = Self {
        compatibility: Compatibility {
            ignore_unsupported_fields: false,
            resume_after_restore: false,
            token_ids_in_namespaces: false,
            unlock_from_locked_namespace: false,
        },
        namespaces: NamespaceLimits { max_per_tree: 1000 },
    };
}

/// Unsafe behavior of earlier versions that an operator can re-enable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Compatibility {
    /// Accept Vault request fields that Holdfast does not enforce.
    pub ignore_unsupported_fields: bool,
    /// Do not pause outbound work when this node restores the snapshot of another cluster.
    pub resume_after_restore: bool,
    /// Accept a custom token `id` outside the root namespace.
    pub token_ids_in_namespaces: bool,
    /// Let `sudo` lift a lock that was set from an ancestor of the caller's namespace.
    pub unlock_from_locked_namespace: bool,
}

/// Limits on namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NamespaceLimits {
    /// Maximum number of namespaces in the tree of one top-level namespace, including itself. Default: 1000.
    pub max_per_tree: usize,
}

impl Default for NamespaceLimits {
    fn default() -> Self {
        NodeSettings::DEFAULT.namespaces
    }
}
