//! `sys/rotations`: the rotated secrets of all engines.

use holdfast_access::{Capability, acl_of_caller};
use holdfast_contract::{
    Calendar, Call, MountEntry, Refusal, Reply, RotationStatus, Route, SysContext, SysMethod,
    mounts,
};
use holdfast_types::CanonPath;
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "rotations",
    "Lists the rotated secrets that the caller may read, with the last error and the consumers that have not read the new version.",
    &[],
    &[SysMethod::read(list)],
)];

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let acl = acl_of_caller(ctx.txn, caller, ctx.namespace_path)?;
    let mut shown = Vec::new();
    for mount in mounts::all(ctx.txn, ctx.namespace)? {
        let Some(list) = mount.kind(ctx.kinds).and_then(|kind| kind.rotations) else {
            continue;
        };
        for status in list(&mut ctx.confined_to(&mount))? {
            let path = format!("{}{}", mount.path, status.read_path);
            if CanonPath::parse(&path).is_ok_and(|path| acl.allows(&path, Capability::Read)) {
                shown.push(show(ctx.txn.calendar(), &mount, &status));
            }
        }
    }
    Ok(Reply::json(json!({ "rotations": shown })))
}

fn show(calendar: &Calendar, mount: &MountEntry, status: &RotationStatus) -> Json {
    let time = |at_ms: u64| (at_ms > 0).then(|| rfc3339(calendar.date(at_ms)));
    json!({
        "path": format!("{}{}", mount.path, status.read_path),
        "rotate_path": format!("{}{}", mount.path, status.rotate_path),
        "engine": mount.kind,
        "state": status.state,
        "last_rotation": time(status.changed_ms),
        "next_rotation": time(status.next_ms),
        "error": status.error,
        "schedule_warning": status.schedule_warning,
        "not_fetched_by": status.behind,
    })
}
