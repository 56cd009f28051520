//! `sys/kv`: moves, copies and restores KV secrets. The routes are not in the engines, because a secret can
//! change its mount, and every path of KV v1 is a secret.

use holdfast_access::{Capability, Rule, acl_of_caller};
use holdfast_backup::restore::loaded_snapshots;
use holdfast_contract::{
    AUTHORIZATION, Call, Field, FieldKind, Guard, Object, Refusal, Reply, Route, SysContext,
    SysMethod,
};
use holdfast_core::migration;
use holdfast_host::{KvRestore, KvTransfer};
use holdfast_types::CanonPath;

const FIELDS: [Field; 4] = [
    Field::new(
        "from",
        FieldKind::Text,
        "Path of the secret with its mount and without `data/`, such as `secret/app/db`.",
    )
    .required()
    .public(),
    Field::new(
        "to",
        FieldKind::Text,
        "The new path, in the same namespace. An existing secret is never overwritten.",
    )
    .required()
    .public(),
    Field::new(
        "without_history",
        FieldKind::Boolean,
        "Take only the current version; a move erases the others. Required from KV version 2 to version 1, which also drops the metadata.",
    )
    .public(),
    Field::new(
        "dry_run",
        FieldKind::Boolean,
        "Check everything, and write nothing.",
    )
    .public(),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "kv/move",
        "Moves a KV secret with its versions and metadata. The caller must be allowed to read and erase the source, and to create the destination.",
        &FIELDS,
        &[SysMethod::write(|ctx, call| transfer(ctx, call, true))],
    )
    .guard(Guard::AnyToken),
    Route::new(
        "kv/copy",
        "Copies a KV secret with its versions and metadata. The caller must be allowed to read the source, and to create the destination.",
        &FIELDS,
        &[SysMethod::write(|ctx, call| transfer(ctx, call, false))],
    )
    .guard(Guard::AnyToken),
    Route::new(
        loaded_snapshots::RESTORE,
        "Restores a KV secret with its versions and metadata from a loaded snapshot. The caller must be allowed to read and write the secret. The `status` is `restored`, `unchanged` or `absent`.",
        &[
            Field { name: "path", ..FIELDS[0] },
            Field::new("read_snapshot_id", FieldKind::Text, "ID of a snapshot that this node has loaded.").public().in_query(),
            FIELDS[3],
        ],
        &[SysMethod::write(restore)],
    )
    .guard(Guard::AnyToken),
];

/// Refuses query parameters that a route which moves, restores or purges data would ignore, such as `?dry-run`: the caller
/// expects a dry run, and the secret would be moved. Handlers do not see the query.
pub(crate) fn check_query(
    route: &Route,
    query: &[(String, String)],
    body: &Object,
) -> Result<(), Refusal> {
    if !ROUTES
        .iter()
        .chain(super::restore::ROUTES)
        .chain(super::deleted_mounts::ROUTES)
        .filter(|own| !own.fields.is_empty())
        .any(|own| own.pattern == route.pattern)
    {
        return Ok(());
    }
    for (name, value) in query {
        let why = match name.as_str() {
            AUTHORIZATION => continue,
            name if !route.fields.iter().any(|field| field.name == name) => {
                let names: Vec<_> = route.fields.iter().map(|field| field.name).collect();
                &format!("unknown query parameter; the fields are {}", names.join(", "))
            }
            _ if value.is_empty() => "a query parameter needs a value, as in dry_run=true",
            "dry_run" if body.contains_key("dry_run") => {
                "dry_run is in both the query and the body; send it once"
            }
            _ => continue,
        };
        return Err(Refusal::Invalid(why.to_owned()));
    }
    Ok(())
}

fn transfer(ctx: &mut SysContext<'_>, call: &Call, moves: bool) -> Result<Reply, Refusal> {
    check_route(ctx, call)?;
    // A misspelled `dry_run` must not move anything, and the audit record of a large body has no paths.
    if !call.fields.payload().is_empty() {
        let text = "unknown field; the fields are from, to, without_history and dry_run";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    let flag = |name: &str| call.fields.boolean(name) == Some(true);
    let transfer = KvTransfer {
        from: call.fields.text("from").unwrap_or_default(),
        to: call.fields.text("to").unwrap_or_default(),
        moves,
        without_history: flag("without_history"),
        dry_run: flag("dry_run"),
    };
    let (reply, destination) = transfer.run(ctx)?;
    if !transfer.dry_run {
        migration::note_write(&mut ctx.on_mount(&destination), call.operation)?;
    }
    Ok(reply)
}

fn restore(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let snapshot = loaded_snapshots::take_source(ctx);
    check_route(ctx, call)?;
    if !call.fields.payload().is_empty() {
        return Err(Refusal::Invalid("unknown field; the fields are path and dry_run".to_owned()));
    }
    let restore = KvRestore {
        path: call.fields.text("path").unwrap_or_default(),
        dry_run: call.fields.boolean("dry_run") == Some(true),
        snapshot: &mut snapshot?.1,
        find_mount: loaded_snapshots::find_mount,
    };
    let writes = ctx.txn.write_count();
    let (reply, mount) = restore.run(ctx)?;
    if ctx.txn.write_count() != writes {
        migration::note_write(&mut ctx.on_mount(&mount), call.operation)?;
    }
    Ok(reply)
}

/// The route needs no rule, so the pipeline applies none. A rule that denies or restricts it must not be ignored.
fn check_route(ctx: &mut SysContext<'_>, call: &Call) -> Result<(), Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let path = CanonPath::parse(&format!("{}{}", ctx.mount.path, call.path.as_str()))
        .map_err(|_| Refusal::Denied)?;
    let rules = acl.rules_on(&path);
    if rules.iter().any(|(_, rule)| rule.capabilities.denies()) {
        return Err(Refusal::DeniedWith("a policy denies this path of sys/kv"));
    }
    let (mfa_methods, approvals) = acl.demands(&path, false, &[Capability::Update]);
    // The other constraints of a wider rule, such as `*`, are about other routes.
    let restricts = |rule: &Rule| rule.is_constrained() && rule.pattern.as_str().contains("sys/kv");
    if !mfa_methods.is_empty()
        || !approvals.factors.is_empty()
        || rules.iter().any(|&(_, rule)| restricts(rule))
    {
        return Err(Refusal::DeniedWith(
            "a policy demands an MFA code, an approval or other constraints on sys/kv, which cannot apply them; put them on the paths of the secrets",
        ));
    }
    Ok(())
}
