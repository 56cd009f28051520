//! Scheduled snapshots: their settings and results.

use super::archive_status::ArchiveStatus;
use holdfast_barrier::{Appended, FormatGate, Name, RestoreId, ScanGuard, Stored, Txn, TxnError};
use holdfast_connectors::aws::{Key, s3::Bucket};
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_types::rfc3339;
use holdfast_types::{Class, NamespaceId};
use holdfast_wire::{ScheduleConfig, ScheduleStatus, response};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of snapshot schedules.
const SCHEDULES_MAX: usize = 20;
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

const EXPOSED: &str = "paused, because a restore has put the cluster CA under keys from before a rotation; `holdfast operator check` lists the steps";

pub(super) const NAME: Field = public("name", FieldKind::Text, "Name of the schedule.").in_path();
const SETTINGS: [Field; 18] = [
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

/// Routes below `sys/`, as in Vault Enterprise.
pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "storage/raft/snapshot-auto/config",
        "Lists the automated snapshot schedules.",
        &[],
        &[SysMethod::list(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-auto/config/{name}",
        "Configures an automated snapshot schedule. The first snapshot is saved immediately.",
        &SETTINGS,
        &[
            SysMethod::read(read),
            SysMethod::write(write),
            SysMethod::delete(delete),
        ],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-auto/status/{name}",
        "Shows the last and the next automated snapshot.",
        &[NAME],
        &[SysMethod::read(read_status)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "storage/raft/snapshot-auto/run/{name}",
        "Saves an automated snapshot immediately.",
        &[NAME],
        &[SysMethod::write(run_now)],
    )
    .guard(Guard::Sudo),
];

/// Settings of scheduled snapshots.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(super) interval_s: u64,
    pub(crate) retain: u32,
    /// Folder or beginning of the names, without slashes around it.
    pub(crate) path_prefix: String,
    pub(crate) file_prefix: String,
    /// The bucket; `None` for the node's directory.
    bucket: Option<StoredBucket>,
    /// When the settings were last written, milliseconds since the Unix epoch.
    set_ms: u64,
    after_restore: RestoreId,
    pub(super) continuous: bool,
    /// Whether it was ever continuous, so that retention must look for segments.
    pub(super) has_segments: bool,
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

/// Results of scheduled snapshots. Times are in milliseconds since the Unix epoch, 0 = never.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) created_ms: u64,
    next_ms: u64,
    /// When the snapshot that is being saved began.
    running_ms: u64,
    pub(super) running_url: String,
    /// The last attempt.
    start_ms: u64,
    end_ms: u64,
    /// Its error. If it succeeded: why older snapshots are left, or empty.
    error: String,
    /// Number of failures since the last success.
    failures: u32,
    /// The last complete snapshot, which was read back.
    pub(super) saved: Option<Saved>,
}

impl Stored for Status {
    const VERSION: u8 = 1;
}

/// A complete snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) url: String,
    /// Time of its state.
    pub(crate) time_ms: u64,
    pub(crate) index: u64,
    pub(crate) records: u64,
}

impl Schedule {
    /// The start of the paths of its files.
    pub(super) fn prefix(&self) -> String {
        match self.path_prefix.as_str() {
            "" => self.file_prefix.clone(),
            folder => format!("{folder}/{}", self.file_prefix),
        }
    }

    pub(super) fn segment_folder(&self, txn: &Txn) -> Result<String, TxnError> {
        Ok(format!("{}.{}/", self.prefix(), txn.cluster_fingerprint()?))
    }

    /// How far back a continuous backup can be restored.
    pub(super) fn window_ms(&self) -> u64 {
        self.interval_s
            .saturating_mul(u64::from(self.retain) * 1000)
    }

    /// Differs if files go to another place.
    fn location(&self) -> (String, Option<(&String, &String)>) {
        (
            self.prefix(),
            self.bucket
                .as_ref()
                .map(|bucket| (&bucket.endpoint, &bucket.name)),
        )
    }

    fn check(&self, txn: &mut Txn) -> Result<(), Refusal> {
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
    fn is_paused(&self, txn: &Txn) -> bool {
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
}

impl Status {
    /// Whether the last complete snapshot has other share sets than the cluster.
    fn predates_rekey(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        let saved = self.saved.as_ref();
        saved.map_or(Ok(false), |saved| {
            txn.has_rekeyed_since(saved.index, saved.time_ms)
        })
    }

    /// When the next snapshot is due: at once after a rekey or a rotation, unless it waits to repeat a failure.
    pub(super) fn due_ms(&self, txn: &mut Txn) -> Result<u64, TxnError> {
        let rotated_ms = txn.key_history()?.rotated_ms.min(txn.now_ms());
        let predates_rotation = self
            .saved
            .as_ref()
            .is_some_and(|saved| saved.time_ms < rotated_ms);
        if self.failures == 0 && (predates_rotation || self.predates_rekey(txn)?) {
            return Ok(self.next_ms.min(txn.now_ms()));
        }
        Ok(self.next_ms)
    }

    /// Notes that a snapshot begins. It stays due until it ends, so that another leader repeats it after a crash.
    pub(crate) fn begin(&mut self, now_ms: u64, url: &str) {
        self.running_ms = now_ms;
        url.clone_into(&mut self.running_url);
    }

    /// Notes the result and the time of the next snapshot. Failures are repeated sooner.
    pub(crate) fn end(
        &mut self,
        schedule: &Schedule,
        now_ms: u64,
        result: Result<(Saved, Option<String>), String>,
    ) {
        let interval_ms = schedule.interval_s.saturating_mul(1000);
        let started_ms = std::mem::take(&mut self.running_ms);
        self.running_url.clear();
        (self.start_ms, self.end_ms) = (started_ms, now_ms);
        match result {
            Ok((saved, warning)) => {
                self.saved = Some(saved);
                self.failures = 0;
                self.error = warning.unwrap_or_default();
                self.next_ms = started_ms.saturating_add(interval_ms).max(now_ms);
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                self.error = error;
                let wait_ms = 30_000u64 << self.failures.min(16);
                self.next_ms = now_ms.saturating_add(wait_ms.min(interval_ms));
            }
        }
    }
}

pub(super) fn root() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("snapshots")
}

fn configs() -> Name {
    root().with("config")
}

fn config_name(name: &str) -> Name {
    configs().with(name)
}

fn status_name(name: &str) -> Name {
    root().with("status").with(name)
}

pub(crate) fn load_status(txn: &mut Txn, name: &str) -> Result<Status, TxnError> {
    let status = txn.load::<Status>(&status_name(name))?;
    Ok(status.map_or_else(Status::default, |status| (*status).clone()))
}

pub(crate) fn store_status(txn: &mut Txn, name: &str, status: &Status) -> Result<(), TxnError> {
    txn.store(&status_name(name), status)
}

pub(crate) fn load(txn: &mut Txn, name: &str) -> Result<Option<Arc<Schedule>>, TxnError> {
    txn.load(&config_name(name))
}

fn names(txn: &mut Txn) -> Result<Vec<String>, TxnError> {
    let found = txn.list(&configs(), ScanGuard::PointInTime)?;
    Ok(found.into_iter().map(|child| child.segment).collect())
}

/// The schedule whose next snapshot has been due for the longest time. So one that is always due does not stop the others.
pub(crate) fn due(txn: &mut Txn) -> Result<Option<(String, Arc<Schedule>)>, TxnError> {
    if txn.is_outbound_paused()? || txn.key_history()?.is_exposed() {
        return Ok(None);
    }
    let mut due = Vec::new();
    for name in names(txn)? {
        let next_ms = load_status(txn, &name)?.due_ms(txn)?;
        if next_ms <= txn.now_ms()
            && let Some(schedule) = load(txn, &name)?
            && !schedule.is_paused(txn)
            && !schedule.continuous
        {
            due.push((next_ms, name, schedule));
        }
    }
    let first = due.into_iter().min_by_key(|(next_ms, ..)| *next_ms);
    Ok(first.map(|(_, name, schedule)| (name, schedule)))
}

/// The continuous schedules that are not paused. They save their own snapshots.
pub(super) fn continuous(txn: &mut Txn) -> Result<Vec<(String, Arc<Schedule>)>, TxnError> {
    let mut all = Vec::new();
    for name in names(txn)? {
        if let Some(schedule) = load(txn, &name)?
            && schedule.continuous
            && !schedule.is_paused(txn)
            && !txn.is_outbound_paused()?
            && !txn.key_history()?.is_exposed()
        {
            all.push((name, schedule));
        }
    }
    Ok(all)
}

/// The highest age of a schedule's newest snapshot, in milliseconds, and the number of schedules that fail. `None` without
/// schedules.
pub(crate) fn health(txn: &mut Txn) -> Result<Option<(u64, u64)>, TxnError> {
    let mut oldest_ms = None;
    let mut failing = 0;
    for name in names(txn)? {
        let status = load_status(txn, &name)?;
        let time_ms = status
            .saved
            .map_or(status.created_ms, |saved| saved.time_ms);
        oldest_ms = Some(oldest_ms.map_or(time_ms, |oldest: u64| oldest.min(time_ms)));
        let is_paused = load(txn, &name)?.is_some_and(|schedule| schedule.is_paused(txn));
        failing += u64::from(status.failures > 0 || is_paused);
    }
    let now_ms = txn.now_ms();
    Ok(oldest_ms.map(|oldest_ms| (now_ms.saturating_sub(oldest_ms), failing)))
}

/// Why the newest scheduled snapshot may not open with the active shares.
pub(crate) fn obstacle_for_holders(txn: &mut Txn) -> Result<Option<&'static str>, TxnError> {
    let mut all = Vec::new();
    for name in names(txn)? {
        all.push(load_status(txn, &name)?);
    }
    let time_ms = |status: &Status| Some(status.saved.as_ref()?.time_ms);
    let newest = all.into_iter().max_by_key(time_ms).unwrap_or_default();
    Ok(match time_ms(&newest) {
        None => Some("no schedule has saved a snapshot"),
        Some(time_ms) if txn.was_restored_since(time_ms) => {
            Some("no schedule has saved a snapshot since the restore")
        }
        Some(_) => newest
            .predates_rekey(txn)?
            .then_some("the newest scheduled snapshot is from before the last rekey"),
    })
}

/// Makes all schedules due, so that the newest backups have the present keys.
pub(crate) fn run_all(txn: &mut Txn) -> Result<(), TxnError> {
    for name in names(txn)? {
        let status = Status {
            next_ms: txn.now_ms(),
            ..load_status(txn, &name)?
        };
        store_status(txn, &name, &status)?;
    }
    Ok(())
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Reply::keys(names(ctx.txn)?)
}

fn known(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<Schedule>, Refusal> {
    ctx.require_root_namespace()?;
    load(ctx.txn, call.param("name"))?.ok_or(Refusal::NotFound)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let schedule = known(ctx, call)?;
    let storage_type = if schedule.bucket.is_some() {
        "aws-s3"
    } else {
        "local"
    };
    let facts = ScheduleConfig {
        interval: schedule.interval_s,
        storage_type: storage_type.to_owned(),
        continuous: Some(schedule.continuous),
    };
    let mut data = json!({
        "retain": schedule.retain,
        "path_prefix": schedule.path_prefix,
        "file_prefix": schedule.file_prefix,
    });
    if let Some(bucket) = &schedule.bucket {
        data["aws_s3_bucket"] = bucket.name.as_str().into();
        data["aws_s3_region"] = bucket.region.as_str().into();
        data["aws_s3_endpoint"] = bucket.endpoint.as_str().into();
        data["aws_s3_force_path_style"] = bucket.path_style.into();
        data["aws_access_key_id"] = bucket.key_id.as_str().into();
        data["aws_s3_server_side_encryption"] = (bucket.encryption == "AES256").into();
        data["aws_s3_enable_kms"] = (bucket.encryption == "aws:kms").into();
        data["aws_s3_kms_key"] = bucket.kms_key.as_str().into();
    }
    Ok(Reply::json(response(&facts, data)))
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

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let name = call.param("name");
    // By default it is part of the files' names.
    if name.len() > TEXT_BYTES_MAX || !name.chars().all(is_plain) {
        let text = "must consist of at most 200 letters, digits and -_.";
        return Err(Refusal::field("name", text));
    }
    let known = load(ctx.txn, name)?;
    if known.is_none() && names(ctx.txn)?.len() >= SCHEDULES_MAX {
        let text = format!("there are already {SCHEDULES_MAX} schedules");
        return Err(Refusal::Invalid(text));
    }
    let known = known.as_deref();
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
    let schedule = Schedule {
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
        set_ms: ctx.stamp_ms(),
        after_restore: ctx.txn.restore_id(),
        continuous,
        has_segments: continuous || known.is_some_and(|known| known.has_segments),
    };
    schedule.check(ctx.txn)?;
    if ctx.txn.key_history()?.is_exposed() {
        return Err(Refusal::Invalid(EXPOSED.to_owned()));
    }
    if known.is_some_and(|known| {
        !continuous || known.is_paused(ctx.txn) || known.location() != schedule.location()
    }) {
        ctx.txn.delete(&ArchiveStatus::name(name))?;
    }
    ctx.txn.store(&config_name(name), &schedule)?;
    let now_ms = ctx.now_ms();
    let mut status = load_status(ctx.txn, name)?;
    if status.created_ms == 0 {
        status.created_ms = now_ms;
    }
    // At once, so that wrong settings are noticed.
    status.next_ms = now_ms;
    store_status(ctx.txn, name, &status)?;
    Ok(Reply::none())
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

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.delete(&config_name(call.param("name")))?;
    ctx.txn.delete(&status_name(call.param("name")))?;
    ctx.txn.delete(&ArchiveStatus::name(call.param("name")))?;
    Ok(Reply::none())
}

fn run_now(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let is_paused = known(ctx, call)?.is_paused(ctx.txn) || ctx.txn.is_outbound_paused()?;
    let name = call.param("name");
    let mut status = load_status(ctx.txn, name)?;
    status.next_ms = ctx.now_ms();
    store_status(ctx.txn, name, &status)?;
    if is_paused {
        return Ok(Reply::none().warn("nothing is saved while the schedule is paused; `holdfast operator snapshot schedule list` says how to resume it"));
    }
    Ok(Reply::none())
}

fn read_status(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let schedule = known(ctx, call)?;
    let mut status = load_status(ctx.txn, call.param("name"))?;
    let mut warning = String::new();
    if status.failures == 0 {
        warning = std::mem::take(&mut status.error);
    }
    if ctx.txn.key_history()?.is_exposed() {
        EXPOSED.clone_into(&mut status.error);
    } else if schedule.is_paused(ctx.txn) {
        status.error = "paused, because a snapshot was restored: set the schedule again, or run `holdfast operator snapshot schedule resume`".to_owned();
    } else if ctx.txn.is_outbound_paused()? {
        crate::base::outbound::PAUSED.clone_into(&mut status.error);
    }
    let calendar = ctx.txn.calendar().clone();
    let time = |ms: u64| match ms {
        0 => Json::Null,
        ms => rfc3339(calendar.date(ms)).into(),
    };
    let saved = status.saved.as_ref();
    let archive = ArchiveStatus::load(ctx.txn, call.param("name"))?;
    let facts = ScheduleStatus {
        archive_error: Some(archive.failure.unwrap_or_default().0),
        last_snapshot_time: saved.map(|saved| rfc3339(calendar.date(saved.time_ms))),
        last_snapshot_error: status.error.clone(),
        last_retention_warning: warning,
        last_snapshot_predates_rekey: Some(status.predates_rekey(ctx.txn)?),
    };
    let displayed = json!({
        "continuous": schedule.continuous,
        "archive_gaps": archive.gaps,
        "consecutive_errors": status.failures,
        "snapshot_start": time(status.running_ms),
        "snapshot_url": status.running_url,
        "last_snapshot_start": time(status.start_ms),
        "last_snapshot_end": time(status.end_ms),
        "last_snapshot_url": saved.map_or("", |saved| saved.url.as_str()),
        "last_snapshot_index": saved.map(|saved| saved.index),
        "last_snapshot_records": saved.map(|saved| saved.records),
        "next_snapshot_start": time(status.due_ms(ctx.txn)?),
    });
    Ok(Reply::json(response(&facts, displayed)))
}
