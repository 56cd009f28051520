//! Login, and renewal of issued tokens.

use super::role::{ROLE_ID_BYTES_MAX, Role, record_name};
use super::secret_id::{self, SECRET_ID_BYTES_MAX};
use holdfast_contract::{
    Call, Context, Issuer, Login, MountTxn, Refusal, Reply, TokenSettings, TxnError, admits,
    shown_networks,
};
use serde_json::{Map, Value as Json};

/// Every failure has the same answer, and unknown roles cost the same reads.
pub(super) fn login(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role_id = call.fields.text("role_id").unwrap_or_default();
    let secret_id = call.fields.text("secret_id").unwrap_or_default();
    if role_id.is_empty() {
        return Err(Refusal::Invalid("missing role_id".to_owned()));
    }
    if role_id.len() > ROLE_ID_BYTES_MAX || secret_id.len() > SECRET_ID_BYTES_MAX {
        return Err(Refusal::Invalid("invalid role or secret ID".to_owned()));
    }
    let role_id = stored_role_id(&mut ctx.txn, role_id)?;
    let mut login = verify(ctx, role_id, secret_id)?;
    if login.is_none() && secret_id.trim() != secret_id {
        login = verify(ctx, role_id, secret_id.trim())?;
    }
    let login = login.ok_or_else(|| Refusal::LoginFailed {
        alias: role_id.to_owned(),
        text: match secret_id {
            "" => "invalid role or secret ID: missing secret_id",
            _ => "invalid role or secret ID",
        },
    })?;
    Ok(Reply::login(login))
}

/// An ID from a file ends with a line break. It is kept only if the role's own ID has it.
fn stored_role_id<'a>(txn: &mut MountTxn<'_>, given: &'a str) -> Result<&'a str, TxnError> {
    let trimmed = given.trim();
    let is_exact =
        trimmed.is_empty() || trimmed == given || txn.contains(&record_name(txn.root(), given))?;
    Ok(if is_exact { given } else { trimmed })
}

fn verify(ctx: &mut Context<'_>, role_id: &str, secret_id: &str) -> Result<Option<Login>, Refusal> {
    let role = ctx.txn.load::<Role>(&record_name(ctx.root(), role_id))?;
    let mut found = None;
    if role.as_ref().is_none_or(|role| role.bind_secret_id) {
        let key = role.as_ref().map_or("unknown role", |role| &role.key);
        let accessor = match &role {
            Some(role) => secret_id::accessor(ctx, role, secret_id)?,
            None => secret_id::own_accessor(ctx, key, secret_id),
        };
        let Some(secret) = secret_id::load(ctx, key, &accessor)? else {
            return Ok(None);
        };
        if secret_id::may_be_used_up(ctx, &secret) {
            return Ok(None);
        }
        found = Some((accessor, secret));
    }
    let Some(role) = role else {
        return Ok(None);
    };
    let mut settings = role.settings.clone();
    let mut metadata = Vec::new();
    let mut allowed = admits(&role.secret_id_cidrs, ctx.client.ip());
    if let Some((_, secret)) = &found {
        allowed &= admits(&secret.cidrs, ctx.client.ip());
        if !secret.token_cidrs.is_empty() {
            settings.bound_cidrs = shown_networks(&secret.token_cidrs);
        }
        metadata.clone_from(&secret.metadata);
    }
    if !allowed {
        return Ok(None);
    }
    if let Some((accessor, secret)) = &found {
        secret_id::take_uses(ctx, &role.key, accessor, secret, 1)?;
    }
    metadata.retain(|(key, _)| key != "role_name");
    metadata.push(("role_name".to_owned(), role.name.clone()));
    let mount = ctx.mount.path.trim_start_matches("auth/");
    Ok(Some(Login {
        alias: role_id.to_owned(),
        display_name: mount.trim_end_matches('/').to_owned(),
        metadata,
        role: role.name.clone(),
        settings,
        custom_metadata: role.alias_metadata.pairs(),
        ..Login::default()
    }))
}

/// A token is renewed only while its role exists under the same role ID.
pub(super) fn renew(ctx: &mut Context<'_>, issuer: &Issuer) -> Result<TokenSettings, Refusal> {
    let name = record_name(ctx.root(), &issuer.alias);
    let role = ctx.txn.load::<Role>(&name)?.ok_or_else(|| {
        Refusal::Invalid("the role no longer exists, or has another role ID".to_owned())
    })?;
    Ok(role.settings.clone())
}

/// The name of the role that a login request gives by its ID.
pub(super) fn role_name(
    txn: &mut MountTxn<'_>,
    body: &Map<String, Json>,
) -> Result<Option<String>, TxnError> {
    let Some(role_id) = body.get("role_id").and_then(Json::as_str) else {
        return Ok(None);
    };
    let role_id = stored_role_id(txn, role_id)?;
    let role = txn.load::<Role>(&record_name(txn.root(), role_id))?;
    Ok(role.map(|role| role.name.clone()))
}
