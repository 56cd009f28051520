//! `sys/jobs`: the background jobs that are parked after a failure.

use holdfast_contract::{Call, Context, Method, Refusal, Reply, Route, mounts};
use holdfast_lease::jobs;
use holdfast_types::limits::LIST_KEYS_MAX;
use holdfast_types::rfc3339;
use serde_json::json;

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "jobs",
    "Lists the background jobs of this namespace whose last run failed, with the error and the time of the next attempt.",
    &[],
    &[Method::read(list)],
)];

fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut parked = Vec::new();
    for mount in mounts::some(ctx.txn, ctx.namespace, LIST_KEYS_MAX)? {
        for job in mount.kind(ctx.kinds).map_or(&[][..], |kind| kind.jobs) {
            let record = jobs::load(ctx.txn, ctx.namespace, mount.id, job.name)?;
            let Some(record) = record.filter(|record| record.failures > 0) else {
                continue;
            };
            parked.push(json!({
                "mount": mount.path,
                "job": job.name,
                "failures": record.failures,
                "error": record.error,
                "next_attempt": rfc3339(record.due_ms),
            }));
        }
    }
    Ok(Reply::json(json!({ "parked": parked })))
}
