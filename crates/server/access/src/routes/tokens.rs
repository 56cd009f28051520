//! The table of token routes below `auth/token/`.

use super::{token_create, token_lookup, token_renew, token_revoke, token_roles};
use crate::token::{accessors, vault_tokens};
use holdfast_contract::fields::{duration, flag, inert, map, number, secret, text};
use holdfast_contract::{
    Call, Class, Field, FieldKind, Guard, Kind, Refusal, Reply, Route, Sensitivity, SysContext,
    SysMethod, join,
};

/// The mount kind of `auth/token/`.
pub static TOKENS: Kind = Kind::new(
    "token",
    Class::Builtin,
    "Tokens: create, look up, renew and revoke.",
    &[TOKEN_ROUTES, token_roles::ROUTES, vault_tokens::batch::ROUTES],
)
.held(&[])
.sys_imports(&[vault_tokens::IMPORTS]);

static TOKEN_ROUTES: &[Route] = &[
    Route::new(
        "create",
        "Creates a child of the calling token.",
        CREATE,
        &[SysMethod::write(token_create::child)],
    ),
    Route::new(
        "create/{role}",
        "Creates a token with a token role.",
        &CREATE_WITH_ROLE,
        &[SysMethod::write(token_roles::create)],
    ),
    Route::new(
        "create-orphan",
        "Creates an orphan token.",
        CREATE,
        &[SysMethod::write(token_create::orphan)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "lookup",
        "Looks up a token.",
        LOOKUP,
        &[SysMethod::read(token_lookup::by_token), SysMethod::query(token_lookup::by_token)],
    ),
    Route::new(
        "lookup-self",
        "Looks up the calling token.",
        &[OWN_TOKEN],
        &[
            SysMethod::read(token_lookup::calling_token),
            SysMethod::query(token_lookup::calling_token),
        ],
    )
    .follows_token(),
    Route::new(
        "lookup-accessor",
        "Looks up the token with the given accessor.",
        ACCESSOR_ONLY,
        &[SysMethod::query(token_lookup::by_accessor)],
    ),
    Route::new(
        "renew",
        "Renews a token.",
        &[TOKEN, INCREMENT],
        &[SysMethod::write(token_renew::by_token)],
    )
    .repeatable(),
    Route::new(
        "renew-self",
        "Renews the calling token.",
        &[OWN_TOKEN, INCREMENT],
        &[SysMethod::write(token_renew::calling_token)],
    )
    .repeatable()
    .follows_token(),
    Route::new(
        "renew-accessor",
        "Renews the token with the given accessor.",
        &[ACCESSOR, INCREMENT],
        &[SysMethod::write(token_renew::by_accessor)],
    )
    .repeatable(),
    Route::new(
        "revoke",
        "Revokes a token and its children.",
        &[TOKEN, COUNT],
        &[SysMethod::write(token_revoke::by_token)],
    ),
    Route::new(
        "revoke-self",
        "Revokes the calling token and its children.",
        &[],
        &[SysMethod::write(token_revoke::calling_token)],
    )
    .follows_token(),
    Route::new(
        "revoke-orphan",
        "Revokes a token but not its children, which become orphans.",
        &[TOKEN],
        &[SysMethod::write(token_revoke::without_children)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "revoke-accessor",
        "Revokes the token with the given accessor and its children.",
        &[ACCESSOR, COUNT],
        &[SysMethod::write(token_revoke::by_accessor)],
    ),
    Route::new(
        "accessors",
        "Lists the accessors of all tokens.",
        &[],
        &[SysMethod::list(list_accessors)],
    )
    .guard(Guard::Sudo),
    Route::new(
        "tidy",
        "Does nothing. Records of expired and revoked tokens are deleted automatically.",
        &[],
        &[SysMethod::query(tidy)],
    ),
];

const TOKEN: Field = secret("token", "The token.").required();
/// The field `token` of routes about the calling token. Some of Vault's clients send it.
pub const OWN_TOKEN: Field = Field {
    sensitivity: Sensitivity::Sensitive,
    ..inert("token", FieldKind::Text, "The route is always about the calling token.")
};
const ACCESSOR: Field = secret("accessor", "The token's accessor.").required();
const ACCESSOR_ONLY: &[Field] = &[ACCESSOR];
const COUNT: Field =
    flag("count", "Respond with `lease_count`: 1 if the token was valid, and otherwise 0.");
const INCREMENT: Field =
    duration("increment", "Requested TTL; the token's creation TTL by default.");
const LOOKUP: &[Field] = &[secret("token", "The token; the calling token by default.")];

static CREATE_WITH_ROLE: [Field; 14] = join([token_roles::ROLE], CREATE_FIELDS);
static CREATE: &[Field] = &CREATE_FIELDS;

const CREATE_FIELDS: [Field; 13] = [
    secret("id", "The token itself, random by default. Requires sudo."),
    Field::new(
        "policies",
        FieldKind::NameList,
        "Policies of the token; the parent's policies by default.",
    )
    .public(),
    map("meta", "Metadata, shown in lookups and audit records."),
    flag("no_parent", "Create an orphan token. Requires sudo."),
    flag("no_default_policy", "Do not add the policy \"default\"."),
    flag("renewable", "Whether the token can be renewed; true by default."),
    Field::new("ttl", FieldKind::Duration, "Initial TTL.").formerly(&["lease"]).public(),
    secret("type", "Token type: `service` or `batch`.").one_of(&["service", "batch"]).public(),
    duration("explicit_max_ttl", "Explicit maximum TTL, including renewals."),
    text("display_name", "Display name."),
    number("num_uses", "Number of times that the token can be used; unlimited by default."),
    duration(
        "period",
        "Make the token periodic: each renewal resets its TTL to this value. Requires sudo.",
    ),
    Field::new(
        "entity_alias",
        FieldKind::Name,
        "Alias of the token's entity; only with a role that allows it.",
    )
    .public(),
];

fn list_accessors(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    Reply::keys(accessors(ctx.txn, ctx.namespace)?)
}

#[expect(clippy::unnecessary_wraps, reason = "the shape of every handler")]
fn tidy(_: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let reply = Reply { status: Some(202), ..Reply::none() };
    Ok(reply
        .warn("Nothing to do: records of expired and revoked tokens are deleted automatically."))
}
