//! Names of KV v2's records, and access to the records of secrets.

use super::record::SecretRecord;
use super::v1_secrets;
use crate::kv_v1;
use crate::support::secret_path::{components, writable};
use holdfast_contract::{Call, Context, MountName, MountTxn, Refusal, TxnError};
use std::sync::Arc;

/// The name of a secret's record, or of a directory.
pub fn record(ctx: &Context<'_>, path: &str) -> MountName {
    ctx.root().with("meta").with_all(components(path))
}

/// Number of the latest version of a secret; 0 if it cannot be read.
pub fn readable_version(txn: &mut MountTxn<'_>, path: &str) -> Result<u64, TxnError> {
    let name = txn.root().with("meta").with_all(components(path));
    let secret = txn.load::<SecretRecord>(&name)?;
    if secret.is_none() && txn.contains(&kv_v1::name(txn.root(), path))? {
        return Ok(1);
    }
    let now_ms = txn.now_ms();
    let readable = secret.filter(|secret| {
        let latest = secret.version(secret.current);
        latest.is_some_and(|latest| latest.is_readable(now_ms))
    });
    Ok(readable.map_or(0, |secret| secret.current))
}

/// The name of a version's value. The whole path is one component, so that versions cannot be confused with nested
/// secrets.
pub fn value(ctx: &Context<'_>, path: &str, version: u64) -> MountName {
    ctx.root().with("data").with(path).with(version.to_string())
}

/// The name below that of the mount that contains the times of the last reads.
pub(super) const LAST_READ: &str = "read";

/// The name of the record with the time of the last read.
pub fn last_read(ctx: &Context<'_>, path: &str) -> MountName {
    ctx.root().with(LAST_READ).with(path)
}

pub fn load(ctx: &mut Context<'_>, path: &str) -> Result<Option<Arc<SecretRecord>>, Refusal> {
    match ctx.txn.load(&record(ctx, path))? {
        None if v1_secrets::find(ctx, path)?.is_some() => {
            Ok(Some(Arc::new(v1_secrets::record(ctx))))
        }
        secret => Ok(secret),
    }
}

pub fn store(ctx: &mut Context<'_>, path: &str, secret: &SecretRecord) -> Result<(), Refusal> {
    v1_secrets::adopt(ctx, path, secret)?;
    Ok(ctx.txn.store(&record(ctx, path), secret)?)
}

/// Whether a write is an update, for the policy check.
pub(super) fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
    let path = writable(call)?;
    let name = record(ctx, path);
    Ok(ctx.txn.contains(&name)? || v1_secrets::find(ctx, path)?.is_some())
}
