//! Imports leases of dynamic secrets. The key of an import is the lease ID.
//!
//! A lease that has expired here, or has ended with its token, becomes active again if Vault has renewed it or the token. One
//! that was revoked here stays revoked.

use crate::features::wrapping;
use holdfast_access::tokens::{self, no_state};
use holdfast_contract::{
    Lease, LeaseState, MountEntry, Refusal, SysContext, SysImport, described_with_dates, mounts,
};
use holdfast_lease::limits::{self, Counted};
use holdfast_lease::{LeaseId, leases};
use holdfast_types::CanonPath;
use serde::Deserialize;
use serde_json::Value as Json;
use std::sync::Arc;

/// In place of the keyed hash of a token that stays in Vault. An empty one means that the lease has ended with its token.
const NO_TOKEN: &str = "no token";

pub(crate) static IMPORTS: &[SysImport] =
    &[SysImport { name: "lease", state: no_state, put, remove }, wrapping::import::RESPONSE];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Described {
    mount_accessor: String,
    /// The token with which the lease ends, if that has moved.
    token: Option<String>,
    issued_ms: u64,
    renewed_ms: u64,
    expires_ms: u64,
    /// The end of the batch token that requested it.
    last_ms: Option<u64>,
    ttl_s: u64,
    /// 0 = the mount's maximum.
    max_ttl_s: u64,
    renewable: bool,
    data: Json,
    /// When the token expires. It makes the lease come again when the token was renewed.
    #[serde(rename = "valid_until_ms")]
    _valid_until_ms: u64,
}

fn locate(
    ctx: &mut SysContext<'_>,
    key: &str,
) -> Result<Option<(Arc<MountEntry>, LeaseId)>, Refusal> {
    let path = CanonPath::parse(key).map_err(|why| Refusal::field("key", &why.to_string()))?;
    let found = mounts::find(ctx.txn, ctx.namespace, &path)?;
    Ok(found.map(|(mount, rest)| {
        let id = LeaseId { mount: mount.id, path: rest.as_str().to_owned() };
        (mount, id)
    }))
}

fn put(ctx: &mut SysContext<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let given: Described = described_with_dates(ctx.txn.calendar(), data)?;
    let found = locate(ctx, key)?.filter(|(mount, id)| {
        let handlers = mount.kind(ctx.kinds).and_then(|kind| kind.leases);
        handlers.is_some() && mount.accessor == given.mount_accessor && !id.path.is_empty()
    });
    let Some((mount, id)) = found else {
        let text = "the secrets engine that issued the lease was not migrated";
        return Err(Refusal::Invalid(text.to_owned()));
    };
    let mut owner = NO_TOKEN.to_owned();
    if let Some(token) = &given.token {
        owner = tokens::key(ctx.txn, token);
        if !tokens::is_valid(ctx.txn, &owner)? {
            owner.clear();
        }
    }
    let mut lease = Lease::new(id.mount, id.path.clone(), owner, given.data.to_string());
    lease.state = LeaseState::Active;
    lease.issued_ms = given.issued_ms;
    lease.renewed_ms = given.renewed_ms;
    lease.expires_ms = given.expires_ms;
    lease.ttl_s = given.ttl_s;
    lease.renewable = given.renewable;
    if let Some(known) = leases::load(ctx.txn, ctx.namespace, &id)? {
        if known.state == LeaseState::Active {
            lease.expires_ms = lease.expires_ms.max(known.expires_ms);
            lease.renewed_ms = lease.renewed_ms.max(known.renewed_ms);
        } else if !known.token_key.is_empty() {
            return Ok(());
        }
        leases::delete(ctx.txn, ctx.namespace, &known)?;
    }
    let max_s = match given.max_ttl_s {
        0 => mount.max_ttl_s(),
        own => own.min(mount.max_ttl_s()),
    };
    let last_ms = given
        .issued_ms
        .saturating_add(max_s.saturating_mul(1000))
        .min(given.last_ms.unwrap_or(u64::MAX));
    lease.last_ms = last_ms.max(lease.expires_ms);
    let now_ms = ctx.now_ms();
    if lease.token_key.is_empty() {
        lease.state = LeaseState::Revoking;
        lease.expires_ms = lease.expires_ms.min(now_ms);
    }
    limits::add(ctx.txn, ctx.namespace, Counted::Lease(id.mount, &id.path))?;
    let due_ms = Some(lease.expires_ms.max(now_ms));
    Ok(leases::store(ctx.txn, ctx.namespace, &mut lease, due_ms)?)
}

/// Only forgets the lease: Vault has revoked its secret.
fn remove(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    if let Some((_, id)) = locate(ctx, key)?
        && let Some(lease) = leases::load(ctx.txn, ctx.namespace, &id)?
    {
        leases::delete(ctx.txn, ctx.namespace, &lease)?;
    }
    Ok(())
}
