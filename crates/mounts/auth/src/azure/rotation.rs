//! `rotate-root`: replaces the method's client secret with one that only this cluster knows.
//!
//! Each step is a transaction: choose a name, create and store the new secret, remove the old one.
//! After an interruption, the next request continues with the same step.

use super::config::{CONFIG, Config};
use crate::requests::invalid;
use holdfast_connectors::azure::{NewSecret, Tenant};
use holdfast_contract::{
    BoxFuture, Call, Context, Lookup, LookupError, Method, Refusal, Reply, Route, Work,
};
use std::sync::Arc;

pub(super) static ROUTES: &[Route] = &[Route::new(
    "rotate-root",
    "Rotates the client secret in `config`. The new one cannot be read.",
    &[],
    &[Method::write(rotate_root)],
)];

/// Adds a secret with this name and expiry. The answer also has the ID of the current one.
#[derive(Clone, PartialEq)]
struct Add(Tenant, String, u64);

impl Lookup for Add {
    type Answer = (NewSecret, Option<String>);
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            self.0.add_own_secret(&self.1, self.2).await.map_err(LookupError::failed)
        })
    }
}

/// Waits until Entra ID accepts the new secret.
#[derive(Clone, PartialEq)]
struct Accepted(Tenant);

impl Lookup for Accepted {
    type Answer = ();
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.0.accepted().await.map_err(LookupError::failed) })
    }
}

/// Removes the secret with this ID.
#[derive(Clone, PartialEq)]
struct Remove(Tenant, String);

impl Lookup for Remove {
    type Answer = ();
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<(), LookupError>> {
        Box::pin(async { self.0.remove_own_secret(&self.1).await.map_err(LookupError::failed) })
    }
}

fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let mut config = Arc::unwrap_or_clone(Config::require(ctx)?);
    let tenant = config.tenant()?;
    if tenant.client_id.is_empty() || tenant.client_secret.is_empty() {
        return Err(invalid("config has no client_id and client_secret to rotate"));
    }
    ctx.allow_changes();
    let reply = if !config.rotation.old_key_id.is_empty() {
        let old = std::mem::take(&mut config.rotation.old_key_id);
        ctx.lookup(&Remove(tenant, old))?;
        Reply::none()
    } else if let Some((name, ends_s)) = config.rotation.next.take() {
        let added = ctx.lookup(&Add(tenant, name, ends_s))?;
        let (new, old) = &*added;
        config.client_secret = String::clone(&new.text);
        config.rotation.ends_s = Some(ends_s);
        ctx.lookup(&Accepted(config.tenant()?))?;
        if let Some(old) = old {
            config.rotation.old_key_id.clone_from(old);
            Reply::again()
        } else {
            let text = "the old secret could not be identified; remove it from the application";
            Reply::none().warn(text)
        }
    } else {
        let mut random = [0; 16];
        ctx.txn.fill_random(&mut random);
        let name = format!("vault-root-{}", holdfast_types::uuid_v4(random));
        let ends_s =
            ctx.txn.checked_date(ctx.stamp_ms())?.unix_s().saturating_add(config.root_ttl_s());
        config.rotation.next = Some((name, ends_s));
        Reply::again()
    };
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}
