//! The routes that configure snapshot schedules and show their status.

use super::settings::SETTINGS;
use super::{NAME, Schedule, config_name, load, load_status, names, status_name, store_status};
use crate::cluster::snapshots::archive_status::ArchiveStatus;
use holdfast_contract::{Call, Guard, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_types::rfc3339;
use holdfast_wire::{ScheduleStatus, response};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum number of snapshot schedules.
const SCHEDULES_MAX: usize = 20;

const EXPOSED: &str = "paused, because a restore has put the cluster CA under keys from before a rotation; `holdfast operator check` lists the steps";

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

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Reply::keys(names(ctx.txn)?)
}

fn known(ctx: &mut SysContext<'_>, call: &Call) -> Result<Arc<Schedule>, Refusal> {
    ctx.require_root_namespace()?;
    load(ctx.txn, call.param("name"))?.ok_or(Refusal::NotFound)
}

fn read(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    Ok(Reply::json(known(ctx, call)?.shown()))
}

fn write(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let name = call.param("name");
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
    if known.is_some_and(|known| {
        !schedule.continuous || known.is_paused(ctx.txn) || known.location() != schedule.location()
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
