//! Signatures of reports.

use holdfast_contract::{Call, Refusal, Reply, SysContext};
use serde_json::json;

pub(super) fn key(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let key = holdfast_audit::report_key(ctx.txn.audit_key());
    let retired = ctx.txn.with_retired_audit_keys(holdfast_audit::report_key)?;
    Ok(Reply::json(json!({ "key": key, "retired_keys": retired })))
}

pub(super) fn sign(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    // A tenant could choose any name for the signer.
    ctx.require_root_namespace()?;
    let digest = call.fields.text("digest").unwrap_or_default();
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if digest.len() != 64 || !digest.bytes().all(is_hex) {
        let text = "must have 64 hexadecimal digits in lower case";
        return Err(Refusal::field("digest", text));
    }
    let signer = ctx.caller.map_or("", |caller| &caller.display_name);
    let signed = holdfast_audit::sign_report(
        ctx.txn.audit_key(),
        digest,
        signer,
        ctx.txn.checked_date(ctx.stamp_ms())?.unix_ms(),
    );
    Ok(Reply::json(json!({
        "key": signed.key,
        "time": signed.time,
        "signer": signed.signer,
        "signature": signed.signature,
    })))
}
