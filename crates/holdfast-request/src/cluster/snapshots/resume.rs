//! Routes for after a snapshot restore: resume outbound work, and revoke older AppRole secret IDs.

use holdfast_contract::{Call, Context, Guard, Method, Refusal, Reply, Route};
use serde_json::json;

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "storage/raft/snapshot-secret-ids",
        "Ends all AppRole secret IDs from before the last restore of a snapshot.",
        &[],
        &[Method::delete(end)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "outbound/resume",
        "Resumes the outgoing work that the restore of another cluster's snapshot has paused.",
        &[],
        &[Method::write(resume)],
    )
    .guard(Guard::Sudo),
];

fn resume(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Ok(Reply::json(
        json!({ "was_paused": ctx.txn.resume_outbound()? }),
    ))
}

/// A cluster that was made from a snapshot does not know which secret IDs were destroyed after it.
fn end(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    if !ctx.txn.end_restored_credentials()? {
        let text = "no snapshot was restored into this cluster";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(Reply::none())
}
