//! The keys with which imported accounts get their access tokens.
//!
//! Vault keeps a key of each such account, so its mounts need no permission to impersonate them. An
//! imported account uses that key until `rotate-key` deletes it.

use super::config;
use super::upstream::{Impersonate, RemoveById, SignIn};
use crate::support::cloud::ask;
use crate::support::input;
use holdfast_connectors::google::{ALL_APIS, AccessToken, KeyFile, ServiceAccount};
use holdfast_contract::held_secrets::{HeldSecret, ListHeld};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Call, Context, Refusal, Reply, Stored, check_length};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Has no `Debug`, because it contains a key.
#[derive(Serialize, Deserialize)]
pub(super) struct TokenKey {
    /// Google's JSON file.
    file: String,
}

impl Stored for TokenKey {
    const VERSION: u8 = 1;
}

/// By the folder and the name of the account's record.
const ALL: Collection<TokenKey> = Collection::new("token-key");

pub(super) fn load(
    ctx: &mut Context<'_>,
    folder: &str,
    name: &str,
) -> Result<Option<Arc<TokenKey>>, Refusal> {
    ALL.load(ctx, &format!("{folder}/{name}"))
}

/// `None` forgets the key.
pub(super) fn store(
    ctx: &mut Context<'_>,
    folder: &str,
    name: &str,
    key: Option<&TokenKey>,
) -> Result<(), Refusal> {
    let name = format!("{folder}/{name}");
    match key {
        Some(key) => ALL.store(ctx, &name, key),
        None if ALL.contains(ctx, &name)? => ALL.delete(ctx, &name),
        None => Ok(()),
    }
}

/// Deletes an account's key at Google and here, if it has one.
pub(super) fn delete(ctx: &mut Context<'_>, folder: &str, name: &str) -> Result<(), Refusal> {
    let Some(key) = load(ctx, folder, name)? else {
        return Ok(());
    };
    let file = key.parse()?;
    let by = config::load(ctx)?.service_account()?;
    let remove = RemoveById { project: file.project, email: file.email, id: file.key_id };
    ask(ctx, &by, remove)?;
    store(ctx, folder, name, None)
}

/// `{account}/rotate-key`: deletes the key if the account can be impersonated.
pub(super) fn rotate(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let folder = call.path.as_str().split('/').next().unwrap_or_default();
    let name = call.param("name");
    // Success would claim that a key was replaced.
    let Some(key) = load(ctx, folder, name)? else {
        let text = "there is no key to rotate: access tokens are issued by impersonation. Use \
                    config/rotate-root for the key that requests them, or roleset/NAME/rotate to replace an account";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    let by = config::load(ctx)?.service_account()?;
    let impersonate = Impersonate {
        email: key.parse()?.email,
        scopes: vec![ALL_APIS.to_owned()],
        ttl_s: 600,
        is_new: false,
    };
    ask(ctx, &by, impersonate)?;
    delete(ctx, folder, name)?;
    Ok(Reply::none())
}

impl TokenKey {
    pub(super) fn new(file: String, email: &str) -> Result<Self, Refusal> {
        check_length("token_key", &file, input::TEXT_BYTES_MAX)?;
        let key = Self { file };
        if key.parse()?.email != email {
            return Err(Refusal::field("token_key", "belongs to another account"));
        }
        Ok(key)
    }

    fn parse(&self) -> Result<KeyFile, Refusal> {
        KeyFile::parse(&self.file).map_err(|what| Refusal::field("token_key", what))
    }

    pub(super) fn token(
        &self,
        ctx: &mut Context<'_>,
        by: &Arc<ServiceAccount>,
        scopes: &[String],
    ) -> Result<Arc<AccessToken>, Refusal> {
        let account = self.parse()?.account("", "").ok();
        let key = account.and_then(|account| account.key);
        let sign_in = SignIn {
            key: key.ok_or(Refusal::Internal("the key has no PKCS#1 form"))?,
            scopes: scopes.to_vec(),
        };
        ask(ctx, by, sign_in)
    }
}

pub(super) const HELD: ListHeld = |ctx, scan| {
    scan.describe(ctx, ALL.folder, |account, key: &TokenKey| {
        HeldSecret::connection(account, [&key.file]).rotated_by(format!("{account}/rotate-key"))
    })
};
