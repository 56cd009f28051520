//! Deletes expired certificates, revocations and issuers.
//!
//! A run consists of steps, each a transaction that reads a limited number of records. Its record contains the position,
//! so that any node can continue it.

use super::acme;
use super::catalog::{self, DELETED_AT_ONCE};
use super::certify::{CERTIFICATES, StoredCertificate};
use super::crl::{self, Revoked};
use super::import::IMPORTED_SIGNERS;
use super::x509::not_after_s;
use crate::support::fields::{duration, flag, inert, joined, shown_with, to_object};
use crate::support::input::updated;
use holdfast_contract::storage::Singleton;
use holdfast_contract::{
    Appended, Calendar, Call, Context, Field, FieldKind, Fields, FormatGate, InertFields, Method,
    Refusal, Reply, Route, ScanGuard, Stored,
};
use holdfast_types::{format_go_duration, parse_duration, rfc3339_sortable};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;

/// Maximum number of records that a step reads.
const STEP: usize = 1000;
/// How long a request for a run waits for its end in milliseconds. Afterwards the run continues as a job.
const PATIENCE_MS: u64 = 20_000;

const SETTINGS: [Field; 7] = [
    flag("tidy_cert_store", "Delete expired certificates."),
    flag("tidy_revoked_certs", "Delete the revocations of expired certificates.")
        .formerly(&["tidy_revocation_list"]),
    flag("tidy_expired_issuers", "Delete expired issuers, except the default one."),
    flag("tidy_acme", "Delete unused ACME accounts."),
    duration("safety_buffer", "How long to keep expired certificates; 72 hours by default."),
    duration("issuer_safety_buffer", "How long to keep expired issuers; a year by default."),
    duration(
        "acme_account_safety_buffer",
        "How long to keep unused ACME accounts; 30 days by default.",
    ),
];

const NO_RECORDS: &str = "The mount has no such records.";
const INERT: [Field; 8] = [
    inert("tidy_cert_metadata", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_cmpv2_nonce_store", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_cross_cluster_revoked_certs", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_move_legacy_ca_bundle", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_revocation_queue", FieldKind::Boolean, NO_RECORDS),
    Field::inert("revocation_queue_safety_buffer", FieldKind::Duration, "172800", NO_RECORDS),
    inert(
        "tidy_revoked_cert_issuer_associations",
        FieldKind::Boolean,
        "A revocation is always stored with its issuer.",
    ),
    Field::inert(
        "pause_duration",
        FieldKind::Text,
        "\"0s\"",
        "A run consists of short transactions, which do not block other requests.",
    ),
];

const NO_COUNTS: &str = "The mount keeps no counts of certificates; list `certs` to count them.";
const NO_STARTUP: &str = "Runs follow the cluster's schedule, not the start of a node.";
const AUTOMATIC: [Field; 6] = [
    flag("enabled", "Enable auto-tidy."),
    duration(
        "interval_duration",
        "Time between runs; 12 hours by default. Whether one is due is checked every 10 minutes.",
    ),
    inert("maintain_stored_certificate_counts", FieldKind::Boolean, NO_COUNTS),
    inert("publish_stored_certificate_count_metrics", FieldKind::Boolean, NO_COUNTS),
    Field::inert("min_startup_backoff_duration", FieldKind::Duration, "300", NO_STARTUP),
    Field::inert("max_startup_backoff_duration", FieldKind::Duration, "900", NO_STARTUP),
];
const CONFIG_FIELDS: &[Field] = joined![AUTOMATIC, SETTINGS, INERT];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "tidy",
        "Tidies the mount: deletes expired records.",
        joined![SETTINGS, INERT],
        &[Method::write(start)],
    ),
    Route::new(
        "tidy-status",
        "Shows the current or last tidy operation.",
        &[],
        &[Method::read(status)],
    ),
    Route::new("tidy-cancel", "Cancels the current tidy operation.", &[], &[Method::write(cancel)]),
    Route::new(
        "config/auto-tidy",
        "Settings of auto-tidy.",
        CONFIG_FIELDS,
        &[Method::read(read_config), Method::write(write_config)],
    )
    .merges(),
];

#[derive(Clone, Serialize, Deserialize)]
struct Settings {
    enabled: bool,
    interval_duration: u64,
    tidy_cert_store: bool,
    tidy_revoked_certs: bool,
    tidy_expired_issuers: bool,
    tidy_acme: bool,
    safety_buffer: u64,
    issuer_safety_buffer: u64,
    acme_account_safety_buffer: u64,
}

/// The record of `config/auto-tidy`. [`Settings`] cannot grow, because [`Progress`] contains them.
#[derive(Clone, Default, Serialize, Deserialize)]
struct AutoTidy {
    settings: Settings,
    inert: InertFields,
}

impl Stored for AutoTidy {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::INERT_FIELDS, members: &["inert"] }];
}

const AUTO_TIDY: Singleton<AutoTidy> = Singleton::new("auto-tidy");

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: false,
            interval_duration: 12 * 3600,
            tidy_cert_store: false,
            tidy_revoked_certs: false,
            tidy_expired_issuers: false,
            tidy_acme: false,
            safety_buffer: 72 * 3600,
            issuer_safety_buffer: 365 * 24 * 3600,
            acme_account_safety_buffer: 30 * 24 * 3600,
        }
    }
}

/// What a run does next.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Certificates,
    Revocations,
    Issuers,
    Accounts,
    Finished,
    Cancelled,
}

#[derive(Clone, Serialize, Deserialize)]
struct Progress {
    settings: Settings,
    phase: Phase,
    cursor: Vec<u8>,
    started_ms: u64,
    finished_ms: u64,
    certificates: u64,
    revocations: u64,
    inert: InertFields,
    /// ACME accounts that were read.
    accounts: u64,
    deleted_accounts: u64,
}

impl Stored for Progress {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::PKI_TIDY_DETAILS,
        members: &["inert", "accounts", "deleted_accounts"],
    }];
}

const WAITS: &str = "tidy waits, because time has jumped by over a day; if the clocks are right, an operator runs `holdfast write -f sys/clock/confirm`";

const PROGRESS: Singleton<Progress> = Singleton::new("tidy");

impl Progress {
    fn new(config: AutoTidy, started_ms: u64) -> Self {
        Self {
            settings: config.settings,
            inert: config.inert,
            accounts: 0,
            deleted_accounts: 0,
            phase: Phase::Certificates,
            cursor: Vec::new(),
            started_ms,
            finished_ms: 0,
            certificates: 0,
            revocations: 0,
        }
    }

    const fn is_running(&self) -> bool {
        !matches!(self.phase, Phase::Finished | Phase::Cancelled)
    }

    /// Does a limited amount of work.
    fn step(&mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let settings = &self.settings;
        let now_s = ctx.txn.checked_date(ctx.now_ms())?.unix_s();
        let is_old = |end_s: u64| end_s + settings.safety_buffer < now_s;
        let (read, next) = match self.phase {
            Phase::Certificates if settings.tidy_cert_store => {
                let below = CERTIFICATES.parent(ctx);
                let page = ctx.txn.read_below::<StoredCertificate>(
                    &below,
                    &mut self.cursor,
                    STEP,
                    ScanGuard::Repeated,
                )?;
                for (serial, _) in page.iter().filter(|(_, found)| is_old(found.not_after_s)) {
                    ctx.txn.delete(&below.clone().with(serial))?;
                    self.certificates += 1;
                }
                (page.len(), Phase::Revocations)
            }
            Phase::Revocations if settings.tidy_revoked_certs => {
                let below = ctx.root().with("revoked");
                let page = ctx.txn.read_below::<Revoked>(
                    &below,
                    &mut self.cursor,
                    STEP,
                    ScanGuard::Repeated,
                )?;
                for (serial, found) in page.iter().filter(|(_, found)| is_old(found.not_after_s)) {
                    ctx.txn.delete(&crl::revoked(ctx, &found.signer).with(serial))?;
                    IMPORTED_SIGNERS.delete(ctx, serial)?;
                    self.revocations += 1;
                }
                (page.len(), Phase::Issuers)
            }
            Phase::Issuers if settings.tidy_expired_issuers => {
                remove_issuers(ctx, settings.issuer_safety_buffer, &mut self.cursor)?;
                (if self.cursor.is_empty() { 0 } else { STEP }, Phase::Accounts)
            }
            Phase::Accounts if settings.tidy_acme => {
                let keep_s = settings.acme_account_safety_buffer;
                let (read, deleted) = acme::tidy_accounts(ctx, &mut self.cursor, keep_s, STEP)?;
                self.accounts += read as u64;
                self.deleted_accounts += deleted;
                (read, Phase::Finished)
            }
            Phase::Certificates => (0, Phase::Revocations),
            Phase::Revocations => (0, Phase::Issuers),
            Phase::Issuers => (0, Phase::Accounts),
            _ => (0, Phase::Finished),
        };
        if read < STEP {
            self.phase = next;
            self.cursor.clear();
        }
        if !self.is_running() {
            self.finished_ms = ctx.stamp_ms();
        }
        Ok(())
    }

    /// Before format 4, the details that only `tidy-status` shows are not kept.
    fn store(&mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        if !ctx.txn.supports(FormatGate::PKI_TIDY_DETAILS)? {
            (self.inert, self.accounts, self.deleted_accounts) = Default::default();
        }
        PROGRESS.store(ctx, self)
    }

    fn shown(&self, calendar: &Calendar) -> Result<Json, Refusal> {
        let mut data = Json::Object(to_object(&self.settings)?);
        self.inert.show(&INERT, &mut data);
        data["pause_duration"] = pause(&data["pause_duration"]);
        let time = |ms: u64| {
            if ms == 0 { Json::Null } else { rfc3339_sortable(calendar.date(ms)).into() }
        };
        data["state"] = match self.phase {
            Phase::Finished => "Finished",
            Phase::Cancelled => "Cancelled",
            _ => "Running",
        }
        .into();
        data["error"] = Json::Null;
        data["time_started"] = time(self.started_ms);
        data["time_finished"] = time(self.finished_ms);
        data["cert_store_deleted_count"] = self.certificates.into();
        data["revoked_cert_deleted_count"] = self.revocations.into();
        data["total_acme_account_count"] = self.accounts.into();
        data["acme_account_deleted_count"] = self.deleted_accounts.into();
        for name in ZERO_COUNTS {
            data[name] = 0.into();
        }
        Ok(data)
    }
}

/// Counts in `tidy-status` of work that a run never has to do here.
const ZERO_COUNTS: [&str; 7] = [
    "acme_account_revoked_count",
    "acme_orders_deleted_count",
    "cert_metadata_deleted_count",
    "cmpv2_nonce_deleted_count",
    "cross_revoked_cert_deleted_count",
    "missing_issuer_cert_count",
    "revocation_queue_deleted_count",
];

/// `pause_duration` as Vault returns it, such as `1m0s`.
fn pause(written: &Json) -> Json {
    let parsed = written.as_str().and_then(|text| parse_duration(text).ok());
    let whole = parsed.filter(|pause| pause.subsec_nanos() == 0);
    whole.map_or_else(|| written.clone(), |pause| format_go_duration(pause).into())
}

impl AutoTidy {
    /// Applies and checks the fields of a request.
    fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        for name in [
            "interval_duration",
            "safety_buffer",
            "issuer_safety_buffer",
            "acme_account_safety_buffer",
        ] {
            if fields.seconds(name) == Some(0) {
                return Err(Refusal::field(name, "must be greater than zero"));
            }
        }
        let pause = fields.text("pause_duration").filter(|text| !text.is_empty());
        if pause.is_some_and(|text| parse_duration(text).is_err()) {
            return Err(Refusal::field("pause_duration", "must be a duration such as 1s"));
        }
        self.settings = updated(&self.settings, fields)?;
        self.inert.update(CONFIG_FIELDS, fields);
        Ok(())
    }

    fn shown(&self) -> Result<Reply, Refusal> {
        let reply = shown_with(&self.settings, &self.inert, CONFIG_FIELDS)?;
        let pause = reply.data.as_ref().and_then(|data| data.get("pause_duration")).map(pause);
        Ok(reply.with("pause_duration", pause))
    }
}

/// Leaves the cursor empty after the last issuer.
fn remove_issuers(ctx: &mut Context<'_>, keep_s: u64, cursor: &mut Vec<u8>) -> Result<(), Refusal> {
    let mut authority = (*catalog::load(ctx)?).clone();
    let now_s = ctx.txn.checked_date(ctx.now_ms())?.unix_s();
    let mut has_removed = false;
    for id in authority.next_issuers(ctx, cursor, DELETED_AT_ONCE)? {
        if let Some(issuer) = authority.issuer_by_id(ctx, &id)?
            && id != authority.default_issuer
            && not_after_s(&issuer.parsed()?).saturating_add(keep_s) < now_s
        {
            authority.remove_issuer(ctx, &id)?;
            has_removed = true;
        }
    }
    if has_removed {
        catalog::store(ctx, &mut authority)?;
    }
    Ok(())
}

fn start(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut wanted = AutoTidy::default();
    wanted.update(&call.fields)?;
    let now_ms = ctx.stamp_ms();
    let running = PROGRESS.load(ctx)?.map(Arc::unwrap_or_clone).filter(Progress::is_running);
    let mut progress = running.unwrap_or_else(|| Progress::new(wanted, now_ms));
    let must_wait = ctx.txn.unconfirmed_jump().is_some();
    if !must_wait {
        progress.step(ctx)?;
    }
    progress.store(ctx)?;
    if !must_wait && progress.is_running() && now_ms < progress.started_ms + PATIENCE_MS {
        return Ok(Reply::again());
    }
    let mut reply = Reply::none().warn(if must_wait {
        WAITS
    } else if progress.is_running() {
        "continues in the background; see tidy-status"
    } else {
        "finished; see tidy-status"
    });
    reply.status = Some(202);
    Ok(reply)
}

fn shown_status(ctx: &Context<'_>, progress: Option<&Progress>) -> Result<Reply, Refusal> {
    let mut data = if let Some(progress) = progress {
        progress.shown(ctx.txn.calendar())?
    } else {
        // The same fields, without values.
        let fields = Progress::new(AutoTidy::default(), 0).shown(ctx.txn.calendar())?;
        let names = fields.as_object().into_iter().flat_map(|fields| fields.keys());
        let mut data: Json = names.map(|name| (name.clone(), Json::Null)).collect();
        data["state"] = "Inactive".into();
        data
    };
    // As in Vault, the interval of auto-tidy counts from the last run of any kind.
    let last_ms = progress.map_or(0, |progress| progress.finished_ms);
    data["last_auto_tidy_finished"] =
        rfc3339_sortable(ctx.txn.date(last_ms.max(ctx.mount.created_ms))).into();
    data["internal_backend_uuid"] = ctx.mount.id.to_string().into();
    for name in ["message", "current_cert_store_count", "current_revoked_cert_count"] {
        data[name] = Json::Null;
    }
    if ctx.txn.unconfirmed_jump().is_some() {
        data["message"] = WAITS.into();
    }
    Ok(Reply::json(data))
}

fn status(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let progress = PROGRESS.load(ctx)?;
    shown_status(ctx, progress.as_deref())
}

fn cancel(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut last = PROGRESS.load(ctx)?.map(Arc::unwrap_or_clone);
    let Some(progress) = last.as_mut().filter(|progress| progress.is_running()) else {
        let warning = "Tidy operation cannot be cancelled as none is currently running.";
        return Ok(shown_status(ctx, last.as_ref())?.warn(warning));
    };
    progress.phase = Phase::Cancelled;
    progress.finished_ms = ctx.stamp_ms();
    progress.store(ctx)?;
    shown_status(ctx, Some(progress))
}

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    AUTO_TIDY.draft(ctx)?.shown()
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = AUTO_TIDY.draft(ctx)?;
    config.update(&call.fields)?;
    let reply = config.shown()?;
    let is_set = |start: &str| {
        reply.data.iter().flatten().any(|(name, value)| name.starts_with(start) && *value == true)
    };
    if config.settings.enabled && !is_set("tidy_") {
        let what = "Auto-tidy enabled but no tidy operations were requested; set one, such as tidy_cert_store";
        return Err(Refusal::field("enabled", what));
    }
    let publish = "publish_stored_certificate_count_metrics";
    if is_set(publish) && !is_set("maintain_stored_certificate_counts") {
        return Err(Refusal::field(publish, "requires maintain_stored_certificate_counts"));
    }
    let seconds = |name: &str| reply.data.as_ref()?.get(name)?.as_u64();
    if seconds("max_startup_backoff_duration") < seconds("min_startup_backoff_duration") {
        let what = "must be greater or equal to min_startup_backoff_duration";
        return Err(Refusal::field("max_startup_backoff_duration", what));
    }
    AUTO_TIDY.store(ctx, &config)?;
    Ok(reply)
}

/// Continues a run, or starts one that is due. Returns whether more is to be done.
pub(super) fn maintain(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    let now_ms = ctx.now_ms();
    let last = PROGRESS.load(ctx)?.map(Arc::unwrap_or_clone);
    let mut progress = match last {
        Some(running) if running.is_running() => running,
        last => {
            let config = AUTO_TIDY.draft(ctx)?;
            let settings = &config.settings;
            let last_ms = last.map_or(0, |last| last.finished_ms);
            if !settings.enabled || last_ms + settings.interval_duration * 1000 > now_ms {
                return Ok(false);
            }
            Progress::new(config, ctx.stamp_ms())
        }
    };
    progress.step(ctx)?;
    progress.store(ctx)?;
    Ok(progress.is_running())
}
