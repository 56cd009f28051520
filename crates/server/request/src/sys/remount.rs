//! `sys/remount`: moves a secrets engine or auth method to another path.
//!
//! This takes one transaction. Data, leases and tokens belong to the mount's id, which does not
//! change.

use super::mounts::check_path;
use crate::features::quotas;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_types::{CanonPath, MountId};
use serde_json::json;

const FROM: Field = Field::new("from", FieldKind::Text, "Path of the mount.").required().public();
const TO: Field = Field::new("to", FieldKind::Text, "New path of the mount.").required().public();
const ID: Field =
    Field::new("migration_id", FieldKind::Text, "ID of the migration.").in_path().public();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "remount",
        "Moves a secrets engine or auth method to another path.",
        &[FROM, TO],
        &[SysMethod::write(remount)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "remount/status/{migration_id}",
        "Shows the status of a mount's last migration.",
        &[ID],
        &[SysMethod::read(status)],
    ),
];

pub(super) fn path(call: &Call, name: &str) -> Result<String, Refusal> {
    let given = call.fields.text(name).unwrap_or_default();
    let path = CanonPath::parse(given.trim_matches('/'))
        .map_err(|why| Refusal::field(name, &why.to_string()))?;
    Ok(path.as_str().to_owned())
}

fn remount(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (from, to) = (path(call, "from")?, path(call, "to")?);
    let entry = mounts::at(ctx.txn, ctx.namespace, &from)?.ok_or_else(|| {
        let text = format!("is not the path of a mount: no matching mount at \"{from}/\"");
        Refusal::field("from", &text)
    })?;
    if entry.is_builtin() {
        return Err(Refusal::field("from", "is a built-in mount"));
    }
    if entry.is_auth() != to.starts_with("auth/") {
        let text = "must begin with auth/ for auth methods, and only for them";
        return Err(Refusal::field("to", text));
    }
    check_path("to", &to)?;
    if mounts::at(ctx.txn, ctx.namespace, &to)?.is_some() {
        let text = format!("path is already in use: path already in use at \"{to}/\"");
        return Err(Refusal::field("to", &text));
    }
    mounts::relocate(ctx.txn, ctx.namespace, &entry, &to)?;
    quotas::mount_quotas::follow(ctx.txn, ctx.namespace, &entry, &to)?;
    let reply = Reply::doubled(json!({ "migration_id": entry.id.to_string() }));
    Ok(reply.warn("Policies for the old path do not apply to the new one. Leases keep working under their old IDs, but policies must name the new path."))
}

/// The mount's id is also the id of its last move.
fn status(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id: MountId = call.param("migration_id").parse().map_err(|_| Refusal::NotFound)?;
    let found = mounts::by_id(ctx.txn, ctx.namespace, id)?;
    let moved = found.filter(|(entry, _)| !entry.moved_from.is_empty());
    let (entry, _) = moved.ok_or(Refusal::NotFound)?;
    Ok(Reply::doubled(json!({
        "migration_id": id.to_string(),
        "migration_info": {
            "source_mount": entry.moved_from,
            "target_mount": entry.path,
            "status": "success",
        },
    })))
}
