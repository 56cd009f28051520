//! `sys/locked-users`: users who cannot log in after failed logins or wrong MFA codes.

use crate::features::lockout;
use holdfast_barrier::ScanGuard;
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Lockout, MountEntry, Refusal, Reply, Route, SysContext,
    SysMethod, mounts,
};
use serde_json::json;

const MOUNT: Field = Field::new(
    "mount_accessor",
    FieldKind::Text,
    "Accessor of the auth method.",
)
.public();
const USER: Field = Field::new("alias_identifier", FieldKind::Name, "Name of the user.")
    .public()
    .in_path();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "locked-users",
        "Lists the locked-out users of each auth method.",
        &[MOUNT],
        &[SysMethod::read(list)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "locked-users/{mount_accessor}/unlock/{alias_identifier}",
        "Unlocks a locked-out user.",
        &[MOUNT.in_path(), USER],
        &[SysMethod::write(unlock)],
    )
    .guard(Guard::Sudo),
];

/// Whether users can be locked out of a mount: of an auth method, or of `identity/` after wrong MFA codes. The users of
/// the latter are entities.
fn has_lockouts(mount: &MountEntry) -> bool {
    mount.is_auth() || mount.id == mounts::IDENTITY
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let wanted = call.fields.text("mount_accessor").unwrap_or_default();
    let mut shown = Vec::new();
    let mut total = 0;
    for mount in mounts::all(ctx.txn, ctx.namespace)? {
        if mount.lockout.disabled
            || !has_lockouts(&mount)
            || !wanted.is_empty() && mount.accessor != wanted
        {
            continue;
        }
        let names = Lockout::names(ctx.namespace, mount.id);
        let stored = ctx
            .txn
            .read_all_below::<Lockout>(&names, ScanGuard::PointInTime)?;
        let mut users: Vec<String> = stored
            .into_iter()
            .filter(|(_, lockout)| lockout.until_ms > ctx.now_ms())
            .map(|(user, _)| user)
            .collect();
        users.sort_unstable();
        if !users.is_empty() {
            total += users.len();
            shown.push(json!({
                "mount_accessor": mount.accessor,
                "counts": users.len(),
                "alias_identifiers": users,
            }));
        }
    }
    let namespace = json!({
        "namespace_id": "root", "namespace_path": "", "counts": total, "mount_accessors": shown,
    });
    let by_namespace = if total > 0 { vec![namespace] } else { vec![] };
    Ok(Reply::json(
        json!({ "total": total, "by_namespace": by_namespace }),
    ))
}

fn unlock(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let accessor = call.param("mount_accessor");
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let mount = all
        .iter()
        .find(|mount| has_lockouts(mount) && mount.accessor == accessor);
    // As in Vault: nobody is locked out of a mount that does not exist.
    let Some(mount) = mount else {
        return Ok(Reply::none());
    };
    lockout::unlock(
        ctx.txn,
        ctx.namespace,
        mount.id,
        call.param("alias_identifier"),
    )?;
    Ok(Reply::none())
}
