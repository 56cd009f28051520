//! The responses about deleted mounts, and about what a restore changes.

use serde::{Deserialize, Serialize};
use std::fmt;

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

/// `sys/restore/mount`.
#[derive(Debug, Serialize, Deserialize)]
pub struct MountRestore {
    /// `None` in a dry run.
    pub id: Option<String>,
    pub namespace: String,
    pub path: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub records: usize,
    pub copied: usize,
    pub complete: bool,
}

/// `sys/restore/policy`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedPolicy {
    pub path: String,
    pub policy: String,
    pub expiration: Option<String>,
    pub cas_required: bool,
}

/// `sys/restore/resume`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MountResume {
    pub was_paused: bool,
    /// The original and its resumed copies.
    pub others: Vec<String>,
    /// Serial numbers that only another of these mounts has revoked.
    pub lost_revocations: Vec<String>,
    pub lost_revocation_count: usize,
    /// Transit key versions and CA keys that only another of these mounts has.
    pub lost_keys: Vec<String>,
    pub lost_key_count: usize,
    /// Transit key versions and issuers that another of these mounts has disabled or deleted.
    pub revived_keys: Option<Vec<String>>,
    pub revived_key_count: Option<usize>,
}

/// `sys/restore/preview`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RestorePreview {
    /// The most important first.
    pub differences: Vec<RestoreDifference>,
    /// Whether the list has all of them.
    pub complete: bool,
    /// The mounts and policies of the snapshot that were deleted or changed since, and that can be brought back online.
    pub partial: Vec<String>,
    /// Those parts that only a full restore brings back.
    pub only_full: Vec<String>,
    /// Whether the snapshot needs other key shares than the present ones.
    pub shares_changed: bool,
    /// Whether the restored cluster has the root key of its `before-restore` file.
    pub opens_old_state: bool,
    /// Whether the snapshot is from before a rotation of the CA or the audit key.
    pub predates_rotation: Option<bool>,
    /// The number of leases that keep a later expiry than the snapshot's. `None` if the restore can carry nothing over.
    pub renewed_leases: Option<usize>,
}

impl RestorePreview {
    /// What follows from the differences, in sentences.
    #[must_use]
    pub fn conclusions(&self) -> Vec<String> {
        let (partial, only_full) = (self.partial.join(", "), self.only_full.join(", "));
        let online = "`undelete` for a deleted mount, otherwise `restore --mount` or `--policy`";
        let would_do = self.complete && only_full.is_empty();
        let all = [
            (!self.complete, "The comparison is incomplete: there are too many records or differences.".to_owned()),
            (self.complete && self.differences.is_empty() && self.renewed_leases <= Some(0), "Nothing that was compared differs.".to_owned()),
            (self.renewed_leases > Some(0), format!("Leases that were renewed since keep their later expiry: {}.", self.renewed_leases.unwrap_or_default())),
            (self.differences.iter().any(|one| (one.topic, one.effect) == (RecordTopic::Leases, RestoreEffect::Reverted)), "The reverted leases get their earlier expiry back. If that has passed, the unseal revokes their accounts.".to_owned()),
            (self.renewed_leases.is_none(), "Snapshot schedules are rolled back with their retention, and transit may reuse the numbers of discarded key versions.".to_owned()),
            (true, "Not compared: audit devices, quotas, password policies, secrets sync, plugins and what their records mean, and deleted mounts that only the snapshot retains.".to_owned()),
            (would_do && !partial.is_empty(), format!("A partial restore would do, without an outage ({online}): {partial}")),
            (would_do && partial.is_empty() && !self.differences.is_empty(), "No mount or policy of the snapshot was deleted or changed, so a partial restore has nothing to bring back.".to_owned()),
            (!would_do && !partial.is_empty(), format!("A partial restore brings these back, without an outage ({online}): {partial}")),
            (!only_full.is_empty(), format!("Only a full restore brings back the earlier state of: {only_full}")),
            (self.shares_changed, "The snapshot needs the key shares from before a rekey, not the present ones. The restore needs --force.".to_owned()),
            (self.shares_changed, "Holders and automatic seals that were removed since come back, so remove them again. If the snapshot's holders cannot unseal, the way back is to restore the before-restore file into a new cluster.".to_owned()),
            (self.predates_rotation == Some(true), "The snapshot is from before a rotation of the CA or the audit key, so a thief of the retired keys could have written it. The restore needs --force, and backups stay paused until those keys are replaced again.".to_owned()),
            (!self.opens_old_state, "The root key has changed since the snapshot, so the restored cluster cannot take discarded mounts from its before-restore file.".to_owned()),
        ];
        all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

/// What a restore does to one kind of record in one place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreDifference {
    pub topic: RecordTopic,
    pub effect: RestoreEffect,
    /// A namespace or a mount.
    pub path: String,
    pub count: u64,
    /// The first few, if they are not confidential.
    pub names: Vec<String>,
}

/// What records are to an operator, the most important first. Follow-ups store the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordTopic {
    KeyVersions,
    Keys,
    Revocations,
    Incidents,
    AuthMethods,
    Logins,
    Mfa,
    Entities,
    Connections,
    Namespaces,
    Mounts,
    Policies,
    Groups,
    Leases,
    LimitedRoles,
    Credentials,
    Certificates,
    TotpKeys,
    Secrets,
    PluginRecords,
    StaticRoles,
    Settings,
    /// Indexes and statistics, which are not reported.
    Bookkeeping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreEffect {
    /// They were created after the snapshot.
    Discarded,
    /// They were changed after it.
    Reverted,
    /// They were deleted after it.
    Revived,
}

impl fmt::Display for RestoreDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = match self.topic {
            RecordTopic::KeyVersions => "transit key versions",
            RecordTopic::Keys => "CA keys",
            RecordTopic::Revocations => "certificate revocations",
            RecordTopic::Incidents => "open incidents",
            RecordTopic::Logins => "logins (users, groups and roles)",
            RecordTopic::Entities => "entities",
            RecordTopic::AuthMethods => "auth methods",
            RecordTopic::Mfa => "MFA settings and enrollments",
            RecordTopic::Connections => "connection settings and root passwords",
            RecordTopic::Namespaces => "namespaces",
            RecordTopic::Mounts => "secrets engines",
            RecordTopic::Policies => "policies",
            RecordTopic::Groups => "identity groups",
            RecordTopic::Leases => "leases",
            RecordTopic::LimitedRoles => "secret IDs with a use limit, by role",
            RecordTopic::Credentials => "secret IDs or devices",
            RecordTopic::Certificates => "records of issued certificates",
            RecordTopic::TotpKeys => "TOTP keys",
            RecordTopic::Secrets => "KV secrets",
            RecordTopic::PluginRecords => "records of plugins",
            RecordTopic::StaticRoles => "static roles and library accounts",
            RecordTopic::Settings | RecordTopic::Bookkeeping => "other roles and settings",
        };
        let place = if self.path.is_empty() { "the root namespace" } else { &self.path };
        write!(f, "{:?} in {place}: {topic}: {}", self.effect, self.count)?;
        if self.names.is_empty() {
            return Ok(());
        }
        let more = if self.count > self.names.len() as u64 { ", ..." } else { "" };
        write!(f, " ({}{more})", self.names.join(", "))
    }
}

impl RestoreDifference {
    /// Why it matters afterward, and what to do then. `None` if it is what a restore is for.
    #[must_use]
    pub fn follow_up(&self) -> Option<(&'static str, &'static str)> {
        use RecordTopic as Topic;
        use RestoreEffect::{Discarded, Reverted, Revived};
        Some(match (self.topic, self.effect) {
            (Topic::KeyVersions | Topic::Keys | Topic::TotpKeys, Discarded | Reverted) => (
                "other systems hold ciphertexts, certificates or codes of these keys",
                "restore the mount from the before-restore file: holdfast operator snapshot restore FILE --mount PATH --to PATH (if the root key had changed since the snapshot, restore that file into a new cluster instead)",
            ),
            (Topic::KeyVersions | Topic::Keys, Revived) => (
                "erased or disabled keys work again",
                "if that was intended, delete, trim or disable them again",
            ),
            (Topic::Revocations, Discarded | Reverted) => {
                ("these certificates are valid again", "revoke them again")
            }
            (Topic::Incidents, Discarded | Reverted) => {
                ("the leaked credentials may work again", "repeat holdfast incident revoke")
            }
            (
                Topic::AuthMethods
                | Topic::Namespaces
                | Topic::Logins
                | Topic::Entities
                | Topic::Groups
                | Topic::Policies,
                Revived | Reverted,
            ) => (
                "access that was removed, and old passwords, may work again",
                "repeat the deletions and changes that were intended",
            ),
            (Topic::Settings, Reverted | Revived) if self.path.contains("auth/") => {
                ("its roles may grant what was taken from them", "review them")
            }
            (Topic::Mfa, _) => (
                "logins may need no MFA code, or one of an old authenticator",
                "review the enforcements and enrollments",
            ),
            (Topic::Connections, Reverted) => (
                "the external system may refuse the old credential",
                "if it was rotated, configure it again, or restore the mount from the before-restore file",
            ),
            (Topic::Leases, Discarded) => {
                ("nothing revokes their accounts", "remove those accounts in the external system")
            }
            (Topic::Leases, Reverted) => (
                "their renewals are lost, so their accounts are revoked earlier than their clients expect",
                "have those clients fetch new credentials",
            ),
            (Topic::LimitedRoles | Topic::Credentials, Discarded) => {
                ("their clients cannot log in", "issue new ones")
            }
            (Topic::Certificates, Discarded) => (
                "they cannot be revoked by serial number",
                "to revoke one, pass its PEM as `certificate`",
            ),
            _ => return None,
        })
    }
}

/// `sys/restore/status`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RecoveryStatus {
    /// The leader has not finished its own work after a restore or a quorum recovery.
    pub repairing: bool,
    /// Times after which changes were lost that `differences` does not have.
    pub lost_after: Vec<String>,
    pub differences: Vec<RestoreDifference>,
    pub paused_mounts: Vec<String>,
    /// In seconds; `None` until an operator of an upgraded cluster has set it.
    pub deleted_mount_retention: Option<u64>,
    /// Set while retired shares are valid again: the holders and automatic seals that had been removed.
    pub revived_holders: Option<Vec<String>>,
    /// Whether a restore has undone the rotation of each key.
    pub exposed_ca: Option<bool>,
    pub exposed_audit_key: Option<bool>,
    /// Whether nodes trust two CAs.
    pub ca_rotation_unfinished: Option<bool>,
    /// Present or former members that may still do so.
    pub ca_unconfirmed_nodes: Option<Vec<u64>>,
}
