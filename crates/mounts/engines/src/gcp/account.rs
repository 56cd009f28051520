//! `static-account/{name}` and `impersonated-account/{name}`: existing service accounts.
//!
//! Both have the same routes; the path of a call says which one is meant.

use super::bindings::{self, Bindings};
use super::upstream::{Bind, Describe, Impersonate};
use super::{NAME, config, token_key};
use crate::support::cloud::ask;
use crate::support::fields::{self, duration, text};
use crate::support::input;
use holdfast_connectors::google::ALL_APIS;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, Fields, FormatGate, Refusal, Reply, Stored,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// Lifetime of access tokens in seconds, if the account has no other.
const TOKEN_S: u64 = 60 * 60;
/// Maximum TTL of a Google Cloud access token in seconds. Google sets the limit.
const TOKEN_S_MAX: u64 = 12 * 60 * 60;
/// Maximum size of the email address of a Google Cloud service account in bytes.
const EMAIL_MAX: usize = 255;

const EMAIL: Field = text(
    "service_account_email",
    "Email address of the service account. For tokens, it must grant the role Service Account Token Creator to the configured account.",
);
const SCOPES: Field = fields::list("token_scopes", "OAuth scopes of access tokens.");

pub(super) static STATIC_FIELDS: [Field; 5] = [
    NAME,
    EMAIL,
    text("secret_type", "`access_token` (default) or `service_account_key`.")
        .one_of(&["access_token", "service_account_key"]),
    SCOPES,
    text("bindings", "Roles that the account has while it is configured here, as for a roleset."),
];
pub(super) static IMPERSONATED_FIELDS: [Field; 4] = [
    NAME,
    EMAIL,
    SCOPES,
    duration("ttl", "TTL of access tokens, at most 12 hours; an hour by default."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) email: String,
    pub(super) project: String,
    pub(super) unique_id: String,
    /// It issues keys in place of access tokens.
    pub(super) has_keys: bool,
    pub(super) scopes: Vec<String>,
    /// Lifetime of access tokens; 0 = the default.
    pub(super) ttl_s: u64,
    pub(super) bindings: Bindings,
    /// The roles that the account may have got from here. They are committed before they are
    /// granted, so that an interrupted write leaves none that a deletion would miss.
    pub(super) granted: Bindings,
    /// The first write has not finished. All its transactions must need the same capability.
    pub(super) is_new: bool,
}

impl Stored for Account {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::GCP_BINDINGS,
        members: &["bindings", "granted", "is_new"],
    }];
}

fn is_impersonated(call: &Call) -> bool {
    call.path.as_str().starts_with("impersonated-account")
}

pub(super) const STATIC: Collection<Account> = Collection::new("static-account");
pub(super) const IMPERSONATED: Collection<Account> = Collection::new("impersonated-account");

fn all(call: &Call) -> Collection<Account> {
    if is_impersonated(call) { IMPERSONATED } else { STATIC }
}

/// The account of a request for a secret.
pub(super) fn of_call(ctx: &mut Context<'_>, call: &Call) -> Result<Arc<Account>, Refusal> {
    let (all, name) = (all(call), call.param("name"));
    let kind = all.folder.replace('-', " ");
    all.require(ctx, name, &format!("unknown account: {kind} {name:?} does not exists"))
}

pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let found = all(call).load(ctx, call.param("name"))?;
    Ok(found.is_some_and(|account| !account.is_new))
}

/// Also while it is being created or deleted, so that `create` alone never allows using it.
pub(super) fn is_stored(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    all(call).contains(ctx, call.param("name"))
}

pub(super) fn list(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    all(call).list(ctx, call)
}

/// Deletes the account here and withdraws its `bindings`. Its keys remain valid until their leases end.
pub(super) fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    if let Some(account) = all(call).load(ctx, call.param("name"))? {
        account.bind(ctx, &Bindings::new())?;
    }
    token_key::delete(ctx, all(call).folder, call.param("name"))?;
    all(call).delete(ctx, call.param("name"))?;
    Ok(Reply::none())
}

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let account = all(call).load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        "service_account_email": account.email,
        "service_account_project": account.project,
        "token_scopes": account.scopes,
    }));
    if !account.bindings.is_empty() {
        reply = reply.with("bindings", json!(account.bindings));
    }
    Ok(if is_impersonated(call) {
        reply.with("ttl", account.ttl_s)
    } else {
        reply.with("secret_type", secret_type(account.has_keys))
    })
}

pub(super) const fn secret_type(has_keys: bool) -> &'static str {
    if has_keys { "service_account_key" } else { "access_token" }
}

pub(super) fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let fields = &call.fields;
    let known = all(call).load(ctx, call.param("name"))?;
    let mut account = known.as_deref().cloned().unwrap_or_default();
    account.update(fields)?;
    if let Some(known) = &known
        && (&known.email, known.has_keys) != (&account.email, account.has_keys)
    {
        let text = "cannot be changed later; delete the account first";
        return Err(Refusal::field("service_account_email, secret_type", text));
    }
    // Also reports a wrong name before anything is stored.
    let by = config::load(ctx)?.service_account()?;
    let described = ask(ctx, &by, Describe(account.email.clone()))?;
    account.project.clone_from(&described.project_id);
    account.unique_id.clone_from(&described.unique_id);
    let wanted = match fields.text("bindings") {
        None => account.bindings.clone(),
        Some(text) if text.trim().is_empty() => Bindings::new(),
        Some(text) => bindings::parse(ctx, text)?,
    };
    let again = account.note(&wanted);
    account.is_new = again && known.is_none_or(|known| known.is_new);
    if !again {
        account.bind(ctx, &wanted)?;
        (account.granted, account.bindings) = (wanted.clone(), wanted);
    }
    all(call).store(ctx, call.param("name"), &account)?;
    Ok(Reply { again, ..Reply::none() })
}

/// Changes the type of secrets and the scopes.
pub(super) fn update_secrets(
    fields: &Fields,
    has_keys: &mut bool,
    scopes: &mut Vec<String>,
) -> Result<(), Refusal> {
    *has_keys = match fields.text("secret_type") {
        None => *has_keys,
        Some("" | "access_token") => false,
        Some("service_account_key") => true,
        Some(_) => {
            let text = "must be access_token or service_account_key";
            return Err(Refusal::field("secret_type", text));
        }
    };
    input::list(fields, "token_scopes", scopes)?;
    let is_url =
        |scope: &String| scope.starts_with("https://") && !scope.contains(char::is_whitespace);
    if !scopes.iter().all(is_url) {
        let text = format!("must be URLs such as {ALL_APIS}");
        return Err(Refusal::field("token_scopes", &text));
    }
    if !*has_keys && scopes.is_empty() {
        return Err(Refusal::field("token_scopes", "is required for access tokens"));
    }
    Ok(())
}

/// Refuses what cannot be the email address of a service account.
pub(super) fn check_email(field: &str, email: &str) -> Result<(), Refusal> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.@:".contains(c);
    if email.contains('@') && email.len() <= EMAIL_MAX && email.chars().all(plain) {
        return Ok(());
    }
    let text = "must contain the email address of a service account";
    Err(Refusal::field(field, text))
}

/// `{account}/token`.
pub(super) fn token(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    of_call(ctx, call)?.token(ctx, all(call).folder, call.param("name"), false)
}

impl Account {
    /// Applies and checks the fields, except `bindings`.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        input::text(fields, "service_account_email", &mut self.email)?;
        check_email("service_account_email", &self.email)?;
        update_secrets(fields, &mut self.has_keys, &mut self.scopes)?;
        input::seconds(fields, "ttl", &mut self.ttl_s);
        if self.ttl_s > TOKEN_S_MAX {
            return Err(Refusal::field("ttl", "must be at most 12 hours"));
        }
        Ok(())
    }

    /// Adds roles to [`Self::granted`]. Returns whether one was missing.
    fn note(&mut self, wanted: &Bindings) -> bool {
        let before = self.granted.clone();
        for (resource, roles) in wanted {
            let granted = self.granted.entry(resource.clone()).or_default();
            for role in roles {
                if !granted.contains(role) {
                    granted.push(role.clone());
                }
            }
        }
        before != self.granted
    }

    /// Grants roles that were noted and committed before, and withdraws the other noted ones.
    fn bind(&self, ctx: &mut Context<'_>, wanted: &Bindings) -> Result<(), Refusal> {
        if self.granted.is_empty() {
            return Ok(());
        }
        let by = config::load(ctx)?.service_account()?;
        let bind = Bind {
            email: self.email.clone(),
            wanted: wanted.clone(),
            granted: self.granted.clone(),
        };
        ask(ctx, &by, bind).map(drop)
    }

    /// The response with an access token. `is_new` says that the account was just created at Google.
    pub(super) fn token(
        &self,
        ctx: &mut Context<'_>,
        folder: &str,
        name: &str,
        is_new: bool,
    ) -> Result<Reply, Refusal> {
        if self.has_keys {
            let text = "the secret_type of this account is service_account_key";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        let by = config::load(ctx)?.service_account()?;
        let impersonate = Impersonate {
            email: self.email.clone(),
            scopes: self.scopes.clone(),
            ttl_s: if self.ttl_s == 0 { TOKEN_S } else { self.ttl_s },
            is_new,
        };
        let token = match token_key::load(ctx, folder, name)? {
            Some(key) => key.token(ctx, &by, &self.scopes)?,
            None => ask(ctx, &by, impersonate)?,
        };
        Ok(Reply::json(json!({
            "token": *token.token,
            "expires_at_seconds": token.expires_s,
            "token_ttl": token.expires_s.saturating_sub(ctx.txn.checked_date(ctx.stamp_ms())?.unix_s()),
        })))
    }
}
