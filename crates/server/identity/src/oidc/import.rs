//! Imports of the OIDC settings, by name.
//!
//! Removing ignores whether other settings use the name: a migration removes before it updates those, and a missing key or
//! assignment admits nobody.

use super::keys::{self, Key, NamedKey, RETIRED_MAX};
use super::provider::{self, Assignment, Client, Provider, Scope};
use super::settings::{self, Setting};
use super::signature::{Algorithm, Pair, PublicKey, generate};
use super::tokens::{self, Role, is_origin};
use crate::import::{as_write, check_id};
use crate::store::new_id;
use holdfast_contract::{Object, Refusal, SysContext, SysImport, described, described_with_dates};
use holdfast_types::Date;
use serde::Deserialize;
use serde_json::Value as Json;
use zeroize::Zeroizing;

pub(crate) static IMPORTS: &[SysImport] = &[
    SysImport { name: "oidc-issuer", state: issuer_state, put: put_issuer, remove: remove_issuer },
    SysImport { name: "oidc-key", state: state::<NamedKey>, put: put_key, remove: remove_key },
    SysImport { name: "oidc-role", state: state::<Role>, put: put_role, remove: remove::<Role> },
    SysImport {
        name: "oidc-scope",
        state: state::<Scope>,
        put: put_scope,
        remove: remove::<Scope>,
    },
    SysImport {
        name: "oidc-assignment",
        state: state::<Assignment>,
        put: put_assignment,
        remove: remove::<Assignment>,
    },
    SysImport {
        name: "oidc-client",
        state: state::<Client>,
        put: put_client,
        remove: remove_client,
    },
    SysImport {
        name: "oidc-provider",
        state: state::<Provider>,
        put: put_provider,
        remove: remove::<Provider>,
    },
];

/// Built-in settings that nobody has changed count as missing. A key's rotation is no change.
fn state<T: Setting>(ctx: &mut SysContext<'_>, name: &str) -> Result<Option<Json>, Refusal> {
    let builtin = T::builtin().filter(|_| T::BUILTIN == Some(name));
    let shown = settings::load::<T>(ctx, name)?.map(|found| found.show(false));
    let is_builtin = shown == builtin.map(|builtin| builtin.show(false));
    Ok(shown.filter(|_| !is_builtin).map(Json::Object))
}

fn remove<T: Setting>(ctx: &mut SysContext<'_>, name: &str) -> Result<(), Refusal> {
    let at = settings::names(ctx, T::KIND).with(name);
    Ok(ctx.txn.delete(&at)?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IssuerDescription {
    issuer: String,
    /// The source's own address, which it uses while `issuer` is empty.
    address: String,
}

fn issuer_state(ctx: &mut SysContext<'_>, _: &str) -> Result<Option<Json>, Refusal> {
    let known = tokens::known_address(ctx)?;
    Ok((!known.is_empty()).then_some(Json::String(known)))
}

fn put_issuer(ctx: &mut SysContext<'_>, _: &str, data: &Json) -> Result<(), Refusal> {
    let IssuerDescription { issuer, address } = described(data)?;
    for (field, url) in [("issuer", &issuer), ("address", &address)] {
        if !url.is_empty() && !is_origin(url) {
            return Err(Refusal::field(field, "must be a URL without a path"));
        }
    }
    tokens::set_issuer(ctx, issuer, address)
}

fn remove_issuer(ctx: &mut SysContext<'_>, _: &str) -> Result<(), Refusal> {
    tokens::set_issuer(ctx, String::new(), String::new())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyDescription {
    /// As for the route.
    fields: Object,
    rotated_ms: u64,
    /// Private JWKs. Null stands for a key that the source has not generated yet.
    current: Json,
    next: Json,
    /// Public JWKs, with the time until which they verify.
    retired: Vec<(Json, u64)>,
}

fn label(field: &str, jwk: &Json) -> Result<(String, Algorithm), Refusal> {
    let id = jwk["kid"].as_str().unwrap_or_default();
    check_id(field, id)?;
    Ok((id.to_owned(), keys::algorithm(jwk["alg"].as_str().unwrap_or_default())?))
}

fn key_pair(
    ctx: &SysContext<'_>,
    field: &str,
    jwk: &Json,
    default: Algorithm,
) -> Result<(Key, Zeroizing<Vec<u8>>), Refusal> {
    let (id, algorithm, pair) = if jwk.is_null() {
        (new_id(ctx.txn), default, generate(default))
    } else {
        let (id, algorithm) = label(field, jwk)?;
        (id, algorithm, Pair::from_jwk(algorithm, jwk))
    };
    let Pair { private, public } =
        pair.ok_or_else(|| Refusal::field(field, "is no private key for its algorithm"))?;
    Ok((Key { id, algorithm, public }, private))
}

fn put_key(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let given: KeyDescription = described_with_dates(ctx.txn.calendar(), data)?;
    let call = as_write(keys::ROUTES, "oidc/key/{name}", name, given.fields)?;
    let algorithm = keys::algorithm(call.fields.text("algorithm").unwrap_or_default())?;
    if given.retired.len() > RETIRED_MAX {
        let text = format!("has more than {RETIRED_MAX} keys");
        return Err(Refusal::field("retired", &text));
    }
    let mut retired = Vec::new();
    for (jwk, until_ms) in &given.retired {
        let (id, algorithm) = label("retired", jwk)?;
        let public = PublicKey::from_jwk(algorithm, jwk)
            .ok_or_else(|| Refusal::field("retired", "has no public key for its algorithm"))?;
        retired.push((
            Key { id, algorithm, public },
            ctx.txn.calendar().time_ms(Date::from_unix_ms(*until_ms)),
        ));
    }
    let (current, current_private) = key_pair(ctx, "current", &given.current, algorithm)?;
    let (next, next_private) = key_pair(ctx, "next", &given.next, algorithm)?;
    let key = NamedKey {
        algorithm,
        rotation_period_s: call.fields.seconds("rotation_period").unwrap_or_default(),
        verification_ttl_s: call.fields.seconds("verification_ttl").unwrap_or_default(),
        allowed_client_ids: settings::texts(&call, "allowed_client_ids")?.unwrap_or_default(),
        current,
        next,
        rotated_ms: given.rotated_ms,
        retired,
    };
    keys::check_periods(&key)?;
    remove_key(ctx, name)?;
    for (id, private) in [(&key.current.id, current_private), (&key.next.id, next_private)] {
        let at = keys::private_name(ctx, id);
        if ctx.txn.contains(&at)? {
            return Err(Refusal::field("kid", "belongs to another key"));
        }
        ctx.txn.put(&at, private)?;
    }
    settings::save(ctx, name, &key)
}

fn remove_key(ctx: &mut SysContext<'_>, name: &str) -> Result<(), Refusal> {
    if let Some(key) = settings::load::<NamedKey>(ctx, name)? {
        keys::discard(ctx, key.current.clone())?;
        keys::discard(ctx, key.next.clone())?;
    }
    remove::<NamedKey>(ctx, name)
}

fn put_role(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let call = as_write(tokens::ROUTES, "oidc/role/{name}", name, described(data)?)?;
    tokens::write_role(ctx, &call).map(drop)
}

fn put_scope(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let call = as_write(provider::ROUTES, "oidc/scope/{name}", name, described(data)?)?;
    provider::write_scope(ctx, &call).map(drop)
}

fn put_assignment(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let call = as_write(provider::ROUTES, "oidc/assignment/{name}", name, described(data)?)?;
    provider::write_assignment(ctx, &call).map(drop)
}

fn put_provider(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let call = as_write(provider::ROUTES, "oidc/provider/{name}", name, described(data)?)?;
    provider::write_provider(ctx, &call).map(drop)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientDescription {
    id: String,
    /// Empty for a public client.
    secret: String,
    /// As for the route.
    fields: Object,
}

fn put_client(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let given: ClientDescription = described(data)?;
    let call = as_write(provider::ROUTES, "oidc/client/{name}", name, given.fields)?;
    check_id("id", &given.id)?;
    if call.fields.text("client_type") != Some("public") {
        check_id("secret", &given.secret)?;
    } else if !given.secret.is_empty() {
        return Err(Refusal::field("secret", "must be empty for a public client"));
    }
    provider::adopt_client(ctx, &call, &given.id, &given.secret)
}

fn remove_client(ctx: &mut SysContext<'_>, name: &str) -> Result<(), Refusal> {
    if let Some(client) = settings::load::<Client>(ctx, name)? {
        provider::forget_id(ctx, &client.id)?;
    }
    remove::<Client>(ctx, name)
}
