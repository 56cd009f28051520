//! `sys/restore/status`: what operators have left to do after a restore or a quorum recovery.

use holdfast_backup::restore::follow_ups;
use holdfast_contract::{Call, Guard, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_membership::ca::rotation::CaRotation;
use holdfast_wire::undo::RecoveryStatus;
use serde_json::json;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "restore/status",
    "Lists what is left to do after restores and quorum recoveries. A deletion marks all of it as done, except paused mounts.",
    &[],
    &[SysMethod::read(read), SysMethod::delete(clear)],
).guard(Guard::Sudo)];

fn read(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    let rotation = CaRotation::load(ctx.txn)?;
    Ok(Reply::json(json!(RecoveryStatus {
        ca_rotation_unfinished: Some(rotation.is_active()),
        ca_unconfirmed_nodes: Some(rotation.unconfirmed()),
        ..follow_ups::status(ctx.txn)?
    })))
}

fn clear(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    follow_ups::clear(ctx.txn)?;
    Ok(Reply::none())
}
