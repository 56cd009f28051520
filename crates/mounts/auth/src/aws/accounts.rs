//! `config/sts`: the roles that are assumed to look up IAM roles of other AWS accounts.

use crate::fields::{enforced, inert_text, text};
use crate::requests::names_below;
use crate::short;
use holdfast_contract::{
    Call, Context, Field, FieldKind, FormatGate, InertFields, Method, MountName, Refusal, Reply,
    Route, Stored, TxnError,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const STS_ROLE: Field = Field::inert(
    "sts_role",
    FieldKind::Text,
    "\"\"",
    "ARN of the role to assume. It needs `iam:GetRole`.",
);
const EXTERNAL_ID: Field =
    Field::inert("external_id", FieldKind::Text, "\"\"", "External ID that the role requires.");
static FIELDS: &[Field] = &[
    text("account_id", "ID of the AWS account.").in_path(),
    enforced(STS_ROLE),
    enforced(EXTERNAL_ID),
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
        "The STS role with which the paths of IAM roles in another AWS account are looked up.",
        FIELDS,
        &[Method::read(read), Method::write(write), Method::delete(delete)],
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

fn stored_name(ctx: &Context<'_>, call: &Call) -> MountName {
    ctx.root().with("sts").with(call.param("account_id"))
}

/// The ARN and the external ID of an account's role.
pub(super) fn role_for(
    ctx: &mut Context<'_>,
    account: &str,
) -> Result<Option<(String, String)>, Refusal> {
    let name = ctx.root().with("sts").with(account);
    Ok(ctx
        .txn
        .load::<StsRole>(&name)?
        .map(|role| (inert_text(&role.inert, STS_ROLE), inert_text(&role.inert, EXTERNAL_ID))))
}

fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(ctx.txn.contains(&stored_name(ctx, call))?)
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
    role.inert.update(&[STS_ROLE, EXTERNAL_ID], &call.fields);
    if inert_text(&role.inert, STS_ROLE).is_empty() {
        return Err(Refusal::field(STS_ROLE.name, "is required (missing sts role)"));
    }
    ctx.txn.store(&name, &role)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.txn.delete(&stored_name(ctx, call))?;
    Ok(Reply::none())
}
