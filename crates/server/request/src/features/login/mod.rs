//! Creates the token of a login.

pub(crate) mod routes;

use crate::features::lockout;
use holdfast_access::{add_identity_policies, auth_reply, create_login_token};
use holdfast_barrier::Txn;
use holdfast_contract::{
    AuthReply, Identified, Identity, InlineAuth, Login, MountEntry, MountTokenType, Refusal, Reply,
    SysContext, TokenType,
};
use holdfast_core::request::add_policies;
use holdfast_core::suspension;
use holdfast_identity::Codes;
use holdfast_types::limits::REQUEST_TIME_MS_MAX;
use holdfast_types::{CanonPath, NamespaceId};
use std::borrow::Cow;

/// Time to live of the token of an inline authentication. Longer than any request takes.
const INLINE_TTL_S: u64 = 120;
const _: () = assert!(REQUEST_TIME_MS_MAX < INLINE_TTL_S * 1000);

/// Creates the token of a login, unless it still needs MFA codes.
pub(crate) fn token(
    ctx: &mut SysContext<'_>,
    login: Login,
    path: &CanonPath,
    codes: &Codes,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    // As in Vault, a deployer can log in with AppRole for a workload in another network.
    let is_admitted = ctx.mount.kind == "approle" || login.settings.admits(ctx.client.ip());
    if !is_admitted || ctx.confined().is_locked_out(&login.alias)? {
        return Err(Refusal::Denied);
    }
    if !ctx.mount.lockout.disabled {
        lockout::forget_failures(ctx.txn, ctx.namespace, ctx.mount.id, &login.alias)?;
    }
    let identity = holdfast_identity::login(ctx, &login)?;
    suspension::check_login(ctx, &login, identity.as_deref())?;
    let mfa = holdfast_identity::check_factors(ctx, &login, identity.as_deref(), path, codes)?;
    let entity_id = identity.as_ref().map_or_else(String::new, |found| found.id.clone());
    if mfa.is_some() && ctx.client.inline_auth == InlineAuth::Login {
        let text = "the login needs MFA codes, which is not possible with inline authentication";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    if mfa.is_some() {
        reply.auth = Some(Box::new(AuthReply { entity_id, mfa, ..AuthReply::default() }));
        return Ok(());
    }
    let path = path.as_str().to_owned();
    let (mount, login) = match ctx.client.inline_auth {
        InlineAuth::Login => inline_login(ctx.mount, login),
        _ => (Cow::Borrowed(ctx.mount), login),
    };
    let (created, warnings) =
        create_login_token(ctx.txn, ctx.namespace, &mount, login, entity_id, path)?;
    let mut auth = auth_reply(&created.token, &created.record, ctx.stamp_ms());
    if let Some(identity) = identity {
        add_identity(&mut auth, &identity);
    }
    reply.auth = Some(Box::new(auth));
    reply.warnings.extend(warnings);
    Ok(())
}

/// The settings of a token that is used for one request and not stored.
fn inline_login(mount: &MountEntry, mut login: Login) -> (Cow<'_, MountEntry>, Login) {
    let mount = MountEntry { token_type: MountTokenType::Batch, ..mount.clone() };
    let settings = &mut login.settings;
    settings.token_type = TokenType::Batch;
    settings.ttl_s = INLINE_TTL_S;
    (settings.period_s, settings.num_uses) = (0, 0);
    (Cow::Owned(mount), login)
}

/// Completes a response with the entity that has an alias on the mount.
pub(crate) fn identified(
    ctx: &mut SysContext<'_>,
    alias: String,
    then: Identified,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    let login = Login { alias, ..Login::default() };
    let identity = holdfast_identity::login(ctx, &login)?.ok_or(Refusal::Denied)?;
    let mut completed = then(ctx.txn, identity.id.clone())?;
    if let Some(auth) = &mut completed.auth {
        add_identity(auth, &identity);
    }
    completed.warnings.splice(0..0, reply.warnings.drain(..));
    *reply = completed;
    Ok(())
}

/// Adds the policies of an entity to the lookup or renewal of one of its tokens.
pub(crate) fn add_entity(
    txn: &mut Txn,
    namespace: NamespaceId,
    entity: &str,
    reply: &mut Reply,
) -> Result<(), Refusal> {
    let identity = match holdfast_identity::load(txn, namespace, entity) {
        Ok(Some(identity)) => identity,
        // A disabled entity grants nothing.
        Ok(None) | Err(Refusal::Denied) => return Ok(()),
        Err(other) => return Err(other),
    };
    if let Some(auth) = &mut reply.auth {
        add_identity(auth, &identity);
    } else if let Some(data) = &mut reply.data {
        add_identity_policies(data, &identity);
    }
    Ok(())
}

/// Adds the policies of a token's identity to a response with the token.
pub(crate) fn add_identity(auth: &mut AuthReply, identity: &Identity) {
    auth.identity_policies.clone_from(&identity.policies);
    add_policies(&mut auth.policies, &identity.policies);
}
