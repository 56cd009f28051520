//! The settings of a snapshot schedule: their fields, their checks and their stored form.

use holdfast_barrier::{Appended, FormatGate, RestoreId, Stored, Txn, TxnError};
use holdfast_connectors::aws::{Key, s3::Bucket};
use holdfast_contract::fields::public;
use holdfast_contract::{Call, Field, FieldKind, Refusal};
use holdfast_wire::{ScheduleConfig, response};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Minimum interval of a snapshot schedule in seconds.
const INTERVAL_S_MIN: u64 = 60;
/// Maximum interval in seconds between the base snapshots of a continuous backup.
const BASE_INTERVAL_S_MAX: u64 = 7 * 24 * 3600;
/// Maximum time in seconds that a continuous backup retains. A restore lists all its segments.
const WINDOW_S_MAX: u64 = 90 * 24 * 3600;
/// Maximum number of snapshots that a schedule retains.
const RETAIN_MAX: i64 = 10_000;
/// Maximum length in bytes of a snapshot schedule's name and of each of its prefixes. Bucket
/// settings may be ten times as long.
const TEXT_BYTES_MAX: usize = 200;

pub(crate) const NAME: Field = public("name", FieldKind::Text, "Name of the schedule.").in_path();
pub(super) const SETTINGS: [Field; 18] = [
    NAME,
    public(
        "interval",
        FieldKind::Duration,
        "Time between snapshots, at least a minute.",
    ),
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
        "storage_type",
        FieldKind::Text,
        "`local` for the snapshot directory of the leader, or `aws-s3`.",
    )
    .one_of(&["local", "aws-s3"]),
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
    public(
        "aws_s3_region",
        FieldKind::Text,
        "Region of the bucket; `us-east-1` by default.",
    ),
    public(
        "aws_s3_endpoint",
        FieldKind::Text,
        "Endpoint URL of S3-compatible storage other than AWS.",
    ),
    public(
        "aws_s3_force_path_style",
        FieldKind::Boolean,
        "Use path-style URLs. They are always used with `aws_s3_endpoint`.",
    ),
    public(
        "aws_access_key_id",
        FieldKind::Text,
        "AWS access key ID. Without a key, the leader's AWS identity is used.",
    ),
    Field::new(
        "aws_secret_access_key",
        FieldKind::Text,
        "AWS secret access key.",
    ),
    Field::new(
        "aws_session_token",
        FieldKind::Text,
        "AWS session token of temporary credentials.",
    ),
    public(
        "aws_s3_server_side_encryption",
        FieldKind::Boolean,
        "Use server-side encryption with S3 managed keys (AES256).",
    ),
    public(
        "aws_s3_enable_kms",
        FieldKind::Boolean,
        "Use server-side encryption with a KMS key.",
    ),
    public(
        "aws_s3_kms_key",
        FieldKind::Text,
        "ID of the KMS key; the default key if empty.",
    ),
    public(
        "aws_s3_disable_tls",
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
    /// The bucket; `None` for the node's directory.
    bucket: Option<StoredBucket>,
    /// When the settings were last written, milliseconds since the Unix epoch.
    set_ms: u64,
    after_restore: RestoreId,
    pub(crate) continuous: bool,
    /// Whether it was ever continuous, so that retention must look for segments.
    pub(crate) has_segments: bool,
}

impl Stored for Schedule {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::RESTORE_IDS,
            members: &["after_restore"],
        },
        Appended {
            format: FormatGate::CONTINUOUS_BACKUP,
            members: &["continuous", "has_segments"],
        },
    ];
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredBucket {
    name: String,
    region: String,
    endpoint: String,
    path_style: bool,
    key_id: String,
    secret: String,
    session: String,
    /// See [`Bucket::encryption`].
    encryption: String,
    kms_key: String,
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

    /// How far back a continuous backup can be restored.
    pub(crate) fn window_ms(&self) -> u64 {
        self.interval_s
            .saturating_mul(u64::from(self.retain) * 1000)
    }

    /// Differs if files go to another place.
    pub(super) fn location(&self) -> (String, Option<(&String, &String)>) {
        (
            self.prefix(),
            self.bucket
                .as_ref()
                .map(|bucket| (&bucket.endpoint, &bucket.name)),
        )
    }

    pub(super) fn check(&self, txn: &mut Txn) -> Result<(), Refusal> {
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
        let Some(bucket) = self.bucket() else {
            return Ok(());
        };
        // A leader of an earlier version has no cloud identity, so its snapshots would fail.
        if bucket.key.id.is_empty() && !txn.supports(FormatGate::CLOUD_IDENTITY)? {
            return Err(TxnError::NeedsUpgrade("aws_access_key_id").into());
        }
        bucket
            .check()
            .map_err(|why| Refusal::Invalid(why.to_string()))
    }

    /// Whether it stopped because a snapshot was restored since. The restored cluster may be a copy, which must not delete the
    /// backups of the other one.
    pub(crate) fn is_paused(&self, txn: &Txn) -> bool {
        txn.predates_restore(self.after_restore, self.set_ms)
    }

    /// The bucket; `None` for the node's directory.
    pub(crate) fn bucket(&self) -> Option<Bucket> {
        let stored = self.bucket.clone()?;
        Some(Bucket {
            key: Key {
                id: stored.key_id,
                secret: Zeroizing::new(stored.secret),
                token: Zeroizing::new(stored.session),
            },
            region: stored.region,
            name: stored.name,
            endpoint: stored.endpoint,
            path_style: stored.path_style,
            encryption: stored.encryption,
            kms_key: stored.kms_key,
        })
    }

    /// The settings as a read returns them, without secrets.
    pub(super) fn shown(&self) -> Json {
        let storage_type = if self.bucket.is_some() {
            "aws-s3"
        } else {
            "local"
        };
        let facts = ScheduleConfig {
            interval: self.interval_s,
            storage_type: storage_type.to_owned(),
            continuous: Some(self.continuous),
        };
        let mut data = json!({
            "retain": self.retain,
            "path_prefix": self.path_prefix,
            "file_prefix": self.file_prefix,
        });
        if let Some(bucket) = &self.bucket {
            data["aws_s3_bucket"] = bucket.name.as_str().into();
            data["aws_s3_region"] = bucket.region.as_str().into();
            data["aws_s3_endpoint"] = bucket.endpoint.as_str().into();
            data["aws_s3_force_path_style"] = bucket.path_style.into();
            data["aws_access_key_id"] = bucket.key_id.as_str().into();
            data["aws_s3_server_side_encryption"] = (bucket.encryption == "AES256").into();
            data["aws_s3_enable_kms"] = (bucket.encryption == "aws:kms").into();
            data["aws_s3_kms_key"] = bucket.kms_key.as_str().into();
        }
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
        let interval_s = interval.or(known.map(|known| known.interval_s));
        let interval_s = interval_s.filter(|interval| *interval >= INTERVAL_S_MIN);
        let retain = call.fields.integer("retain");
        let retain = retain.unwrap_or_else(|| known.map_or(1, |known| known.retain.into()));
        let retain = u32::try_from(retain)
            .ok()
            .filter(|retain| (1..=RETAIN_MAX).contains(&i64::from(*retain)));
        // With the schedule's name, so that schedules do not delete each other's snapshots.
        let file_prefix = text(
            known.map(|known| &known.file_prefix),
            &format!("holdfast-{name}"),
        );
        let continuous = call
            .fields
            .boolean("continuous")
            .unwrap_or(known.is_some_and(|known| known.continuous));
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
            bucket: bucket(call, known)?,
            set_ms: txn.stamp_ms(),
            after_restore: txn.restore_id(),
            continuous,
            has_segments: continuous || known.is_some_and(|known| known.has_segments),
        })
    }
}

/// Whether a character needs no encoding in names of files.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}

/// A part of a path, of characters that need no encoding.
fn plain_path(call: &Call, name: &str, default: &str, slashes: bool) -> Result<String, Refusal> {
    let Some(text) = call.fields.text(name) else {
        return Ok(default.to_owned());
    };
    let text = text.trim_end_matches('/');
    if text.starts_with('/') {
        let text = "must not begin with a slash: it is a folder in the node's snapshot directory, or in the bucket";
        return Err(Refusal::field(name, text));
    }
    let is_allowed = |c: char| is_plain(c) || slashes && c == '/';
    let starts_with_dot = text.split('/').any(|part| part.starts_with('.'));
    if text.len() > TEXT_BYTES_MAX || !text.chars().all(is_allowed) || starts_with_dot {
        let text = "must consist of letters, digits and -_. and not begin with a dot";
        return Err(Refusal::field(name, text));
    }
    Ok(text.to_owned())
}

fn bucket(call: &Call, known: Option<&Schedule>) -> Result<Option<StoredBucket>, Refusal> {
    let known = known.and_then(|known| known.bucket.clone());
    let is_s3 = match call.fields.text("storage_type") {
        Some("local") => false,
        Some("aws-s3") => true,
        None => known.is_some(),
        Some(_) => {
            return Err(Refusal::field("storage_type", "must be local or aws-s3"));
        }
    };
    if !is_s3 {
        return Ok(None);
    }
    let mut bucket = known.unwrap_or_default();
    for (name, value) in [
        ("aws_s3_bucket", &mut bucket.name),
        ("aws_s3_region", &mut bucket.region),
        ("aws_s3_endpoint", &mut bucket.endpoint),
        ("aws_access_key_id", &mut bucket.key_id),
        ("aws_secret_access_key", &mut bucket.secret),
        ("aws_session_token", &mut bucket.session),
        ("aws_s3_kms_key", &mut bucket.kms_key),
    ] {
        if let Some(given) = call.fields.text(name) {
            if given.len() > 10 * TEXT_BYTES_MAX {
                return Err(Refusal::field(name, "is too long"));
            }
            given.clone_into(value);
        }
    }
    if let Some(path_style) = call.fields.boolean("aws_s3_force_path_style") {
        bucket.path_style = path_style;
    }
    let given = |name| call.fields.boolean(name);
    let encryption = match (
        given("aws_s3_enable_kms"),
        given("aws_s3_server_side_encryption"),
    ) {
        (None, None) => None,
        (Some(true), _) => Some("aws:kms"),
        (_, Some(true)) => Some("AES256"),
        _ => Some(""),
    };
    if let Some(encryption) = encryption {
        encryption.clone_into(&mut bucket.encryption);
    }
    if given("aws_s3_disable_tls") == Some(true) {
        let text = "is not supported; use an aws_s3_endpoint with http:// on this host";
        return Err(Refusal::field("aws_s3_disable_tls", text));
    }
    if bucket.key_id.is_empty() != bucket.secret.is_empty() {
        let text = "must be set together with aws_secret_access_key";
        return Err(Refusal::field("aws_access_key_id", text));
    }
    Ok(Some(bucket))
}
