//! `sys/rotate` and `sys/key-status`: the keyring, which encrypts all records.

use crate::keyring::{BATCH_KEY_KEPT_MS, Progress, Schedule};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Method, Refusal, Reply, Route, SysContext, SysMethod,
};
use holdfast_core::restore_gate;
use holdfast_membership::ca::rotation::check_may_rotate;
use holdfast_types::format_go_duration;
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};
use std::time::Duration;

const CONFIG: &[Field] = &[
    Field::new("enabled", FieldKind::Boolean, "Rotate the encryption key automatically.").public(),
    Field::new(
        "interval",
        FieldKind::Duration,
        "Age at which the active key is rotated, at least 24 hours; 0 for never.",
    )
    .public(),
    Field::refused(
        "max_operations",
        FieldKind::Integer,
        "3865470566",
        "Encryptions are not counted, because nonces have 192 bits. Use `interval`.",
    )
    .public(),
];
const CONFIG_METHODS: &[Method] = &[SysMethod::read(show_schedule), SysMethod::write(set_schedule)];
const CONFIG_HELP: &str = "Configures automatic rotation of the encryption key.";
const ROTATE_HELP: &str = "Rotates the encryption key: a new key in the keyring encrypts all new records. Older records are re-encrypted in the background.";

pub static ROUTES: &[Route] = &[
    Route::new("rotate", ROTATE_HELP, &[], &[SysMethod::write(rotate)]).guard(Guard::Sudo),
    Route::new("rotate/keyring", ROTATE_HELP, &[], &[SysMethod::write(rotate)]).guard(Guard::Sudo),
    Route::new(
        "rotate/root",
        "Rotates the root key, which encrypts the keyring. The key shares stay valid.",
        &[],
        &[SysMethod::write(rotate_root)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rotate/audit-key",
        "Rotates the audit key, which hashes audit records and signs transcripts, reports and snapshots.",
        &[],
        &[SysMethod::write(rotate_audit_key)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "restore/revived-keys",
        "Declares that the keys which a restore has made valid again were retired as a routine, and are not exposed.",
        &[],
        &[SysMethod::delete(accept_revived_keys)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rotate/retired/root-keys",
        "Erases the root keys that rekeys and rotations retired. Partial restore from older snapshots then fails.",
        &[],
        &[SysMethod::delete(erase_root_keys)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "rotate/retired/batch-keys",
        "Erases the keys of batch tokens that rekeys retired, which revokes the older batch tokens.",
        &[],
        &[SysMethod::delete(erase_batch_keys)],
    )
    .guard(Guard::Sudo),
    Route::new("rotate/config", CONFIG_HELP, CONFIG, CONFIG_METHODS),
    Route::new("rotate/keyring/config", CONFIG_HELP, CONFIG, CONFIG_METHODS),
    Route::new(
        "rotate/keyring/status",
        "Shows the key terms in the keyring and the progress of re-encryption.",
        &[],
        &[SysMethod::read(status)],
    ),
    Route::new(
        "key-status",
        "Shows the term and age of the active encryption key.",
        &[],
        &[SysMethod::read(key_status)],
    ),
];

fn rotate(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.key_admin().rotate_keyring()?;
    Ok(Reply::none())
}

fn rotate_root(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.key_admin().rotate_root_key()?;
    Ok(Reply::none())
}

fn rotate_audit_key(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    check_may_rotate(ctx.txn)?;
    let version = ctx.txn.key_admin().rotate_audit_key()?;
    Ok(Reply::json(json!({ "version": version })))
}

fn accept_revived_keys(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    restore_gate::check(ctx.txn)?;
    ctx.txn.key_admin().accept_revived_keys()?;
    Ok(Reply::none())
}

fn erase_root_keys(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.key_admin().erase_retired_root_keys()?;
    Ok(Reply::none())
}

fn erase_batch_keys(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.key_admin().erase_retired_batch_keys(u64::MAX)?;
    if ctx.txn.trusted_seal_config()?.next.is_some() {
        let text = "the last rekey is unfinished, so the batch tokens from before it still work; repeat this when all new shares are verified";
        if !ctx.txn.has_writes() {
            return Err(Refusal::Invalid(text.to_owned()));
        }
        return Ok(Reply::none().warn(text));
    }
    Ok(Reply::none())
}

fn key_status(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let terms = ctx.txn.key_terms();
    let active = terms.last().ok_or(Refusal::Internal("key ring"))?;
    Ok(Reply::doubled(json!({
        "term": active.term,
        "install_time": rfc3339(ctx.txn.date(active.created_ms)),
        "encryptions": 0,
    })))
}

fn show_schedule(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let schedule = Schedule::load(ctx.txn)?;
    let interval = match schedule.interval_s {
        0 => Json::from(0),
        seconds => Json::from(format_go_duration(Duration::from_secs(seconds))),
    };
    Ok(Reply::json(json!({
        "enabled": schedule.enabled,
        "interval": interval,
        "max_operations": Schedule::MAX_OPERATIONS,
    })))
}

fn set_schedule(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let mut schedule = Schedule::load(ctx.txn)?;
    if let Some(enabled) = call.fields.boolean("enabled") {
        schedule.enabled = enabled;
    }
    if let Some(interval) = call.fields.duration("interval") {
        schedule.interval_s = interval.as_secs();
        if !interval.is_zero() && schedule.interval_s < Schedule::INTERVAL_S_MIN {
            return Err(Refusal::field("interval", "must be at least 24 hours, or 0"));
        }
    }
    schedule.store(ctx.txn)?;
    Ok(Reply::none())
}

fn status(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let terms = ctx.txn.key_terms();
    let in_use: Vec<Json> = terms.iter().filter(|term| term.is_in_use())
        .map(|term| json!({ "term": term.term, "install_time": rfc3339(ctx.txn.date(term.created_ms)) }))
        .collect();
    let active = terms.last().map_or(0, |term| term.term);
    let progress = Progress::load(ctx.txn)?;
    let progress = progress.filter(|progress| progress.term == active);
    let state = if in_use.len() == 1 { "complete" } else { "running" };
    let time = |at_ms: u64| (at_ms > 0).then(|| rfc3339(ctx.txn.date(at_ms)));
    let progress = progress.as_deref().cloned().unwrap_or_default();
    let retired = ctx.txn.batch_key_retired_ms();
    Ok(Reply::json(json!({
        "term": active,
        "terms_in_use": in_use,
        "state": state,
        "records_total": progress.total,
        "records_checked": progress.checked,
        "records_reencrypted": progress.changed,
        "records_unreadable": progress.unreadable,
        "started": time(progress.started_ms),
        "finished": time(progress.finished_ms),
        "audit_key_version": ctx.txn.with_retired_audit_keys(|_| ())?.len() + 1,
        "retired_root_keys": ctx.txn.count_retired_root_keys()?,
        "retired_batch_keys_until": retired.map(|at_ms| rfc3339(ctx.txn.date(at_ms + BATCH_KEY_KEPT_MS))),
    })))
}
