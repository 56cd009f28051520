//! `sys/clock`: how the cluster's date relates to the clocks, and the confirmation of a jump.

use holdfast_contract::{Call, Guard, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_core::Core;
use holdfast_types::{format_go_duration, rfc3339};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The shortest gap in seconds of which key holders are told. Most restarts take less.
const TOLD_GAP_S: u64 = 3600;

pub static ROUTES: &[Route] = &[
    Route::new(
        "clock",
        "Shows the cluster's date, its offset from cluster time, and an unconfirmed jump of time.",
        &[],
        &[SysMethod::read(read)],
    ),
    Route::new(
        "clock/confirm",
        "Confirms that the date is right after a jump of over a day, so that tidy and retention continue.",
        &[],
        &[SysMethod::write(confirm)],
    )
    .guard(Guard::Sudo),
];

fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let (jump, date) = (ctx.txn.unconfirmed_jump(), |ms| rfc3339(ctx.txn.date(ms)));
    let mut reply = Reply::json(json!({
        "date": date(ctx.stamp_ms()),
        "offset_seconds": ctx.txn.calendar().offset_ms() / 1000,
        "unconfirmed_jump_seconds": jump.map_or(0, |jump| jump.by_ms / 1000),
        "date_before_jump": jump.map(|jump| date(jump.from_ms)),
        "deletions_wait_until": jump.map(|jump| date(jump.until_ms)),
    }));
    reply.warnings.extend(ctx.txn.checked_date(ctx.now_ms()).err().map(|why| why.to_string()));
    Ok(reply)
}

fn confirm(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    ctx.txn.confirm_jump()?;
    Ok(Reply::none())
}

/// Adds to a sealed node's status what unsealing will do to the time.
pub fn show_gap(core: &Core, shown: &mut Json) -> Result<(), Refusal> {
    let clock = core.clock_status()?;
    let gap_s = clock.gap_ms / 1000;
    if clock.gap_ms.unsigned_abs() > holdfast_barrier::DATE_GAP_MS_MAX {
        shown["clock_gap_seconds"] = gap_s.into();
    }
    if gap_s.unsigned_abs() >= TOLD_GAP_S {
        let gap = format_go_duration(Duration::from_secs(gap_s.unsigned_abs()));
        let date = rfc3339(clock.calendar.date(clock.now_ms).truncated());
        shown["clock_warning"] = Json::from(if gap_s > 0 {
            format!(
                "The clocks are {gap} ahead of the cluster's date, {date}. Unless it was down for that long, correct them before you unseal: tokens and leases expire as if that time had passed."
            )
        } else {
            format!(
                "The clocks are {gap} behind the cluster's date, {date}. If they are wrong, correct them before you unseal: new certificates get their date."
            )
        });
    }
    Ok(())
}
