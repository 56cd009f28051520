//! `config/sts`: the roles that Vault assumes to look up principals of other AWS accounts.
//!
//! Logins from any account work here without such a role. The records are only read back.

use super::unused::NO_CALLS;
use crate::fields::{inert_text, text};
use crate::requests::names_below;
use crate::short;
use holdfast_barrier::{FormatGate, Name, Stored, TxnError};
use holdfast_contract::{
    Call, Context, Field, FieldKind, InertFields, Method, Refusal, Reply, Route,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const STS_ROLE: Field = Field::inert("sts_role", FieldKind::Text, "\"\"", NO_CALLS);
const EXTERNAL_ID: Field = Field::inert("external_id", FieldKind::Text, "\"\"", NO_CALLS);
static FIELDS: &[Field] = &[
    text("account_id", "ID of the AWS account.").in_path(),
    STS_ROLE,
    EXTERNAL_ID,
];

pub(super) static ROUTES: &[Route] = &[
    Route::new(
        "config/sts",
        "Lists the accounts that have an STS role.",
        &[],
        &[Method::list(list)],
    ),
    Route::new(
        "config/sts/{account_id}",
        "The STS role of another AWS account. Logins do not need it.",
        FIELDS,
        &[
            Method::read(read),
            Method::write(write),
            Method::delete(delete),
        ],
    )
    .exists(exists),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct StsRole {
    inert: InertFields,
}

impl Stored for StsRole {
    const VERSION: u8 = 1;
}

fn stored_name(ctx: &Context<'_>, call: &Call) -> Name {
    ctx.root().with("sts").with(call.param("account_id"))
}

fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let name = stored_name(ctx, call);
    Ok(ctx.txn.contains(&name)?)
}

fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &ctx.root().with("sts"))?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = stored_name(ctx, call);
    let role = ctx.txn.load::<StsRole>(&name)?.ok_or(Refusal::NotFound)?;
    let reply = Reply::json(json!({ "sts_role": inert_text(&role.inert, STS_ROLE) }));
    Ok(match inert_text(&role.inert, EXTERNAL_ID) {
        id if id.is_empty() => reply,
        id => reply.with(EXTERNAL_ID.name, id),
    })
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if !ctx.txn.supports(FormatGate::AWS_AUTH_CLIENT)? {
        return Err(TxnError::NeedsUpgrade("config/sts").into());
    }
    short("account_id", call.param("account_id"))?;
    let name = stored_name(ctx, call);
    let known = ctx.txn.load::<StsRole>(&name)?;
    let mut role = known.as_deref().cloned().unwrap_or_default();
    role.inert.update(FIELDS, &call.fields);
    if inert_text(&role.inert, STS_ROLE).is_empty() {
        return Err(Refusal::field(
            STS_ROLE.name,
            "is required (missing sts role)",
        ));
    }
    ctx.txn.store(&name, &role)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = stored_name(ctx, call);
    ctx.txn.delete(&name)?;
    Ok(Reply::none())
}
