//! `sys/restore`: brings a secrets engine or a policy back from a loaded snapshot, while the cluster serves.
//!
//! These routes disclose a snapshot's contents, so they are not below `sys/storage/raft/snapshot*`, which backup jobs have.

pub(crate) mod contents;
mod mount;
mod policy;
mod resume;
pub(super) mod status;

use holdfast_backup::restore::loaded_snapshots::{RESTORE_MOUNT, RESTORE_POLICY};
use holdfast_barrier::Txn;
use holdfast_contract::fields::{flag, text};
use holdfast_contract::{
    Call, Field, Guard, Namespace, Refusal, Route, SysContext, SysMethod, namespaces,
};
use std::sync::Arc;

const SNAPSHOT: Field =
    text("read_snapshot_id", "ID of a snapshot that this node has loaded.").in_query();
const DRY_RUN: Field = flag("dry_run", "Check everything, and write nothing.");

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        RESTORE_MOUNT,
        "Copies a secrets engine from a loaded snapshot to a new, paused mount. Repeat the request with the `id` of the first response until it is `complete`. Only then is the mount visible.",
        &[
            text("mount", "Path of the mount in the snapshot, with its namespace. For one that was deleted but retained, its ID can replace its path.").required(),
            text("to", "Path of the new mount, with its namespace. By default the same."),
            text("id", "ID of the copy to continue."),
            DRY_RUN,
            SNAPSHOT,
        ],
        &[SysMethod::write(mount::step)],
    ).guard(Guard::Sudo),
    Route::new(
        RESTORE_POLICY,
        "Reads an ACL policy from a loaded snapshot, with the path to which a client writes it to restore it.",
        &[
            text("policy", "Name of the policy in the snapshot, after the path of its namespace.").required(),
            text("to", "Name to restore it under, after the path of its namespace. By default the same."),
            SNAPSHOT,
        ],
        &[SysMethod::read(policy::read)],
    ).guard(Guard::Sudo),
    Route::new(
        "restore/resume",
        "Resumes a mount that was restored from a snapshot, and names the revocations that it lacks.",
        &[
            text("mount", "Path of the mount, with its namespace.").required(),
            flag("force", "Resume it although its original, or another resumed copy, still exists."),
            DRY_RUN,
        ],
        &[SysMethod::write(resume::resume)],
    ).guard(Guard::Sudo),
];

/// A misspelled `dry_run` must not change anything.
fn is_dry_run(call: &Call) -> Result<bool, Refusal> {
    if !call.fields.payload().is_empty() {
        return Err(Refusal::Invalid("unknown field; nothing was changed".to_owned()));
    }
    Ok(call.fields.boolean(DRY_RUN.name) == Some(true))
}

/// The innermost namespace with which a path begins, and the rest of the path.
fn split<'p>(txn: &mut Txn, path: &'p str) -> Result<(Arc<Namespace>, &'p str), Refusal> {
    for (end, _) in path.rmatch_indices('/') {
        if let Some(namespace) = namespaces::at(txn, &path[..end])? {
            return Ok((namespace, &path[end + 1..]));
        }
    }
    Ok((Arc::new(Namespace::root()), path))
}

/// Like [`split`]. A deleted namespace must not turn into a part of a name in its parent, where other policies apply.
fn split_target<'p>(
    live: &mut Txn,
    saved: &mut Txn,
    path: &'p str,
) -> Result<(Arc<Namespace>, &'p str), Refusal> {
    let ((now, rest), (then, _)) = (split(live, path)?, split(saved, path)?);
    if then.path.len() > now.path.len() {
        return Err(Refusal::Invalid(format!(
            "the namespace {} no longer exists; create it again with `holdfast namespace create`, or restore into another one with --to",
            then.path
        )));
    }
    check_unlocked(live, &now)?;
    Ok((now, rest))
}

fn missing(field: &str) -> Refusal {
    Refusal::field(
        field,
        "is not in the snapshot; `holdfast operator snapshot inspect FILE --contents` lists what is",
    )
}

/// Clients would repeat a request that gets 503.
fn check_unlocked(txn: &mut Txn, namespace: &Namespace) -> Result<(), Refusal> {
    if namespaces::is_locked(txn, namespace)? {
        return Err(Refusal::Invalid(format!(
            "the namespace {} is locked; unlock it first",
            namespace.path
        )));
    }
    Ok(())
}

fn check_denial(ctx: &SysContext<'_>, namespace: &Namespace, path: &str) -> Result<(), Refusal> {
    if (ctx.denies)(&format!("{}sys/mounts/{}", namespace.path, path.trim_end_matches('/'))) {
        return Err(Refusal::DeniedWith("a policy denies this path of sys/mounts"));
    }
    Ok(())
}
