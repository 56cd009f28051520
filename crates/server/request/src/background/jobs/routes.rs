//! `sys/jobs`: the background jobs that are parked after a failure.

use holdfast_access::acl_of_caller;
use holdfast_contract::mount_walk::{CHILD_NAMESPACES, MountVisit, MountWalk};
use holdfast_contract::{Call, Lookups, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_lease::jobs;
use holdfast_types::rfc3339;
use holdfast_wire::{ParkedJob, ParkedJobs, RotationProblem};
use serde_json::json;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "jobs",
    "Lists the background jobs of this namespace whose last run failed, with the error and the time of the next attempt. Those of child namespaces need `sudo`, and come with the failing rotations.",
    &[CHILD_NAMESPACES],
    &[SysMethod::read(list)],
)];

#[derive(Clone, Default)]
struct JobProblems {
    parked: Vec<ParkedJob>,
    rotations: Vec<RotationProblem>,
}

fn list(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let calendar = ctx.txn.calendar().clone();
    let has_children = call.fields.boolean(CHILD_NAMESPACES.name) == Some(true);
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    // The errors describe the tenants' systems.
    if has_children && !acl_of_caller(ctx.txn, caller, ctx.namespace_path)?.has_sudo("sys/jobs") {
        return Err(Refusal::Denied);
    }
    let SysContext { client, kinds, modules, new_host, settings, denies, namespace_path, .. } =
        *ctx;
    let visit = |at: MountVisit<'_>, found: &mut JobProblems| {
        let Some(kind) = at.mount.kind(kinds).filter(|_| !at.is_removed) else {
            return Ok(());
        };
        for job in kind.jobs {
            let record = jobs::load(at.txn, at.namespace, at.mount.id, job.name)?;
            let failed = record.filter(|record| record.failures > 0);
            found.parked.extend(failed.map(|record| ParkedJob {
                mount: format!("{}{}", at.namespace_path, at.mount.path),
                job: job.name.to_owned(),
                failures: record.failures,
                error: record.error.clone(),
                next_attempt: rfc3339(calendar.date(record.due_ms)),
            }));
        }
        // Without `sudo`, `sys/rotations` shows those that the caller may read.
        let Some(list) = kind.rotations.filter(|_| has_children) else {
            return Ok(());
        };
        let mut there = SysContext {
            txn: at.txn,
            mount: at.mount,
            namespace: at.namespace,
            namespace_path: &format!("{namespace_path}{}", at.namespace_path),
            caller: Some(caller),
            client,
            kinds,
            modules,
            new_host,
            settings,
            lookups: &mut Lookups::default(),
            denies,
        };
        let all = there.unverified(|there| list(&mut there.confined_to(at.mount)))?;
        let problems = all
            .into_iter()
            .map(|status| RotationProblem {
                namespace: at.namespace_path.to_owned(),
                rotate_path: format!("{}{}", at.mount.path, status.rotate_path),
                error: (status.state == "failing").then_some(status.error),
                schedule_warning: status.schedule_warning,
            })
            .filter(|one| one.error.is_some() || one.schedule_warning.is_some());
        found.rotations.extend(problems);
        Ok(())
    };
    MountWalk::answer(ctx, call, visit, |found| {
        Reply::json(json!(ParkedJobs {
            parked: found.parked,
            includes_child_namespaces: Some(has_children),
            rotations: has_children.then_some(found.rotations),
        }))
    })
}
