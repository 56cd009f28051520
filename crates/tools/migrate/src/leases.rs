//! Converts the leases of secrets. Those of tokens are part of their tokens.

use crate::item::Out;
use crate::record::Record;
use crate::source::{Mount, Namespace, Source};
use crate::tokens::batch::Batch;
use crate::tokens::store::{Fate, Store};
use crate::{Error, engines};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(crate) fn convert(
    source: &Source<'_>,
    namespace: &Namespace<'_>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let view = namespace.view.below("sys/expire/");
    // The index by token, and the leases of logins and child tokens.
    view.ignore("token/");
    view.ignore("id/auth/");
    let mut store = Store::new(source);
    let mut dropped = BTreeMap::<&str, usize>::new();
    for id in view.names("id/").filter(|id| !id.starts_with("auth/")) {
        out.attempt(&format!("lease {id}"), |out| {
            let bytes = view.bytes(&format!("id/{id}"))?.unwrap_or_default();
            let lease: Json = serde_json::from_slice(&bytes)
                .map_err(|_| Error::Record("it is not JSON".to_owned()))?;
            // That of a wrapping token.
            if lease["secret"].is_null() {
                return Ok(());
            }
            let mount = namespace.mounts.iter().find(|mount| id.starts_with(mount.path.as_str()));
            let missing = || Error::Record("its secrets engine no longer exists".to_owned());
            let mount = mount.ok_or_else(missing)?;
            let Some(data) = engines::lease::data(mount, &lease)? else {
                *dropped.entry(mount.path.as_str()).or_default() += 1;
                return Ok(());
            };
            let mut lease = Record::of(lease)?;
            let mut description = describe(mount, &mut lease, data)?;
            let token = Zeroizing::new(lease.text("client_token")?);
            add_owner(source, &mut store, token, &mut description)?;
            out.import("leases", "lease", id, description)
        })?;
    }
    for (path, count) in dropped {
        let why = "they do not move, because Holdfast has nothing to revoke for them";
        out.note(&format!("leases of {path} ({count})"), why);
    }
    Ok(())
}

fn describe(mount: &Mount<'_>, lease: &mut Record, data: Json) -> Result<Json, Error> {
    let mut secret = lease.nested("secret")?;
    let expires_ms = lease.time_ms("expire_time")?;
    if expires_ms == 0 {
        return Err(Error::Record("it never expires".to_owned()));
    }
    Ok(json!({
        "mount_accessor": mount.accessor,
        "issued_ms": lease.time_ms("issue_time")?,
        "renewed_ms": lease.time_ms("last_renewal_time")?,
        "expires_ms": expires_ms,
        "ttl_s": secret.seconds("lease")?,
        "max_ttl_s": secret.seconds("max_ttl")?,
        "renewable": secret.get::<bool>("renewable")?,
        "data": data,
        "valid_until_ms": 0,
    }))
}

/// Adds the token with which the lease ends: the one that requested it, or the parent of a batch token.
fn add_owner(
    source: &Source<'_>,
    store: &mut Store<'_>,
    mut token: Zeroizing<String>,
    description: &mut Json,
) -> Result<(), Error> {
    if let Some(batch) = Batch::open(source.terms, &token) {
        description["last_ms"] = json!(batch.end_ms());
        token = Zeroizing::new(batch.parent);
    }
    match store.fate_of(&token)? {
        Fate::Moves(until_ms) => {
            description["token"] = json!(token.as_str());
            description["valid_until_ms"] = json!(until_ms);
        }
        // The server finds no such token, and ends the lease. It gets no root token that stays.
        Fate::Revoked => description["token"] = json!(""),
        Fate::Stays(until_ms) => {
            for field in ["expires_ms", "last_ms"] {
                let own_ms = description[field].as_u64().unwrap_or(u64::MAX);
                description[field] = json!(own_ms.min(until_ms));
            }
        }
        // The secret is in use, so it lasts as long as its lease.
        Fate::Unsupported => {}
    }
    Ok(())
}
