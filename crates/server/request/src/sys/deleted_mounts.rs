//! `sys/deleted-mounts` and `sys/deleted-auth`: list, undelete and purge disabled mounts.

use super::mounts::check_path;
use super::remount;
use crate::background::removal;
use crate::background::retained_mounts::{self, RetainedMount};
use crate::features::leases::give_up_command;
use crate::features::quotas;
use holdfast_barrier::Txn;
use holdfast_contract::fields::{in_path, text};
use holdfast_contract::{
    Call, Field, Guard, Method, MountEntry, Pause, Refusal, Reply, Route, ScanGuard, SysContext,
    SysMethod, mounts,
};
use holdfast_core::{mount_copies, mount_retention};
use holdfast_lease::leases;
use holdfast_types::{NamespaceId, rfc3339};
use holdfast_wire::undo::{DeletedMount, DeletedMounts};
use serde_json::json;
use std::sync::Arc;

/// Number of pauses for which an undelete waits until the mount's leases are revoked.
const PAUSES: u32 = 20;

const FIELDS: &[Field] = &[
    in_path("path", "Path that the mount had."),
    text(
        "id",
        "ID of one of several mounts that had this path. Undeleting takes the latest by default.",
    ),
    text("to", "Another path in this namespace for the undeleted mount."),
];
const LIST: &[Method] = &[SysMethod::read(list)];
const CHANGE: &[Method] = &[SysMethod::write(undelete), SysMethod::delete(purge)];

pub(crate) static ROUTES: &[Route] = &[
    Route::new("deleted-mounts", "Lists the disabled secrets engines that can be undeleted.", &[], LIST),
    Route::new("deleted-auth", "Lists the disabled auth methods that can be undeleted.", &[], LIST),
    Route::new("deleted-mounts/{path*}", "A write undeletes a secrets engine, without its leases. A deletion purges its data.", FIELDS, CHANGE).guard(Guard::Sudo),
    Route::new("deleted-auth/{path*}", "A write undeletes an auth method, without its tokens. A deletion purges its data and aliases.", FIELDS, CHANGE).guard(Guard::Sudo),
];

type DeletedEntry = (Arc<MountEntry>, RetainedMount);

/// What the paths of the call's mounts begin with, and the route that enables them.
fn class(call: &Call) -> (&'static str, &'static str) {
    match call.path.components().next() {
        Some("deleted-auth") => ("auth/", "sys/auth"),
        _ => ("", "sys/mounts"),
    }
}

/// A policy that allows `sys/*`, but denies the route of a mount, must not be evaded here.
fn check_denial(ctx: &SysContext<'_>, call: &Call, path: &str) -> Result<(), Refusal> {
    if (ctx.denies)(format!("{}/{path}", class(call).1).trim_end_matches('/')) {
        return Err(Refusal::DeniedWith("a policy denies this path of sys/mounts or sys/auth"));
    }
    Ok(())
}

fn of_class(ctx: &mut SysContext<'_>, call: &Call) -> Result<Vec<DeletedEntry>, Refusal> {
    check_denial(ctx, call, call.param("path"))?;
    let mut all = retained_mounts::deleted(ctx.txn, ctx.namespace)?;
    all.retain(|(entry, _)| entry.is_auth() != class(call).0.is_empty());
    Ok(all)
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let all = of_class(ctx, call)?;
    let show = |(entry, retained): &DeletedEntry| DeletedMount {
        id: entry.id.to_string(),
        path: entry.path.replacen(class(call).0, "", 1),
        kind: entry.kind.clone(),
        accessor: entry.accessor.clone(),
        description: entry.description.clone(),
        deletion_time: rfc3339(ctx.txn.date(retained.deleted_ms)),
        purge_time: rfc3339(ctx.txn.date(retained.purge_ms)),
    };
    Ok(Reply::json(json!(DeletedMounts {
        mounts: all.iter().map(show).collect(),
        retention: mount_retention::seconds(ctx.txn)?.unwrap_or(0),
    })))
}

/// The latest mount that the call selects, and the number of earlier ones.
fn select(ctx: &mut SysContext<'_>, call: &Call) -> Result<(DeletedEntry, usize), Refusal> {
    // A misspelled field must not select another mount or path.
    if !call.fields.payload().is_empty() {
        return Err(Refusal::Invalid("unknown field; the fields are id and to".to_owned()));
    }
    let path = format!("{}{}/", class(call).0, call.param("path").trim_end_matches('/'));
    let id = call.fields.text("id");
    let mut found = of_class(ctx, call)?
        .into_iter()
        .filter(|(entry, _)| entry.path == path && id.is_none_or(|id| id == entry.id.to_string()));
    let latest = found.next().ok_or_else(|| {
        let with_id = id.map_or("", |_| " with this ID");
        Refusal::Invalid(format!("no deleted mount{with_id} is retained at {path}; `list --deleted` shows those that are, and a snapshot may have others"))
    })?;
    Ok((latest, found.count()))
}

fn purge(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ((entry, _), earlier) = select(ctx, call)?;
    if earlier > 0 {
        let text = format!(
            "is required, because {} deleted mounts had this path; `list --deleted` shows their IDs",
            earlier + 1
        );
        return Err(Refusal::field("id", &text));
    }
    retained_mounts::purge(ctx.txn, ctx.namespace, entry.id)?;
    Ok(Reply::none())
}

fn undelete(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let ((old, retained), earlier) = select(ctx, call)?;
    let to = match call.fields.text("to") {
        Some(_) => remount::path(call, "to")?,
        None => call.param("path").trim_end_matches('/').to_owned(),
    };
    check_denial(ctx, call, &to)?;
    let path = format!("{}{to}", class(call).0);
    check_target(ctx.txn, ctx.namespace, &path, old.is_auth())?;
    wait_for_leases(ctx, &old)?;
    let mut entry =
        MountEntry { path: format!("{path}/"), generation: old.generation + 1, ..(*old).clone() };
    // As in a move, unless the rate limits of the namespaces above now apply to a successor.
    if !mounts::any_within(ctx.txn, ctx.namespace, &old.path)? {
        quotas::mount_quotas::follow(ctx.txn, ctx.namespace, &old, &path)?;
    }
    let mut warnings = retained.quotas.put_back(ctx.txn, ctx.namespace, &old.path, &entry.path)?;
    if mounts::is_imported(ctx.txn, ctx.namespace, &entry.accessor)? {
        entry.accessor = format!("{}_{}", old.accessor, entry.generation);
        warnings.push(
            "It has a new accessor, because a migration has given the old one to another mount."
                .to_owned(),
        );
    } else if retained.was_imported {
        mounts::mark_imported(ctx.txn, ctx.namespace, &entry.accessor)?;
    }
    if !entry.is_paused
        && mount_copies::relatives(ctx.txn, &entry)?.iter().any(|other| !other.entry.is_paused)
    {
        mount_copies::pause(ctx.txn, ctx.namespace, &mut entry, retained.deleted_ms)?;
        warnings.push(format!("It is paused, because a copy of it has been in use. See `holdfast operator resume --mount {to} --dry-run` in this namespace."));
    }
    removal::undo(ctx, ctx.namespace, &entry)?;
    if entry.path != old.path {
        warnings.push("Policies for the old path do not apply to the new one.".to_owned());
    }
    if earlier > 0 {
        warnings.push(format!("This is the latest of {} deleted mounts that had this path. `list --deleted` shows the IDs of the others.", earlier + 1));
    }
    let data =
        json!({ "id": entry.id.to_string(), "path": format!("{to}/"), "accessor": entry.accessor });
    Ok(Reply { warnings, ..Reply::json(data) })
}

/// Checks the path at which a mount is to return.
pub(super) fn check_target(
    txn: &mut Txn,
    namespace: NamespaceId,
    path: &str,
    is_auth: bool,
) -> Result<(), Refusal> {
    check_path("to", path)?;
    // `sys/mounts` could not address the second kind.
    if path.starts_with("auth/") != is_auth || path.ends_with("/tune") {
        return Err(Refusal::field("to", "is reserved"));
    }
    mounts::check_free(txn, namespace, path).map_err(|why| match why {
        Refusal::Invalid(why) => Refusal::Invalid(format!(
            "{why}; nothing was changed. Choose another path with --to (the field \"to\")"
        )),
        other => other,
    })
}

/// No lease may return with the mount.
fn wait_for_leases(ctx: &mut SysContext<'_>, mount: &MountEntry) -> Result<(), Refusal> {
    if !leases::exist(ctx.txn, ctx.namespace, mount.id, ScanGuard::Mark("the mount is removed"))? {
        return Ok(());
    }
    for turn in 0..PAUSES {
        ctx.lookup(&Pause(turn))?;
    }
    // The CLI recognizes the start of this text, and waits.
    Err(Refusal::Invalid(format!(
        "the mount's leases are still being revoked ({} left); try again. If an external system refuses, give them up with `{}`",
        leases::count(ctx.txn, ctx.namespace, mount.id)?,
        give_up_command(ctx.txn, ctx.namespace, mount)?
    )))
}
