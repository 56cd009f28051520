//! The import `record`, which every auth method of Vault has. Its key is the path of a role, user, map or configuration.
//!
//! The route's own handler validates and stores the record. Unlike a write, an import replaces the whole record, can remove
//! a configuration, and notices changes that a read does not show, such as a new password.

use crate::short;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::{
    Call, Context, Handler, Import, MountName, Object, Operation, Refusal, RouteFn, Run, decode,
    described, normal_name, route_call,
};
use holdfast_types::CanonPath;
use serde::Deserialize;
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

/// The paths of named records, and the directories in which the methods store them.
const DIRECTORIES: [(&str, &str); 8] = [
    ("role/", "role"),
    ("certs/", "role"),
    ("crls/", "crl"),
    ("users/", "user"),
    ("groups/", "group"),
    ("map/teams/", "teams"),
    ("map/users/", "users"),
    ("config/sts/", "sts"),
];

type Put = fn(&mut Context<'_>, &str, &Json) -> Result<(), Refusal>;

/// The import, with [`put`] or with a function that also takes what the method's routes do not.
pub(crate) const fn record(put: Put) -> Import {
    Import { name: "record", state, put, remove }
}

/// The description of a record.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Description {
    /// The body of a write to its route.
    pub(crate) fields: Object,
    /// The keys of records without which it would admit more clients than in the source.
    #[serde(default)]
    pub(crate) needs: Vec<String>,
}

/// Where the record with this key is stored.
pub(crate) fn stored_name(ctx: &Context<'_>, key: &str) -> Result<MountName, Refusal> {
    if key == "config" {
        return Ok(ctx.root().with(key));
    }
    let found = DIRECTORIES
        .iter()
        .find_map(|(prefix, directory)| Some((*directory, key.strip_prefix(*prefix)?)));
    match found {
        Some((directory, name)) if !name.is_empty() && name.trim() == name => {
            Ok(ctx.root().with(directory).with(short("key", name)?))
        }
        _ => Err(unknown_key()),
    }
}

fn unknown_key() -> Refusal {
    let text = "must be the path of a record, with a name that has no spaces around it";
    Refusal::field("key", text)
}

/// The handler and the input of a write. A field that the route does not know may be a restriction, so it is refused.
pub(crate) fn request(
    ctx: &Context<'_>,
    path: &str,
    body: Object,
) -> Result<(Handler, Call), Refusal> {
    let kind = ctx.kind().ok_or(Refusal::Unsupported)?;
    let parsed = CanonPath::parse(path).map_err(|why| Refusal::field("key", &why.to_string()))?;
    let matched = route_call(kind.routes, Operation::Write, &parsed).map_err(|_| unknown_key())?;
    let is_record = matched.params.is_empty() || matched.route.pattern.ends_with('}');
    let Run::InTransaction(RouteFn::Confined(handler)) = matched.method.run else {
        return Err(unknown_key());
    };
    if !is_record || parsed.as_str() != path {
        return Err(unknown_key());
    }
    let (fields, _) = decode(matched.route, &matched.params, &[], body)?;
    if let Some(name) = fields.payload().keys().next() {
        return Err(Refusal::field(short("fields", name)?, "is unknown"));
    }
    let call =
        Call { operation: Operation::Write, path: matched.path, params: matched.params, fields };
    Ok((handler, call))
}

pub(crate) fn write(ctx: &mut Context<'_>, path: &str, body: Object) -> Result<(), Refusal> {
    let (handler, call) = request(ctx, path, body)?;
    handler(ctx, &call).map(drop)
}

/// Two names that differ only in case must not become one record.
pub(crate) fn check_case(key: &str) -> Result<(), Refusal> {
    if normal_name(key) != key {
        let text = "must be in lower case, because names ignore case";
        return Err(Refusal::field("key", text));
    }
    Ok(())
}

/// Creates a record in place of the one that has this key.
pub(crate) fn replace(
    ctx: &mut Context<'_>,
    key: &str,
    description: Description,
) -> Result<(), Refusal> {
    for needed in &description.needs {
        let name = stored_name(ctx, needed)?;
        if !ctx.txn.contains(&name)? {
            let text =
                format!("it would admit other clients without {needed}, which has not moved");
            return Err(Refusal::Invalid(text));
        }
    }
    let (handler, call) = request(ctx, key, description.fields)?;
    remove(ctx, key)?;
    handler(ctx, &call).map(drop)
}

pub(crate) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    check_case(key)?;
    replace(ctx, key, described(data)?)
}

/// The hash of a record as it is stored.
pub(crate) fn hash(ctx: &mut Context<'_>, name: &MountName) -> Result<Option<Json>, Refusal> {
    let stored = ctx.txn.get(name)?;
    Ok(stored.map(|bytes| STANDARD.encode(Sha256::digest(bytes.as_slice())).into()))
}

fn state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let name = stored_name(ctx, key)?;
    hash(ctx, &name)
}

pub(crate) fn remove(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let name = stored_name(ctx, key)?;
    Ok(ctx.txn.delete(&name)?)
}
