//! Responses about the replicated state.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fmt;

/// An entry of `sys/audit`.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditDevice {
    pub accessor: String,
    pub options: BTreeMap<String, String>,
    /// Whether a request fails unless such a device stores its record.
    pub required: Option<bool>,
}

impl AuditDevice {
    #[must_use]
    pub fn discards(&self) -> bool {
        ["file_path", "path"]
            .iter()
            .any(|name| self.options.get(*name).is_some_and(|path| path == "discard"))
    }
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
    /// What people call the entity.
    pub entity_name: Option<String>,
    /// Those with a rule for the path, also of the entity.
    pub policies: Vec<String>,
    pub capabilities: Option<Vec<String>>,
}

/// `sys/jobs`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ParkedJobs {
    pub parked: Vec<ParkedJob>,
    pub includes_child_namespaces: Option<bool>,
    /// Only together with the child namespaces.
    pub rotations: Option<Vec<RotationProblem>>,
}

/// A rotated secret that needs attention.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RotationProblem {
    /// Relative to the request's namespace.
    pub namespace: String,
    /// The path that rotates it, within its namespace.
    pub rotate_path: String,
    /// Why its last rotation failed, if it did.
    pub error: Option<String>,
    pub schedule_warning: Option<String>,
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
    pub continuous: Option<bool>,
}

/// `sys/storage/raft/snapshot-auto/status/NAME`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ScheduleStatus {
    pub last_snapshot_time: Option<String>,
    pub last_snapshot_error: String,
    pub last_retention_warning: String,
    pub last_snapshot_predates_rekey: Option<bool>,
    /// Why the leader cannot write segments; empty if it can.
    pub archive_error: Option<String>,
    /// A retained file that is lost or damaged; empty if the leader has found none.
    pub archive_damage: Option<String>,
    /// Until when files stay that the present retention does not cover.
    pub retention_held_until: Option<String>,
}

/// The settings of a schedule that say how much history it keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct ScheduleRetention {
    /// In seconds.
    pub interval: u64,
    pub retain: u32,
    pub continuous: bool,
}

impl ScheduleRetention {
    /// How far back its backups reach, in seconds.
    #[must_use]
    pub const fn period_s(self) -> u64 {
        self.interval.saturating_mul(self.retain as u64)
    }

    /// What a change to the new settings deletes, as the predicate of a sentence; `None` if it deletes nothing.
    #[must_use]
    pub fn shortening(self, new: Self) -> Option<String> {
        // Snapshots are counted, so a longer interval does not keep the existing ones.
        let is_counted_down = !new.continuous && (self.continuous || new.retain < self.retain);
        (is_counted_down || new.period_s() < self.period_s())
            .then(|| format!("shortens the history from {self} to {new}"))
    }
}

impl fmt::Display for ScheduleRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.period_s();
        let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
        let (size, unit) = units
            .into_iter()
            .find(|(size, _)| seconds.is_multiple_of(*size) && seconds > *size)
            .unwrap_or((1, "seconds"));
        match (self.continuous, seconds / size) {
            (true, count) => write!(f, "every point of {count} {unit}"),
            (false, count) => write!(f, "{} snapshot(s) in {count} {unit}", self.retain),
        }
    }
}

/// `sys/storage/raft/snapshot-auto/probe/NAME`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SnapshotProbe {
    /// Empty if no damage was found in the newest snapshot.
    pub error: String,
    /// Only for a continuous backup.
    pub archive: Option<ArchiveProbe>,
}

/// What the destination of a continuous backup has from its newest base on.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ArchiveProbe {
    Failed {
        error: String,
    },
    Found {
        /// The last point that can be restored.
        time: String,
        index: u64,
        /// The age of the oldest change after it; 0 if there is none.
        lag_ms: u64,
    },
}

/// `sys/ceremonies`.
#[derive(Debug, Serialize, Deserialize)]
pub struct CeremonyOverview {
    pub initialized: bool,
    /// A sealed node knows only of an unseal and a recovery.
    pub sealed: bool,
    pub has_leader: bool,
    /// Each has a `ceremony`. Its fingerprint covers fields that a tool may not know, so it has no type.
    pub pending: Vec<Json>,
    /// The IDs of the last completed ceremonies.
    pub completed: Vec<Json>,
    /// Members that do not answer or are quarantined, and so may be sealed.
    pub unavailable_nodes: Option<Vec<u64>>,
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
    pub backup: Option<BackupAccess>,
}

/// Whether today's holders can open the newest scheduled snapshot without their passkeys.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupAccess {
    pub opens: bool,
    /// Holders with a recent proof that was not made with a passkey.
    pub recovery_keys: u64,
    pub threshold: u64,
    pub obstacles: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HolderCustody {
    pub share: u8,
    pub name: Option<String>,
    pub recent: bool,
    pub recovery_recent: Option<bool>,
}

/// `sys/gameday/results`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rehearsals {
    /// Newest first.
    pub results: Vec<RehearsalResult>,
}

/// It is also stored, so its fields are part of the data format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RehearsalResult {
    pub plan: String,
    pub rehearsed: String,
    pub verdict: String,
    pub rto_ms: Option<u64>,
    pub rpo_ms: Option<u64>,
    pub report_sha256: String,
    pub time: String,
    pub operator: String,
}

/// `sys/migration`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MigrationStatus {
    /// `none`, `running` or `finishing`.
    pub state: String,
    /// The outcome of the last run. Present together with the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<String>,
    /// The paths whose clients are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Vec<String>>,
    /// `None` from a server that predates the setting, and so differs from Vault.
    pub create_update: Option<CreateUpdateStatus>,
    /// The external plugins whose mounts can move, each as `secret/NAME` or `auth/NAME`. `None` from a server that runs none.
    pub plugins: Option<Vec<String>>,
}

/// `create_update` in the response of `sys/migration`. While the setting is on, its lists are empty.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreateUpdateStatus {
    /// The value of the setting.
    pub as_vault: bool,
    /// Whether all nodes support the setting.
    pub can_switch: bool,
    /// The routes on which the cluster differs from Vault.
    pub routes: Vec<SwitchedRoute>,
    /// The rules of all namespaces that turning the setting on affects.
    pub affected: Vec<AffectedRule>,
    /// False if there may be more such rules.
    pub complete: bool,
}

/// A route on which the setting decides the capability of a first write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchedRoute {
    /// The type of its mount, after `auth/` for an auth method.
    pub kind: String,
    /// Its pattern within the mount.
    pub pattern: String,
    /// Whether Vault requires `create` for a first write, or else `update`.
    pub vault_requires_create: bool,
}

/// What turning the setting on does to the first writes of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchEffect {
    /// The rule begins to allow them.
    Wider,
    /// The rule no longer allows them.
    Narrower,
    /// They no longer need one of the factors of its control group.
    ApprovalBypassed,
    /// They need a further factor.
    ApprovalAdded,
}

/// One effect of the setting on one rule.
#[derive(Debug, Serialize, Deserialize)]
pub struct AffectedRule {
    /// The namespace of the policy, with a trailing slash; empty for the root namespace.
    pub namespace: String,
    /// The name of the policy.
    pub policy: String,
    /// The pattern of the rule.
    pub path: String,
    /// The effect.
    pub effect: SwitchEffect,
    /// The first route with this effect, relative to the namespace.
    pub route: String,
}

/// How far the rotation of the cluster CA is. It is also stored, so append variants only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CaPhase {
    #[default]
    None,
    /// Nodes trust both CAs.
    Prepared,
    /// They get certificates of the new one.
    Switched,
    /// They distrust the old one.
    Finished,
    /// They get certificates of the old one again.
    RollingBack,
    /// They distrust the new one.
    RolledBack,
}

/// `sys/rotate/ca`.
#[derive(Debug, Serialize, Deserialize)]
pub struct CaRotationStatus {
    pub phase: CaPhase,
    /// The members that have not done their part of this phase, each with the reason.
    pub waiting_for: BTreeMap<u64, String>,
    /// What clients should trust now.
    pub ca_pem: String,
    /// Whether the new CA's certificates are also valid for clients that trust only the old one.
    pub cross_signed: bool,
}
