//! Routes for after a snapshot restore: resume outbound work, and revoke older AppRole secret IDs.

use holdfast_contract::{Call, Guard, Refusal, Reply, Route, SysContext, SysMethod};
use serde_json::json;

pub static ROUTES: &[Route] = &[
    Route::new(
        "storage/raft/snapshot-secret-ids",
        "Revokes all AppRole secret IDs that were issued before the last snapshot restore.",
        &[],
        &[SysMethod::delete(end)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "outbound/resume",
        "Resumes outbound work, which is paused after a restore of another cluster's snapshot.",
        &[],
        &[SysMethod::write(resume)],
    )
    .guard(Guard::Sudo),
];

fn resume(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    Ok(Reply::json(json!({ "was_paused": ctx.txn.resume_outbound()? })))
}

/// A cluster that was made from a snapshot does not know which secret IDs were destroyed after it.
fn end(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    ctx.require_root_namespace()?;
    if !ctx.txn.end_restored_credentials()? {
        let text = "no snapshot was restored into this cluster";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(Reply::none())
}
