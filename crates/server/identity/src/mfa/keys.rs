//! The TOTP keys of entities.

use super::methods::{METHOD_ID, MfaMethod};
use super::{Settings, root};
use crate::store::{Entity, Store};
use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::fields::text;
use holdfast_contract::held_secrets::{HeldSecret, ListHeld, StolenKind};
use holdfast_contract::{
    Call, Field, Identity, LockoutSettings, Refusal, Reply, Route, SysContext, SysMethod, mounts,
};
use holdfast_lease::{Expiring, schedule};
use holdfast_totp::{Key, Redeemed};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

const ENTITY_ID: Field = text("entity_id", "ID of the entity.").required();

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "mfa/method/totp/generate",
        "Creates a TOTP key for the caller's entity, unless it has one.",
        &[METHOD_ID.required()],
        &[SysMethod::write(generate)],
    ),
    Route::new(
        "mfa/method/totp/admin-generate",
        "Creates a TOTP key for an entity, unless it has one.",
        &[METHOD_ID.required(), ENTITY_ID],
        &[SysMethod::write(admin_generate)],
    ),
    Route::new(
        "mfa/method/totp/admin-destroy",
        "Deletes the TOTP key of an entity.",
        &[METHOD_ID.required(), ENTITY_ID],
        &[SysMethod::write(admin_destroy)],
    ),
];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EnrolledKey(pub(super) Key);

impl Stored for EnrolledKey {
    const VERSION: u8 = 1;
}

/// The name of all keys of a method.
pub(super) fn of_method(namespace: NamespaceId, method: &str) -> Name {
    root(namespace).with("key").with(method)
}

/// Makes the leader delete the keys of a deleted method.
pub(super) fn delete_all(ctx: &mut SysContext<'_>, method: &str) -> Result<(), TxnError> {
    let id = format!("{}/mfa/key/{method}", mounts::IDENTITY);
    let now_ms = ctx.now_ms();
    schedule(ctx.txn, ctx.namespace, now_ms, &Expiring::Records { id })
}

/// Deletes the keys of an entity. When it is merged into another one, that one gets the keys that it does not have.
pub(crate) fn move_keys(
    txn: &mut Txn,
    namespace: NamespaceId,
    from: &str,
    to: Option<&str>,
) -> Result<(), TxnError> {
    for method in &Settings::load(txn, namespace)?.methods {
        let of = |entity| of_method(namespace, &method.id).with(entity);
        let Some(key) = txn.load::<EnrolledKey>(&of(from))? else {
            continue;
        };
        txn.delete(&of(from))?;
        if let Some(to) = to
            && !txn.contains(&of(to))?
        {
            txn.store(&of(to), &*key)?;
        }
    }
    Ok(())
}

/// Whether two entities have a key for the same method.
pub(crate) fn share_a_method(
    txn: &mut Txn,
    namespace: NamespaceId,
    one: &str,
    other: &str,
) -> Result<bool, TxnError> {
    for method in &Settings::load(txn, namespace)?.methods {
        let of = |entity| of_method(namespace, &method.id).with(entity);
        if txn.contains(&of(one))? && txn.contains(&of(other))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// When wrong codes lock an entity out. They are counted for all methods together, so the lowest
/// `max_validation_attempts` of the methods for which it has a key applies.
pub fn lockout(
    txn: &mut Txn,
    namespace: NamespaceId,
    entity: &str,
) -> Result<LockoutSettings, TxnError> {
    let settings = Settings::load(txn, namespace)?;
    let mut limits = Vec::new();
    for method in &settings.methods {
        if txn.contains(&of_method(namespace, &method.id).with(entity))? {
            limits.push(settings.attempts(&method.id));
        }
    }
    let mut lockout = LockoutSettings::default();
    lockout.update(limits.into_iter().min(), None, None);
    Ok(lockout)
}

/// Checks a code of an entity, given with its namespace, and marks it as used.
pub(super) fn redeem(
    txn: &mut Txn,
    method: &MfaMethod,
    (namespace, entity): (NamespaceId, &str),
    code: &str,
) -> Result<(), Refusal> {
    let name = of_method(namespace, &method.id).with(entity);
    let Some(known) = txn.load::<EnrolledKey>(&name)? else {
        return Err(Refusal::Invalid(format!(
            "no key is set up for the MFA method {0}; an administrator creates one with `holdfast mfa enroll {0} --for USER`",
            method.label()
        )));
    };
    let mut key = (*known).clone();
    if key.0.redeem(code, txn.checked_date(txn.stamp_ms())?.unix_ms()) != Redeemed::Accepted {
        return Err(Refusal::WrongCode { entity: Some((namespace, entity.to_owned())) });
    }
    Ok(txn.store(&name, &key)?)
}

fn method(txn: &mut Txn, namespace: NamespaceId, call: &Call) -> Result<MfaMethod, Refusal> {
    let settings = Settings::load(txn, namespace)?;
    let id = call.fields.text("method_id").unwrap_or_default();
    let found = settings.method(id).cloned();
    found.ok_or_else(|| Refusal::field("method_id", "is not the id or name of an MFA method"))
}

fn generate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let identity = caller.identity.as_ref().ok_or_else(|| {
        Refusal::Invalid("the token belongs to no entity; use a token from a login".to_owned())
    })?;
    create(ctx.txn, caller.home.id, call, identity)
}

fn admin_generate(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = call.fields.text("entity_id").unwrap_or_default();
    let identity = match crate::load(ctx.txn, ctx.namespace, id) {
        Ok(Some(identity)) => identity,
        Ok(None) | Err(Refusal::Denied) => {
            let text = "is not the id of an enabled entity";
            return Err(Refusal::field("entity_id", text));
        }
        Err(other) => return Err(other),
    };
    create(ctx.txn, ctx.namespace, call, &identity)
}

fn create(
    txn: &mut Txn,
    namespace: NamespaceId,
    call: &Call,
    entity: &Identity,
) -> Result<Reply, Refusal> {
    let method = method(txn, namespace, call)?;
    if txn.contains(&of_method(namespace, &method.id).with(&entity.id))? {
        let text = "the entity already has a key for this method; an administrator can delete it";
        return Ok(Reply::none().warn(text));
    }
    enroll(txn, namespace, &method, entity).map(Reply::json)
}

/// Creates the key of an entity that has none for this method. Returns its URL and QR code.
pub(super) fn enroll(
    txn: &mut Txn,
    namespace: NamespaceId,
    method: &MfaMethod,
    entity: &Identity,
) -> Result<Json, Refusal> {
    let alias = entity.aliases.first();
    let account = alias.map_or(&entity.name, |alias| &alias.name);
    let key = method.new_key(txn, account);
    let too_long = || Refusal::Invalid("issuer and name are too long for a QR code".to_owned());
    let reply = json!({
        "url": key.url().as_str(),
        "barcode": key.barcode(method.qr_size).ok_or_else(too_long)?,
    });
    txn.store(&of_method(namespace, &method.id).with(&entity.id), &EnrolledKey(key))?;
    Ok(reply)
}

fn admin_destroy(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let method = method(ctx.txn, ctx.namespace, call)?;
    let entity = call.fields.text("entity_id").unwrap_or_default();
    let key = of_method(ctx.namespace, &method.id).with(entity);
    if Store::of(ctx).get::<Entity>(entity)?.is_none() {
        let text = "is not the id of an entity";
        return Err(Refusal::field("entity_id", text));
    }
    ctx.txn.delete(&key)?;
    Ok(Reply::none())
}

pub(crate) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, "mfa/key", |path, key: &EnrolledKey| {
        let (method, entity) = path.split_once('/').unwrap_or_default();
        HeldSecret::of(StolenKind::MfaKeys, format!("entity/id/{entity}"), [&key.0.secret])
            .note(format!("method {method}"))
    })
};
