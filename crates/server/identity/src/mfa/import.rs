//! Imports of MFA methods by ID, login enforcements by name, and TOTP keys by `<method>/<entity>`.

use super::enforcements::{self, Enforcement};
use super::keys::{EnrolledKey, of_method};
use super::{Settings, methods};
use crate::import::{as_write, check_id, existing, split};
use crate::input::check_name;
use crate::store::{Entity, Store};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_barrier::Name;
use holdfast_contract::{Object, Refusal, SysContext, SysImport, described};
use holdfast_totp::{Algorithm, KEY_BYTES, Key, PERIOD_S_MAX};
use serde::Deserialize;
use serde_json::{Value as Json, json};

pub(crate) static IMPORTS: &[SysImport] = &[
    SysImport { name: "mfa-method", state: method_state, put: put_method, remove: remove_method },
    SysImport {
        name: "mfa-enforcement",
        state: enforcement_state,
        put: put_enforcement,
        remove: enforcements::remove,
    },
    SysImport { name: "mfa-key", state: key_state, put: put_key, remove: remove_key },
];

fn method_state(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let found = settings.methods.iter().find(|method| method.id == id);
    Ok(found.map(|method| method.show(ctx, &settings)))
}

fn put_method(ctx: &mut SysContext<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    check_id("key", id)?;
    let call = as_write(methods::ROUTES, "mfa/method/totp/{method_id}", id, described(data)?)?;
    methods::store(ctx, &call, methods::MfaMethod::new(id.to_owned()))
}

/// An enforcement may still name the method until it is imported again, and accepts no code of it.
fn remove_method(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    if method_state(ctx, id)?.is_some() {
        methods::remove(ctx, id)?;
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EnforcementDescription {
    /// For `sys/migration`.
    #[serde(default, rename = "accessors_by_type")]
    _accessors_by_type: Object,
    id: String,
    /// As for the route.
    fields: Object,
}

fn enforcement_state(ctx: &mut SysContext<'_>, name: &str) -> Result<Option<Json>, Refusal> {
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let found = settings.enforcements.iter().find(|one| one.name == name);
    Ok(found.map(|one| one.show(ctx)))
}

/// Unlike the route, accepts methods and conditions that do not exist here: refusing the enforcement would let its logins
/// through without MFA. One without any known method refuses them.
fn put_enforcement(ctx: &mut SysContext<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let given: EnforcementDescription = described(data)?;
    check_id("id", &given.id)?;
    let call = as_write(enforcements::ROUTES, "mfa/login-enforcement/{name}", name, given.fields)?;
    let mut enforcement = Enforcement::default();
    name.clone_into(&mut enforcement.name);
    enforcement.id = given.id;
    enforcement.change(&call)?;
    let mut settings = (*Settings::load(ctx.txn, ctx.namespace)?).clone();
    settings.enforcements.retain(|one| one.name != name);
    enforcement.add(ctx, settings)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyDescription {
    /// Base64.
    secret: String,
    issuer: String,
    account: String,
    period_s: u64,
    algorithm: String,
    digits: u32,
    skew: u64,
}

fn key_name(ctx: &SysContext<'_>, key: &str) -> Result<Name, Refusal> {
    let (method, entity) = split(key)?;
    Ok(of_method(ctx.namespace, method).with(entity))
}

/// Leaves out which codes were used.
fn key_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let name = key_name(ctx, key)?;
    let found = ctx.txn.load::<EnrolledKey>(&name)?;
    Ok(found.map(|found| json!([found.0.secret, found.0.period_s, found.0.digits])))
}

fn put_key(ctx: &mut SysContext<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let given: KeyDescription = described(data)?;
    let (method, entity) = split(key)?;
    if method_state(ctx, method)?.is_none() {
        return Err(Refusal::Invalid("its MFA method does not exist".to_owned()));
    }
    existing::<Entity>(&mut Store::of(ctx), entity)?;
    let algorithm = Algorithm::parse(&given.algorithm);
    let mut new = Key {
        secret: STANDARD.decode(&given.secret).unwrap_or_default(),
        issuer: given.issuer,
        account: given.account,
        period_s: given.period_s,
        algorithm: algorithm
            .ok_or_else(|| Refusal::field("algorithm", "must be SHA1, SHA256 or SHA512"))?,
        digits: given.digits,
        skew: given.skew,
        next_step: 0,
    };
    for (field, is_valid, what) in [
        ("secret", KEY_BYTES.contains(&new.secret.len()), "must be 10 to 128 bytes in base64"),
        ("issuer", check_name(&new.issuer).is_ok(), "must be a name"),
        ("account", check_name(&new.account).is_ok(), "must be a name"),
        ("period_s", (1..=PERIOD_S_MAX).contains(&new.period_s), "must be one second to one day"),
        ("digits", [6, 8].contains(&new.digits), "must be 6 or 8"),
        ("skew", new.skew <= 1, "must be 0 or 1"),
    ] {
        if !is_valid {
            return Err(Refusal::field(field, what));
        }
    }
    let name = key_name(ctx, key)?;
    let known = ctx.txn.load::<EnrolledKey>(&name)?;
    // Used codes stay used.
    if let Some(known) =
        known.filter(|known| known.0.secret == new.secret && known.0.period_s == new.period_s)
    {
        new.next_step = known.0.next_step;
    }
    Ok(ctx.txn.store(&name, &EnrolledKey(new))?)
}

fn remove_key(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let name = key_name(ctx, key)?;
    Ok(ctx.txn.delete(&name)?)
}
