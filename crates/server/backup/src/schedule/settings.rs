//! The settings of a snapshot schedule: their fields, their checks and their stored form.

use super::storage::{self, StoredBucket, StoredCloud};
use holdfast_barrier::{Appended, FormatGate, RestoreId, Stored, Txn, TxnError};
use holdfast_contract::fields::public;
use holdfast_contract::{Call, Field, FieldKind, Refusal};
use holdfast_wire::{ScheduleConfig, ScheduleRetention, response};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Minimum interval of a snapshot schedule in seconds.
const INTERVAL_S_MIN: u64 = 60;
/// Maximum interval in seconds between the base snapshots of a continuous backup.
const BASE_INTERVAL_S_MAX: u64 = 7 * 24 * 3600;
/// Maximum time in seconds that a continuous backup retains.
const WINDOW_S_MAX: u64 = 90 * 24 * 3600;
/// Maximum number of snapshots that a schedule retains.
const RETAIN_MAX: i64 = 10_000;
/// Maximum length in bytes of a snapshot schedule's name and of each of its prefixes.
const TEXT_BYTES_MAX: usize = 200;

pub(crate) const NAME: Field = public("name", FieldKind::Text, "Name of the schedule.").in_path();
pub(super) const SETTINGS: [Field; 31] = [
    NAME,
    public("interval", FieldKind::Duration, "Time between snapshots, at least a minute."),
    public(
        "retain",
        FieldKind::Integer,
        "Number of snapshots to keep; 1 by default. A continuous backup keeps this many intervals.",
    ),
    public(
        "continuous",
        FieldKind::Boolean,
        "Also archive every change, so that any point in time can be restored.",
    ),
    public(
        "prune",
        FieldKind::Boolean,
        "Delete now what the new retention does not cover. Otherwise, existing files stay for the old period.",
    ),
    public(
        "storage_type",
        FieldKind::Text,
        "`local` for the snapshot directory of the leader, `aws-s3`, `azure-blob` or `google-gcs`.",
    )
    .one_of(&["local", "aws-s3", "azure-blob", "google-gcs"]),
    public(
        "path_prefix",
        FieldKind::Text,
        "Subdirectory of the node's snapshot directory, or key prefix in the bucket.",
    ),
    public(
        "file_prefix",
        FieldKind::Text,
        "File name prefix; `holdfast-` and the name of the schedule by default.",
    ),
    public("aws_s3_bucket", FieldKind::Text, "Name of the bucket."),
    public("aws_s3_region", FieldKind::Text, "Region of the bucket; `us-east-1` by default."),
    public(
        "aws_s3_endpoint",
        FieldKind::Text,
        "Endpoint URL of S3-compatible storage other than AWS.",
    ),
    public(
        "aws_s3_force_path_style",
        FieldKind::Boolean,
        "Use path-style URLs. They are the default with `aws_s3_endpoint`.",
    ),
    public(
        "aws_s3_virtual_hosted_style",
        FieldKind::Boolean,
        "Put the bucket's name before the host of `aws_s3_endpoint`, for stores that require that.",
    ),
    public(
        "aws_access_key_id",
        FieldKind::Text,
        "AWS access key ID. Without a key, the leader's AWS identity is used.",
    ),
    Field::new("aws_secret_access_key", FieldKind::Text, "AWS secret access key."),
    Field::new("aws_session_token", FieldKind::Text, "AWS session token of temporary credentials."),
    public(
        "aws_s3_server_side_encryption",
        FieldKind::Boolean,
        "Use server-side encryption with S3 managed keys (AES256).",
    ),
    public("aws_s3_enable_kms", FieldKind::Boolean, "Use server-side encryption with a KMS key."),
    public("aws_s3_kms_key", FieldKind::Text, "ID of the KMS key; the default key if empty."),
    public(
        "aws_s3_disable_tls",
        FieldKind::Boolean,
        "Not supported: use an endpoint with http:// on this host.",
    ),
    public("azure_account_name", FieldKind::Text, "Name of the storage account."),
    public("azure_container_name", FieldKind::Text, "Name of the container."),
    Field::new(
        "azure_account_key",
        FieldKind::Text,
        "Key of the storage account. Without a key, the leader's Azure identity is used.",
    ),
    public(
        "azure_auth_mode",
        FieldKind::Text,
        "`shared` for the key, `managed` for a managed identity, or `environment` for any Azure identity of the leader.",
    ),
    public(
        "azure_client_id",
        FieldKind::Text,
        "Client ID of the identity, if the leader has several.",
    ),
    public(
        "azure_blob_environment",
        FieldKind::Text,
        "Azure cloud; `AzurePublicCloud` by default.",
    ),
    public(
        "azure_endpoint",
        FieldKind::Text,
        "URL of the storage account, such as that of an emulator.",
    ),
    public("google_gcs_bucket", FieldKind::Text, "Name of the bucket."),
    Field::new(
        "google_service_account_key",
        FieldKind::Text,
        "JSON key of a service account. Without a key, the leader's Google identity is used.",
    ),
    public("google_endpoint", FieldKind::Text, "Endpoint URL in place of Google's."),
    public(
        "google_disable_tls",
        FieldKind::Boolean,
        "Not supported: use an endpoint with http:// on this host.",
    ),
];

/// Settings of scheduled snapshots.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) interval_s: u64,
    pub(crate) retain: u32,
    /// Folder or beginning of the names, without slashes around it.
    pub(crate) path_prefix: String,
    pub(crate) file_prefix: String,
    /// The bucket in S3. Without it and `cloud`, the node's directory is used.
    pub(super) bucket: Option<StoredBucket>,
    /// When the settings were last written, milliseconds since the Unix epoch.
    set_ms: u64,
    after_restore: RestoreId,
    pub(crate) continuous: bool,
    /// Whether it was ever continuous, so that retention must look for segments.
    pub(crate) has_segments: bool,
    pub(super) is_virtual_hosted: bool,
    pub(super) cloud: Option<StoredCloud>,
}

impl Stored for Schedule {
    const VERSION: u8 = 4;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::RESTORE_IDS, members: &["after_restore"] },
        Appended {
            format: FormatGate::CONTINUOUS_BACKUP,
            members: &["continuous", "has_segments"],
        },
        Appended {
            format: FormatGate::MORE_OBJECT_STORES,
            members: &["is_virtual_hosted", "cloud"],
        },
    ];
}

impl Schedule {
    /// The start of the paths of its files.
    pub(crate) fn prefix(&self) -> String {
        match self.path_prefix.as_str() {
            "" => self.file_prefix.clone(),
            folder => format!("{folder}/{}", self.file_prefix),
        }
    }

    pub(crate) fn segment_folder(&self, txn: &Txn) -> Result<String, TxnError> {
        Ok(format!("{}.{}/", self.prefix(), txn.cluster_fingerprint()?))
    }

    /// How far back its backups reach.
    pub(crate) fn window_ms(&self) -> u64 {
        self.retention().period_s().saturating_mul(1000)
    }

    /// Whether both take the same files for their own.
    pub(crate) fn claims_files_of(&self, other: &Self) -> bool {
        self.has_prefix_of(other) && self.store() == other.store()
    }

    /// Whether they would do so in the same store.
    pub(crate) fn has_prefix_of(&self, other: &Self) -> bool {
        // A directory ignores repeated slashes.
        let parts = |schedule: &Self| {
            let folders = schedule.path_prefix.split('/').filter(|part| !part.is_empty());
            (folders.collect::<Vec<_>>().join("/"), schedule.file_prefix.clone())
        };
        parts(self) == parts(other)
    }

    pub(crate) const fn retention(&self) -> ScheduleRetention {
        ScheduleRetention {
            interval: self.interval_s,
            retain: self.retain,
            continuous: self.continuous,
        }
    }

    pub(super) fn check(&self, txn: &Txn) -> Result<(), Refusal> {
        if self.continuous && self.interval_s > BASE_INTERVAL_S_MAX {
            return Err(Refusal::field(
                "interval",
                "must be at most 7 days in a continuous backup",
            ));
        }
        if self.continuous && self.window_ms() > WINDOW_S_MAX * 1000 {
            return Err(Refusal::field(
                "retain",
                "times the interval must be at most 90 days in a continuous backup; keep older snapshots with a second schedule",
            ));
        }
        self.check_storage(txn)
    }

    /// Whether a write could have stored it.
    pub(super) fn is_valid(&self, txn: &Txn) -> bool {
        self.interval_s >= INTERVAL_S_MIN
            && self.retain > 0
            && path_fault(&self.path_prefix, true)
                .or_else(|| path_fault(&self.file_prefix, false))
                .is_none()
            && self.check(txn).is_ok()
    }

    /// Whether it stopped because a snapshot was restored since. The restored cluster may be a copy, which must not delete the
    /// backups of the other one.
    pub(crate) fn is_paused(&self, txn: &Txn) -> bool {
        txn.predates_restore(self.after_restore, self.set_ms)
    }

    /// The settings as a read returns them, without secrets.
    pub(super) fn shown(&self) -> Json {
        let facts = ScheduleConfig {
            interval: self.interval_s,
            storage_type: self.storage_type().to_owned(),
            continuous: Some(self.continuous),
        };
        let mut data = json!({
            "retain": self.retain,
            "path_prefix": self.path_prefix,
            "file_prefix": self.file_prefix,
        });
        self.show_storage(&mut data);
        response(&facts, data)
    }

    /// The settings after a write. Omitted fields keep their values.
    pub(super) fn written(txn: &Txn, call: &Call, known: Option<&Self>) -> Result<Self, Refusal> {
        let name = call.param("name");
        // By default it is part of the files' names.
        if name.len() > TEXT_BYTES_MAX || !name.chars().all(is_plain) {
            let text = "must consist of at most 200 letters, digits and -_.";
            return Err(Refusal::field("name", text));
        }
        let text = |value: Option<&String>, default: &str| {
            value.map_or_else(|| default.to_owned(), Clone::clone)
        };
        let interval = call.fields.duration("interval").map(|time| time.as_secs());
        let interval_s = interval
            .or(known.map(|known| known.interval_s))
            .filter(|interval| *interval >= INTERVAL_S_MIN);
        let retain = call
            .fields
            .integer("retain")
            .unwrap_or_else(|| known.map_or(1, |known| known.retain.into()));
        let retain = u32::try_from(retain)
            .ok()
            .filter(|retain| (1..=RETAIN_MAX).contains(&i64::from(*retain)));
        // With the schedule's name, so that schedules do not delete each other's snapshots.
        let file_prefix = text(known.map(|known| &known.file_prefix), &format!("holdfast-{name}"));
        let continuous = call
            .fields
            .boolean("continuous")
            .unwrap_or(known.is_some_and(|known| known.continuous));
        let (bucket, is_virtual_hosted, cloud) = storage::written(call, known)?;
        Ok(Self {
            interval_s: interval_s
                .ok_or_else(|| Refusal::field("interval", "must be at least a minute"))?,
            retain: retain.ok_or_else(|| Refusal::field("retain", "must be 1 to 10000"))?,
            path_prefix: plain_path(
                call,
                "path_prefix",
                &text(known.map(|known| &known.path_prefix), ""),
                true,
            )?,
            file_prefix: plain_path(call, "file_prefix", &file_prefix, false)?,
            bucket,
            set_ms: txn.stamp_ms(),
            after_restore: txn.restore_id(),
            continuous,
            has_segments: continuous || known.is_some_and(|known| known.has_segments),
            is_virtual_hosted,
            cloud,
        })
    }
}

/// Whether a character needs no encoding in names of files.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}

/// A file prefix of characters that need no encoding, or with `slashes` a folder.
fn plain_path(call: &Call, name: &str, default: &str, slashes: bool) -> Result<String, Refusal> {
    let Some(text) = call.fields.text(name) else {
        return Ok(default.to_owned());
    };
    let text = text.trim_end_matches('/');
    path_fault(text, slashes)
        .map_or_else(|| Ok(text.to_owned()), |why| Err(Refusal::field(name, why)))
}

fn path_fault(text: &str, slashes: bool) -> Option<&'static str> {
    let is_allowed = |c: char| is_plain(c) || slashes && !c.is_control() && !"\\?#".contains(c);
    let starts_with_dot = text.split('/').any(|part| part.starts_with('.'));
    Some(if text.starts_with('/') {
        "must not begin with a slash: it is a folder in the node's snapshot directory, or in the bucket"
    } else if text.contains(":/") {
        "must be a folder, not a URL; the CLI knows the stores s3://, az:// and gs://"
    } else if text.len() <= TEXT_BYTES_MAX && text.chars().all(is_allowed) && !starts_with_dot {
        return None;
    } else if slashes {
        "must have at most 200 bytes, no backslash, ?, # or control character, and no part that begins with a dot"
    } else {
        "must consist of letters, digits and -_. and not begin with a dot"
    })
}
