//! Imports of roles and secret IDs.
//!
//! The source has only the HMAC of a secret ID, under a key of its role. So the role keeps that key, and a [`Link`] leads
//! from the HMAC to the secret ID's record, which keeps the source's accessor. The link outlasts that record, so that no
//! later import brings back a secret ID that was destroyed or used up.

use super::role::{self, Role};
use super::secret_id::{self, SecretId};
use crate::import::{check_case, hash, request, stored_name};
use crate::requests::hex;
use crate::short;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_contract::{
    Context, Import, MountName, Object, Refusal, Stored, TxnError, check_networks, described,
    described_with_dates,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::Sha256;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) static IMPORTS: &[Import] = &[
    Import { name: "record", state: role_state, put: put_role, remove: remove_role },
    Import {
        name: "secret-id",
        state: secret_id_state,
        put: put_secret_id,
        remove: remove_secret_id,
    },
];

/// The key is `role/NAME`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleDescription {
    fields: Object,
    hmac_key: String,
}

/// The key is the role's name, a slash, and the hexadecimal HMAC-SHA256 of the secret ID.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretIdDescription {
    accessor: String,
    created_ms: u64,
    updated_ms: u64,
    expires_ms: u64,
    ttl_s: u64,
    uses: u64,
    metadata: BTreeMap<String, String>,
    cidrs: Vec<String>,
    token_cidrs: Vec<String>,
}

/// What is known about an imported secret ID until it expires.
#[derive(Clone, Serialize, Deserialize)]
struct Link {
    accessor: String,
    /// The fewest remaining logins that the source has reported, 0 = unlimited.
    uses: u64,
    /// 0 = does not expire.
    expires_ms: u64,
    /// The source has deleted the secret ID.
    is_removed: bool,
}

impl Stored for Link {
    const VERSION: u8 = 1;
}

fn link_name(ctx: &Context<'_>, role_key: &str, hmac: &str) -> MountName {
    ctx.root().with("imported").with(role_key).with(hmac)
}

/// The accessor of an imported secret ID, if that is still valid.
pub(super) fn accessor(
    ctx: &mut Context<'_>,
    role: &Role,
    secret_id: &str,
) -> Result<Option<String>, Refusal> {
    if role.imported_hmac_key.is_empty() {
        return Ok(None);
    }
    let mut mac = Hmac::<Sha256>::new_from_slice(role.imported_hmac_key.as_bytes())
        .map_err(|_| Refusal::Internal("HMAC key of a role"))?;
    mac.update(secret_id.as_bytes());
    let digest = mac.finalize().into_bytes();
    let hmac = hex(&digest);
    let name = link_name(ctx, &role.key, &hmac);
    let Some(link) = ctx.txn.load::<Link>(&name)? else {
        return Ok(None);
    };
    let found = secret_id::load(ctx, &role.key, &link.accessor)?;
    Ok(found.map(|_| link.accessor.clone()))
}

/// Makes the leader delete the links of a deleted role.
pub(super) fn delete_links(ctx: &mut Context<'_>, role: &Role) -> Result<(), TxnError> {
    if role.imported_hmac_key.is_empty() {
        return Ok(());
    }
    let (path, now_ms) = (format!("imported/{}", role.key), ctx.now_ms());
    ctx.host().expire(&path, None, Some(now_ms))
}

fn role_of(ctx: &mut Context<'_>, key: &str) -> Result<Option<Arc<Role>>, Refusal> {
    stored_name(ctx, key)?;
    let name =
        key.strip_prefix("role/").ok_or_else(|| Refusal::field("key", "must be role/NAME"))?;
    role::named(ctx, name)
}

fn role_state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let Some(role) = role_of(ctx, key)? else {
        return Ok(None);
    };
    let name = role::record_name(ctx.root(), &role.role_id);
    hash(ctx, &name)
}

fn put_role(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let given: RoleDescription = described(data)?;
    check_case(key)?;
    if short("hmac_key", &given.hmac_key)?.is_empty() {
        return Err(Refusal::field("hmac_key", "is required"));
    }
    let previous = role_of(ctx, key)?;
    let (_, call) = request(ctx, key, given.fields)?;
    role::replace(ctx, &call, previous.as_deref(), given.hmac_key)
}

fn remove_role(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    match role_of(ctx, key)? {
        Some(found) => role::remove(ctx, &found),
        None => Ok(()),
    }
}

/// A secret ID of an imported role.
struct Target<'a> {
    role: Arc<Role>,
    hmac: &'a str,
    name: MountName,
    link: Option<Arc<Link>>,
}

/// `None` if the role does not exist or was not imported.
fn target<'a>(ctx: &mut Context<'_>, key: &'a str) -> Result<Option<Target<'a>>, Refusal> {
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let (role_name, hmac) = key
        .split_once('/')
        .filter(|(name, hmac)| !name.is_empty() && hmac.len() == 64 && hmac.bytes().all(is_hex))
        .ok_or_else(|| Refusal::field("key", "must be a role's name, a slash and an HMAC"))?;
    let role = role::named(ctx, short("key", role_name)?)?;
    let Some(role) = role.filter(|role| !role.imported_hmac_key.is_empty()) else {
        return Ok(None);
    };
    let name = link_name(ctx, &role.key, hmac);
    let link = ctx.txn.load::<Link>(&name)?;
    Ok(Some(Target { role, hmac, name, link }))
}

/// Logins and destruction are no conflicts: an import never undoes them.
fn secret_id_state(ctx: &mut Context<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let link = target(ctx, key)?.and_then(|target| target.link);
    let link = link.filter(|link| !link.is_removed);
    Ok(link.map(|link| link.accessor.as_str().into()))
}

impl SecretIdDescription {
    fn checked(self, ctx: &Context<'_>) -> Result<(String, SecretId), Refusal> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if short("accessor", &self.accessor)?.is_empty() || !self.accessor.bytes().all(is_plain) {
            let text = "must consist of letters, digits and hyphens";
            return Err(Refusal::field("accessor", text));
        }
        check_networks("cidrs", &self.cidrs)?;
        check_networks("token_cidrs", &self.token_cidrs)?;
        let secret_id = SecretId {
            created_ms: self.created_ms,
            updated_ms: self.updated_ms,
            expires_ms: self.expires_ms,
            ttl_s: self.ttl_s,
            uses: self.uses,
            metadata: secret_id::limited(self.metadata.into_iter().collect())?,
            cidrs: self.cidrs,
            token_cidrs: self.token_cidrs,
            imported_ms: ctx.stamp_ms(),
            after_restore: ctx.txn.restore_id(),
        };
        Ok((self.accessor, secret_id))
    }
}

fn put_secret_id(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let (accessor, given) =
        described_with_dates::<SecretIdDescription>(ctx.txn.calendar(), data)?.checked(ctx)?;
    let target =
        target(ctx, key)?.ok_or_else(|| Refusal::Invalid("its role has not moved".to_owned()))?;
    let role_key = &target.role.key;
    let mut link =
        Link { accessor, uses: given.uses, expires_ms: given.expires_ms, is_removed: false };
    match &target.link {
        // Only the remaining uses of a secret ID can change. Those spent on either server count.
        Some(known) if known.accessor == link.accessor => {
            link =
                Link { uses: known.uses.min(given.uses), is_removed: false, ..Link::clone(known) };
            if let Some(found) = secret_id::load(ctx, role_key, &link.accessor)? {
                let spent = known.uses - link.uses;
                secret_id::take_uses(ctx, role_key, &link.accessor, &found, spent)?;
            }
        }
        known => {
            if secret_id::load(ctx, role_key, &link.accessor)?.is_some() {
                return Err(Refusal::field("accessor", "belongs to another secret ID"));
            }
            // A custom secret ID was destroyed and added again.
            if let Some(known) = known {
                secret_id::end_if_valid(ctx, role_key, &known.accessor)?;
            }
            secret_id::insert(ctx, role_key, &link.accessor, &given)?;
        }
    }
    let due = |link: &Link| Some(link.expires_ms).filter(|at_ms| *at_ms > 0);
    let path = format!("imported/{role_key}/{}", target.hmac);
    let before = target.link.as_deref().and_then(due);
    ctx.host().expire(&path, before, due(&link))?;
    Ok(ctx.txn.store(&target.name, &link)?)
}

fn remove_secret_id(ctx: &mut Context<'_>, key: &str) -> Result<(), Refusal> {
    let Some(Target { role, name, link: Some(link), .. }) = target(ctx, key)? else {
        return Ok(());
    };
    secret_id::end_if_valid(ctx, &role.key, &link.accessor)?;
    let removed = Link { is_removed: true, ..Link::clone(&link) };
    Ok(ctx.txn.store(&name, &removed)?)
}
