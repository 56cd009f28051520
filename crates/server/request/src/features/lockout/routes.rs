//! `sys/locked-users`: users who cannot log in after failed logins or wrong MFA codes.

use crate::features::lockout;
use holdfast_barrier::ScanGuard;
use holdfast_contract::mount_walk::{MountVisit, MountWalk};
use holdfast_contract::{
    Call, Field, FieldKind, Guard, Lockout, MountEntry, Refusal, Reply, Route, SysContext,
    SysMethod, mounts, namespaces,
};
use holdfast_types::NamespaceId;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

const MOUNT: Field =
    Field::new("mount_accessor", FieldKind::Text, "Accessor of the auth method.").public();
const USER: Field =
    Field::new("alias_identifier", FieldKind::Name, "Name of the user.").public().in_path();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "locked-users",
        "Lists the locked-out users of each auth method, in this namespace and those below it.",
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

/// The number of locked users, and the mounts that have them, by the path and ID of their namespace.
type LockedUsers = BTreeMap<(String, NamespaceId), (usize, Vec<Json>)>;

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let wanted = call.fields.text("mount_accessor").unwrap_or_default();
    let visit = |at: MountVisit<'_>, found: &mut LockedUsers| {
        let mount = at.mount;
        if at.is_removed
            || mount.lockout.disabled
            || !has_lockouts(mount)
            || !wanted.is_empty() && mount.accessor != wanted
        {
            return Ok(());
        }
        let names = Lockout::names(at.namespace, mount.id);
        let stored = at.txn.read_all_below::<Lockout>(&names, ScanGuard::PointInTime)?;
        let mut users: Vec<String> = stored
            .into_iter()
            .filter(|(_, lockout)| lockout.until_ms > at.txn.now_ms())
            .map(|(user, _)| user)
            .collect();
        users.sort_unstable();
        if !users.is_empty() {
            let (count, shown) =
                found.entry((at.namespace_path.to_owned(), at.namespace)).or_default();
            *count += users.len();
            shown.push(json!({
                "mount_accessor": mount.accessor,
                "counts": users.len(),
                "alias_identifiers": users,
            }));
        }
        Ok(())
    };
    let mut walk = match ctx.progress::<MountWalk<LockedUsers>>() {
        Some(walk) => walk,
        None => MountWalk::new(
            "",
            [namespaces::all_below(ctx.txn, ctx.namespace)?, vec![ctx.namespace]].concat(),
        ),
    };
    if !walk.step(ctx.txn, visit)? {
        return Ok(Reply::again_with(walk));
    }
    let total: usize = walk.found.values().map(|(count, _)| count).sum();
    let by_namespace: Vec<Json> = walk.found.into_iter().map(|((path, id), (count, shown))| {
        let id = if id == NamespaceId::ROOT { "root".to_owned() } else { id.to_string() };
        json!({ "namespace_id": id, "namespace_path": path, "counts": count, "mount_accessors": shown })
    }).collect();
    Ok(Reply::json(json!({ "total": total, "by_namespace": by_namespace })))
}

fn unlock(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let accessor = call.param("mount_accessor");
    let all = mounts::all(ctx.txn, ctx.namespace)?;
    let mount = all.iter().find(|mount| has_lockouts(mount) && mount.accessor == accessor);
    // As in Vault: nobody is locked out of a mount that does not exist.
    let Some(mount) = mount else {
        // The list includes the users of child namespaces.
        if ctx.namespace != NamespaceId::ROOT
            || !namespaces::all_below(ctx.txn, ctx.namespace)?.is_empty()
        {
            return Ok(Reply::none().warn("nobody was unlocked: this namespace has no such auth method; use the user's namespace"));
        }
        return Ok(Reply::none());
    };
    lockout::unlock(ctx.txn, ctx.namespace, mount.id, call.param("alias_identifier"))?;
    Ok(Reply::none())
}
