//! The routes that configure snapshot schedules and show their status.

use super::promise::leave;
use super::settings::SETTINGS;
use super::{
    NAME, RetentionPromise, Schedule, config_name, load, load_status, names, namesakes,
    record_names, root, shared_with, store_status,
};
use crate::continuous::archive_status::ArchiveStatus;
use crate::continuous::verification::ArchiveVerification;
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Call, Guard, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_core::restore_gate;
use holdfast_types::rfc3339;
use holdfast_wire::{ScheduleStatus, response};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum number of snapshot schedules.
const SCHEDULES_MAX: usize = 20;

const EXPOSED: &str = "paused, because a restore has put the cluster CA under keys from before a rotation; `holdfast operator check` lists the steps";

/// Routes below `sys/`, as in Vault Enterprise.
pub static ROUTES: &[Route] = &[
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
    Route::new(
        "storage/raft/snapshot-auto/damage/{name}",
        "Accepts the loss of the file that the status reports in `archive_damage`, and saves a new base. Files up to that one are no longer checked.",
        &[NAME],
        &[SysMethod::delete(accept_damage)],
    )
    .guard(Guard::Sudo),
];

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    restore_gate::check(ctx.txn)?;
    Reply::keys(names(ctx.txn)?)
}

fn known(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<Schedule>, Refusal> {
    ctx.require_root_namespace()?;
    restore_gate::check(ctx.txn)?;
    load(ctx.txn, call.param("name"))?.ok_or(Refusal::NotFound)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(Reply::json(known(ctx, call)?.shown()))
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let name = call.param("name");
    restore_gate::check(ctx.txn)?;
    let known = load(ctx.txn, name)?;
    if known.is_none() && names(ctx.txn)?.len() >= SCHEDULES_MAX {
        let text = format!("there are already {SCHEDULES_MAX} schedules");
        return Err(Refusal::Invalid(text));
    }
    let known = known.as_deref();
    let schedule = Schedule::written(ctx.txn, call, known)?;
    schedule.check(ctx.txn)?;
    if ctx.txn.key_history()?.is_exposed() {
        return Err(Refusal::Invalid(EXPOSED.to_owned()));
    }
    let mut reply = Reply::none();
    let prunes = call.fields.boolean("prune") == Some(true);
    let held = change_files(ctx.txn, name, known, &schedule, prunes)?;
    for warning in held.into_iter().chain(schedule.unused_bucket(call)) {
        reply = reply.warn(warning);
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
    Ok(reply)
}

/// Decides which files the new settings own and keep. Returns a warning if they would have deleted history.
fn change_files(
    txn: &mut Txn,
    name: &str,
    known: Option<&Schedule>,
    new: &Schedule,
    prunes: bool,
) -> Result<Option<String>, Refusal> {
    // The commit must fail if another schedule takes these files meanwhile.
    txn.claim(&root().with("claims"), &new.file_prefix)?;
    for (other, theirs) in namesakes(txn, name, new)? {
        // A pair from an earlier release can still be changed and resumed.
        if new.claims_files_of(&theirs) && known.is_none_or(|old| !old.claims_files_of(&theirs)) {
            return Err(Refusal::Invalid(format!(
                "schedule {other} has the same folder and file_prefix, so each would delete the other's snapshots; choose another path_prefix or file_prefix"
            )));
        }
    }
    let Some(old) = known.filter(|old| old.claims_files_of(new)) else {
        known.map(|old| leave(txn, name, old)).transpose()?;
        txn.delete(&ArchiveStatus::name(name))?;
        txn.delete(&ArchiveVerification::name(name))?;
        RetentionPromise::begin(txn).store(txn, name)?;
        return Ok(None);
    };
    if !new.continuous || old.is_paused(txn) {
        txn.delete(&ArchiveStatus::name(name))?;
    }
    if !new.continuous {
        txn.delete(&ArchiveVerification::name(name))?;
    }
    let mut promise = RetentionPromise::load(txn, name)?;
    let shortening = old.retention().shortening(new.retention());
    if prunes {
        promise.end_holds(txn);
    } else if shortening.is_some() || old.is_paused(txn) {
        promise.hold_for(txn, old.window_ms());
    }
    promise.store(txn, name)?;
    let held = shortening.zip(promise.hold(txn, new));
    Ok(held.map(|(shortening, hold)| {
        let until = rfc3339(txn.date(hold.until_ms).truncated());
        format!("this {shortening}; existing files stay until {until}, unless you write the schedule with prune=true")
    }))
}

/// Ends the report of a damaged or lost file. The verification goes on after it.
fn accept_damage(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    known(ctx, call)?;
    if !ArchiveVerification::accept_damage(ctx.txn, call.param("name"))? {
        return Err(Refusal::Invalid("no damage is known in this archive".to_owned()));
    }
    // The file may be one that the newest points need.
    run_now(ctx, call)
}

fn delete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    restore_gate::check(ctx.txn)?;
    let name = call.param("name");
    // Unreadable settings must not prevent their deletion.
    match load(ctx.txn, name) {
        Ok(Some(known)) => leave(ctx.txn, name, &known)?,
        Ok(None) | Err(TxnError::Corrupt(_)) => {}
        Err(error) => return Err(error.into()),
    }
    (record_names(name).iter()).try_for_each(|record| ctx.txn.delete(record))?;
    Ok(Reply::none())
}

fn run_now(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let is_paused = known(ctx, call)?.is_paused(ctx.txn) || ctx.txn.is_outbound_paused()?;
    super::run(ctx.txn, call.param("name"))?;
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
    let name = call.param("name");
    for (other, theirs) in namesakes(ctx.txn, name, &schedule)? {
        if schedule.claims_files_of(&theirs) {
            warning = shared_with(&other);
        }
    }
    let hold = RetentionPromise::load(ctx.txn, name)?.hold(ctx.txn, &schedule);
    if ctx.txn.key_history()?.is_exposed() {
        EXPOSED.clone_into(&mut status.error);
    } else if schedule.is_paused(ctx.txn) {
        status.error = "paused, because a snapshot was restored: set the schedule again, or run `holdfast operator snapshot schedule resume`".to_owned();
    } else if ctx.txn.is_outbound_paused()? {
        holdfast_core::outbound::PAUSED.clone_into(&mut status.error);
    }
    let calendar = ctx.txn.calendar().clone();
    let time = |ms: u64| match ms {
        0 => Json::Null,
        ms => rfc3339(calendar.date(ms)).into(),
    };
    let saved = status.saved.as_ref();
    let archive = ArchiveStatus::load(ctx.txn, call.param("name"))?;
    // A continuous backup without a base does not wait for the schedule.
    let lacks_base = schedule.continuous
        && status.failures > 0
        && (archive.anchor.is_empty() || archive.is_broken);
    let next_ms = if lacks_base { ctx.now_ms() } else { status.due_ms(ctx.txn)? };
    let facts = ScheduleStatus {
        archive_damage: Some(
            ArchiveVerification::load(ctx.txn, name)?.damage_text().unwrap_or_default(),
        ),
        retention_held_until: hold.map(|hold| rfc3339(calendar.date(hold.until_ms).truncated())),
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
        "next_snapshot_start": time(next_ms),
    });
    Ok(Reply::json(response(&facts, displayed)))
}
