//! `config/sts`: the roles that are assumed to look up IAM roles of other AWS accounts.

use crate::fields::{enforced, inert_text};
use crate::short;
use holdfast_contract::fields::{inert, text};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Context, Field, FieldKind, FormatGate, InertFields, Method, Refusal, Reply, Route,
    ScanGuard, Stored, TxnError,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const STS_ROLE: Field =
    inert("sts_role", FieldKind::Text, "ARN of the role to assume. It needs `iam:GetRole`.");
const EXTERNAL_ID: Field =
    inert("external_id", FieldKind::Text, "External ID that the role requires.");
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
    .exists(|ctx, call| ROLES.contains(ctx, call.param("account_id"))),
];

#[derive(Clone, Default, Serialize, Deserialize)]
struct StsRole {
    inert: InertFields,
}

impl Stored for StsRole {
    const VERSION: u8 = 1;
}

const ROLES: Collection<StsRole> = Collection::new("sts");

/// The ARN and the external ID of an account's role.
pub(super) fn role_for(
    ctx: &mut Context<'_>,
    account: &str,
) -> Result<Option<(String, String)>, Refusal> {
    let role = ROLES.load(ctx, account)?;
    Ok(role.map(|role| (inert_text(&role.inert, STS_ROLE), inert_text(&role.inert, EXTERNAL_ID))))
}

fn list(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(ROLES.names(ctx, ScanGuard::PointInTime)?)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("account_id"))?.ok_or(Refusal::NotFound)?;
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
    let account = short("account_id", call.param("account_id"))?;
    let mut role = ROLES.draft(ctx, account)?;
    role.inert.update(&[STS_ROLE, EXTERNAL_ID], &call.fields);
    if inert_text(&role.inert, STS_ROLE).is_empty() {
        return Err(Refusal::field(STS_ROLE.name, "is required (missing sts role)"));
    }
    ROLES.store(ctx, account, &role)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ROLES.delete(ctx, call.param("account_id"))?;
    Ok(Reply::none())
}
