//! The MFA of users who set their own password. The context is that of their auth method.

use super::methods::MfaMethod;
use super::{Codes, Settings, code, keys, redeem_all};
use crate::store::{Entity, Store};
use holdfast_contract::{Identity, InvitationRights, Refusal, SysContext};
use serde_json::Value as Json;
use std::sync::Arc;

/// The identity of a user, unless there is none yet. Fails if it is disabled.
fn identity_of(ctx: &mut SysContext<'_>, alias: &str) -> Result<Option<Arc<Identity>>, Refusal> {
    let mount = ctx.mount;
    match Store::of(ctx).by_alias::<Entity>(&mount.accessor, &mount.kind, alias)? {
        Some(entity) => crate::load(ctx.txn, ctx.namespace, &entity.subject.id),
        None => Ok(None),
    }
}

/// The methods of each login enforcement that applies to a user.
fn enforced<'a>(
    settings: &'a Settings,
    ctx: &SysContext<'_>,
    identity: Option<&Identity>,
) -> Vec<Vec<&'a MfaMethod>> {
    let applying = settings.enforcements.iter().filter(|one| one.applies(ctx.mount, identity));
    applying.map(|one| one.methods.iter().filter_map(|id| settings.method(id)).collect()).collect()
}

/// The IDs of the methods for which an entity has a key.
fn enrolled(
    ctx: &mut SysContext<'_>,
    settings: &Settings,
    entity: &str,
) -> Result<Vec<String>, Refusal> {
    let mut ids = Vec::new();
    for method in &settings.methods {
        if ctx.txn.contains(&keys::of_method(ctx.namespace, &method.id).with(entity))? {
            ids.push(method.id.clone());
        }
    }
    Ok(ids)
}

/// What an invitation by the caller may do. `may_enroll` gets the ID of a method and that of the user's entity.
pub fn invitation_rights(
    ctx: &mut SysContext<'_>,
    alias: &str,
    may_enroll: fn(&mut SysContext<'_>, &str, &str) -> Result<bool, Refusal>,
) -> Result<InvitationRights, Refusal> {
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    let inviter = caller.identity.as_ref().map(|own| (caller.home.id, own.id.clone()));
    let mut rights = InvitationRights { inviter, entity: String::new(), totp_methods: Vec::new() };
    let identity = identity_of(ctx, alias).map_err(|why| match why {
        Refusal::Denied => Refusal::field("invitation_ttl", "the user's entity is disabled"),
        other => other,
    })?;
    if let Some(identity) = identity {
        for method in &Settings::load(ctx.txn, ctx.namespace)?.methods {
            if may_enroll(ctx, &method.id, &identity.id)? {
                rights.totp_methods.push(method.id.clone());
            }
        }
        rights.entity.clone_from(&identity.id);
    }
    Ok(rights)
}

/// Creates the TOTP keys that an invited user lacks for a login, as far as the inviter could. Returns them.
pub fn accept_invitation(
    ctx: &mut SysContext<'_>,
    alias: &str,
    rights: &InvitationRights,
) -> Result<Vec<Json>, Refusal> {
    // The inviter has seen the invitation, and must not come back with it.
    if let Some((home, inviter)) = &rights.inviter
        && crate::find(ctx.txn, *home, inviter)?.is_none_or(|(_, is_disabled)| is_disabled)
    {
        return Err(Refusal::DeniedWith(
            "the inviter no longer has access; ask for a new invitation",
        ));
    }
    let Some(identity) = identity_of(ctx, alias)?.filter(|own| own.id == rights.entity) else {
        return Ok(Vec::new());
    };
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let (mut enrolled, mut created) = (enrolled(ctx, &settings, &identity.id)?, Vec::new());
    for methods in enforced(&settings, ctx, Some(&identity)) {
        if !methods.iter().any(|method| enrolled.contains(&method.id))
            && let Some(method) = methods.iter().find(|one| rights.totp_methods.contains(&one.id))
        {
            let mut key = keys::enroll(ctx.txn, ctx.namespace, method, &identity)?;
            key["method"] = method.label().into();
            created.push(key);
            enrolled.push(method.id.clone());
        }
    }
    Ok(created)
}

/// Checks the codes that a login of the user needs; without an enforcement, one for any key that the user has.
/// They are in `X-Vault-MFA` headers. `passcode` is for the first enrolled method without a header.
pub fn check_user_factors(
    ctx: &mut SysContext<'_>,
    alias: &str,
    passcode: &str,
) -> Result<(), Refusal> {
    let identity = identity_of(ctx, alias)?;
    let id = identity.as_ref().map_or("", |identity| &identity.id);
    let settings = Settings::load(ctx.txn, ctx.namespace)?;
    let enrolled = if id.is_empty() { Vec::new() } else { enrolled(ctx, &settings, id)? };
    let mut required = enforced(&settings, ctx, identity.as_deref());
    if required.is_empty() && !enrolled.is_empty() {
        required.push(settings.methods.iter().collect());
    }
    let (mut codes, mut chosen) = (Codes::from_headers(ctx.client), Vec::new());
    let mut passcode = Some(passcode).filter(|code| !code.is_empty());
    for mut methods in required {
        methods.retain(|method| enrolled.contains(&method.id));
        let first = *methods.first().ok_or(Refusal::DeniedWith(
            "the user needs MFA, but has no TOTP key; ask an administrator for an invitation",
        ))?;
        let given = methods.into_iter().find(|method| codes.of(method).is_some());
        if given.is_none() {
            let text = format!("a code of the MFA method {} is required", first.label());
            let passcode = passcode.take().ok_or_else(|| Refusal::field("passcode", &text))?;
            codes.given.push(code(&first.id, passcode));
        }
        chosen.push(given.unwrap_or(first));
    }
    if chosen.is_empty() {
        return Ok(());
    }
    redeem_all(ctx.txn, (ctx.namespace, id), &chosen, &codes)
}
