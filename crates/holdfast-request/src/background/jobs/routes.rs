//! `sys/jobs`: the background jobs that are parked after a failure.

use holdfast_access::acl_of_caller;
use holdfast_contract::mount_walk::{CHILD_NAMESPACES, MountVisit, MountWalk};
use holdfast_contract::{Call, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_lease::jobs;
use holdfast_types::rfc3339;
use holdfast_wire::{ParkedJob, ParkedJobs};
use serde_json::json;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "jobs",
    "Lists the background jobs of this namespace whose last run failed, with the error and the time of the next attempt. Those of child namespaces need `sudo`.",
    &[CHILD_NAMESPACES],
    &[SysMethod::read(list)],
)];

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let calendar = ctx.txn.calendar().clone();
    let has_children = call.fields.boolean(CHILD_NAMESPACES.name) == Some(true);
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    // The errors describe the tenants' systems.
    if has_children && !acl_of_caller(ctx.txn, caller, ctx.namespace_path)?.has_sudo("sys/jobs") {
        return Err(Refusal::Denied);
    }
    let kinds = ctx.kinds;
    let visit =
        |at: MountVisit<'_>, parked: &mut Vec<ParkedJob>| {
            let kind = at.mount.kind(kinds).filter(|_| !at.is_removed);
            for job in kind.map_or(&[][..], |kind| kind.jobs) {
                let record = jobs::load(at.txn, at.namespace, at.mount.id, job.name)?;
                parked.extend(record.filter(|record| record.failures > 0).map(|record| {
                    ParkedJob {
                        mount: format!("{}{}", at.namespace_path, at.mount.path),
                        job: job.name.to_owned(),
                        failures: record.failures,
                        error: record.error.clone(),
                        next_attempt: rfc3339(calendar.date(record.due_ms)),
                    }
                }));
            }
            Ok(())
        };
    MountWalk::answer(ctx, call, visit, |parked| {
        let includes_child_namespaces = Some(has_children);
        Reply::json(json!(ParkedJobs {
            parked,
            includes_child_namespaces
        }))
    })
}
