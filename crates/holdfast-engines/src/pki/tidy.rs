//! Deletes expired certificates, revocations and issuers.
//!
//! A run consists of steps, each a transaction that reads a limited number of records. Its record contains the position,
//! so that any node can continue it.

use super::certify::{CERTIFICATES, StoredCertificate};
use super::crl::{self, Revoked};
use super::x509::not_after_s;
use super::{acme, authority};
use crate::support::fields::{duration, flag, inert, joined, shown_with};
use crate::support::input::updated;
use crate::support::storage::Singleton;
use holdfast_barrier::{Appended, Stored};
use holdfast_contract::{
    Call, Context, Field, FieldKind, InertFields, Method, Refusal, Reply, Route,
};
use holdfast_types::rfc3339_sortable;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::sync::Arc;

/// Maximum number of records that a step reads.
const STEP: usize = 1000;
/// How long a request for a run waits for its end in milliseconds. Afterwards the run continues as a job.
const PATIENCE_MS: u64 = 20_000;

const SETTINGS: [Field; 7] = [
    flag("tidy_cert_store", "Delete expired certificates."),
    flag(
        "tidy_revoked_certs",
        "Delete the revocations of expired certificates.",
    )
    .formerly(&["tidy_revocation_list"]),
    flag(
        "tidy_expired_issuers",
        "Delete expired issuers, except the default one.",
    ),
    flag("tidy_acme", "Delete unused ACME accounts."),
    duration(
        "safety_buffer",
        "How long to keep expired certificates; 72 hours by default.",
    ),
    duration(
        "issuer_safety_buffer",
        "How long to keep expired issuers; a year by default.",
    ),
    duration(
        "acme_account_safety_buffer",
        "How long to keep unused ACME accounts; 30 days by default.",
    ),
];

const NO_RECORDS: &str = "The mount has no such records.";
const INERT: [Field; 8] = [
    inert("tidy_cert_metadata", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_cmpv2_nonce_store", FieldKind::Boolean, NO_RECORDS),
    inert(
        "tidy_cross_cluster_revoked_certs",
        FieldKind::Boolean,
        NO_RECORDS,
    ),
    inert("tidy_move_legacy_ca_bundle", FieldKind::Boolean, NO_RECORDS),
    inert("tidy_revocation_queue", FieldKind::Boolean, NO_RECORDS),
    Field::inert(
        "revocation_queue_safety_buffer",
        FieldKind::Duration,
        "172800",
        NO_RECORDS,
    ),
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
        "Time between runs; 12 hours by default.",
    ),
    inert(
        "maintain_stored_certificate_counts",
        FieldKind::Boolean,
        NO_COUNTS,
    ),
    inert(
        "publish_stored_certificate_count_metrics",
        FieldKind::Boolean,
        NO_COUNTS,
    ),
    Field::inert(
        "min_startup_backoff_duration",
        FieldKind::Duration,
        "300",
        NO_STARTUP,
    ),
    Field::inert(
        "max_startup_backoff_duration",
        FieldKind::Duration,
        "900",
        NO_STARTUP,
    ),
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
    Route::new(
        "tidy-cancel",
        "Cancels the current tidy operation.",
        &[],
        &[Method::write(cancel)],
    ),
    Route::new(
        "config/auto-tidy",
        "Settings of auto-tidy.",
        CONFIG_FIELDS,
        &[Method::read(read_config), Method::write(write_config)],
    ),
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
    const APPENDED: &'static [Appended] = &[Appended {
        format: 3,
        members: &["inert"],
    }];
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
}

impl Stored for Progress {
    const VERSION: u8 = 1;
}

const PROGRESS: Singleton<Progress> = Singleton::new("tidy");

impl Progress {
    const fn new(settings: Settings, started_ms: u64) -> Self {
        Self {
            settings,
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
        let now_s = ctx.now_ms() / 1000;
        let is_old = |end_s: u64| end_s + settings.safety_buffer < now_s;
        let (read, next) = match self.phase {
            Phase::Certificates if settings.tidy_cert_store => {
                let below = CERTIFICATES.parent(ctx);
                let page =
                    ctx.txn
                        .read_below::<StoredCertificate>(&below, &mut self.cursor, STEP)?;
                for (serial, _) in page.iter().filter(|(_, found)| is_old(found.not_after_s)) {
                    ctx.txn.delete(&below.clone().with(serial))?;
                    self.certificates += 1;
                }
                (page.len(), Phase::Revocations)
            }
            Phase::Revocations if settings.tidy_revoked_certs => {
                let below = ctx.root().with("revoked");
                let page = ctx
                    .txn
                    .read_below::<Revoked>(&below, &mut self.cursor, STEP)?;
                for (serial, found) in page.iter().filter(|(_, found)| is_old(found.not_after_s)) {
                    ctx.txn
                        .delete(&crl::revoked(ctx, &found.signer).with(serial))?;
                    self.revocations += 1;
                }
                (page.len(), Phase::Issuers)
            }
            Phase::Issuers if settings.tidy_expired_issuers => {
                remove_issuers(ctx, settings.issuer_safety_buffer)?;
                (0, Phase::Accounts)
            }
            Phase::Accounts if settings.tidy_acme => {
                let keep_s = settings.acme_account_safety_buffer;
                (
                    acme::tidy_accounts(ctx, &mut self.cursor, keep_s, STEP)?,
                    Phase::Finished,
                )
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

    fn shown(&self) -> Result<Reply, Refusal> {
        let settings = serde_json::to_value(&self.settings);
        let mut data = settings.map_err(|_| Refusal::Internal("settings have no JSON form"))?;
        let time = |ms: u64| {
            if ms == 0 {
                Json::Null
            } else {
                rfc3339_sortable(ms).into()
            }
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
        Ok(Reply::json(data))
    }
}

fn remove_issuers(ctx: &mut Context<'_>, keep_s: u64) -> Result<(), Refusal> {
    let mut authority = (*authority::load(ctx)?).clone();
    let now_s = ctx.now_ms() / 1000;
    let mut expired = Vec::new();
    for issuer in &authority.issuers {
        let end_s = not_after_s(&issuer.parsed()?);
        if issuer.id != authority.default_issuer && end_s.saturating_add(keep_s) < now_s {
            expired.push(issuer.id.clone());
        }
    }
    if expired.is_empty() {
        return Ok(());
    }
    authority
        .issuers
        .retain(|issuer| !expired.contains(&issuer.id));
    authority.connect()?;
    authority::store(ctx, &authority)
}

fn start(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let wanted = updated(&Settings::default(), &call.fields)?;
    let now_ms = ctx.stamp_ms();
    let running = PROGRESS
        .load(ctx)?
        .map(Arc::unwrap_or_clone)
        .filter(Progress::is_running);
    let mut progress = running.unwrap_or_else(|| Progress::new(wanted, now_ms));
    progress.step(ctx)?;
    PROGRESS.store(ctx, &progress)?;
    if !progress.is_running() {
        return Ok(Reply::none().warn("finished; see tidy-status"));
    }
    let mut reply = Reply::none();
    if now_ms < progress.started_ms + PATIENCE_MS {
        reply.again = true;
        return Ok(reply);
    }
    Ok(reply.warn("continues in the background; see tidy-status"))
}

fn status(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    match PROGRESS.load(ctx)? {
        Some(progress) => progress.shown(),
        None => Ok(Reply::json(serde_json::json!({ "state": "Inactive" }))),
    }
}

fn cancel(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let Some(mut progress) = PROGRESS.load(ctx)?.map(Arc::unwrap_or_clone) else {
        return Ok(Reply::json(serde_json::json!({ "state": "Inactive" })));
    };
    if progress.is_running() {
        progress.phase = Phase::Cancelled;
        progress.finished_ms = ctx.stamp_ms();
        PROGRESS.store(ctx, &progress)?;
    }
    progress.shown()
}

fn read_config(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let config = AUTO_TIDY.draft(ctx)?;
    shown_with(&config.settings, &config.inert, CONFIG_FIELDS)
}

fn write_config(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut config = AUTO_TIDY.draft(ctx)?;
    config.settings = updated(&config.settings, &call.fields)?;
    config.inert.update(CONFIG_FIELDS, &call.fields);
    if config.settings.interval_duration < 60 {
        return Err(Refusal::field(
            "interval_duration",
            "must be at least a minute",
        ));
    }
    AUTO_TIDY.store(ctx, &config)?;
    shown_with(&config.settings, &config.inert, CONFIG_FIELDS)
}

/// Continues a run, or starts one that is due. Returns whether more is to be done.
pub(super) fn maintain(ctx: &mut Context<'_>) -> Result<bool, Refusal> {
    let now_ms = ctx.now_ms();
    let last = PROGRESS.load(ctx)?.map(Arc::unwrap_or_clone);
    let mut progress = match last {
        Some(running) if running.is_running() => running,
        last => {
            let settings = AUTO_TIDY.draft(ctx)?.settings;
            let last_ms = last.map_or(0, |last| last.finished_ms);
            if !settings.enabled || last_ms + settings.interval_duration * 1000 > now_ms {
                return Ok(false);
            }
            Progress::new(settings, ctx.stamp_ms())
        }
    };
    progress.step(ctx)?;
    PROGRESS.store(ctx, &progress)?;
    Ok(progress.is_running())
}
