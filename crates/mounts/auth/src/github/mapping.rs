//! `map/teams` and `map/users`: the policies of teams and users. Names ignore case.

use crate::requests::{check_policies, names_below, texts};
use crate::{NAME_BYTES_MAX, short};
use holdfast_contract::fields::public;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Method, MountName, Object, Refusal, Reply, Route, Stored,
    normal_name,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The mapping with this name applies to every member.
const EVERYONE: &str = "default";

const FIELDS: &[Field] = &[
    public(
        "key",
        FieldKind::Name,
        "Slug of the team or name of the user; `default` applies to every member.",
    )
    .in_path(),
    // Not a plain text, so that parameter constraints see each policy in the form that is granted.
    public("value", FieldKind::NameList, "Comma-separated policies.").formerly(&["policies"]),
];
const LISTING: &[Method] = &[Method::list(list), Method::read(read_all)];
const METHODS: &[Method] = &[Method::read(read), Method::write(write), Method::delete(delete)];

pub(super) static ROUTES: &[Route] = &[
    Route::new("map/teams", "Lists the teams with policies.", &[], LISTING),
    Route::new("map/teams/{key}", "Policies of a team's members.", FIELDS, METHODS).exists(exists),
    Route::new("map/users", "Lists the users with policies.", &[], LISTING),
    Route::new("map/users/{key}", "Policies of a user.", FIELDS, METHODS).exists(exists),
];

#[derive(Serialize, Deserialize)]
struct Mapping {
    policies: Vec<String>,
    /// The name and the policies as they were written, for responses.
    key: String,
    value: Option<String>,
}

impl Stored for Mapping {
    const VERSION: u8 = 1;
}

/// The policies of a user and of the user's teams.
pub(super) fn policies(
    ctx: &mut Context<'_>,
    user: &str,
    teams: &[String],
) -> Result<BTreeSet<String>, Refusal> {
    let own = [("users", EVERYONE), ("users", user), ("teams", EVERYONE)];
    let teams = teams.iter().map(|team| ("teams", team.as_str()));
    let mut policies = BTreeSet::new();
    for (map, key) in own.into_iter().chain(teams) {
        let key = normal_name(key);
        if key.is_empty() || key.len() > NAME_BYTES_MAX {
            continue;
        }
        if let Some(mapping) = ctx.txn.load::<Mapping>(&ctx.root().with(map).with(key))? {
            policies.extend(mapping.policies.iter().cloned());
        }
    }
    Ok(policies)
}

/// The directory of the map in the call's path.
fn directory(ctx: &Context<'_>, call: &Call) -> MountName {
    ctx.root().with(call.path.components().nth(1).unwrap_or_default())
}

fn stored_name(ctx: &Context<'_>, call: &Call) -> MountName {
    directory(ctx, call).with(call.param("key"))
}

fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    Ok(ctx.txn.contains(&stored_name(ctx, call))?)
}

fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    Reply::keys(names_below(ctx, &directory(ctx, call))?)
}

fn read_all(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    match list(ctx, call) {
        Err(Refusal::NotFound) => Ok(Reply::data(Object::new())),
        listed => listed,
    }
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let Some(mapping) = ctx.txn.load::<Mapping>(&stored_name(ctx, call))? else {
        // Vault answers 200 without data. The Terraform provider crashes on a 404.
        return Ok(Reply { status: Some(200), ..Reply::none() });
    };
    let reply = Reply::json(json!({ "key": mapping.key }));
    Ok(match &mapping.value {
        Some(value) => reply.with("value", value.as_str()),
        None => reply,
    })
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let policies = texts(&call.fields, "value")?;
    let value = match call.fields.written("value").and_then(Json::as_str) {
        Some(written) => Some(written.to_owned()),
        None => policies.as_ref().map(|policies| policies.join(",")),
    };
    let policies = policies.unwrap_or_default();
    check_policies("value", &policies)?;
    let mapping =
        Mapping { policies, key: short("key", call.written_name("key"))?.to_owned(), value };
    ctx.txn.store(&stored_name(ctx, call), &mapping)?;
    Ok(Reply::none())
}

fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    ctx.txn.delete(&stored_name(ctx, call))?;
    Ok(Reply::none())
}
