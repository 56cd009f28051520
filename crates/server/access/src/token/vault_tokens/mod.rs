//! Tokens that Vault has issued, and that `holdfast migrate` brings.

pub(crate) mod batch;
pub(crate) mod service;
pub(crate) mod spelling;

use holdfast_barrier::{Name, Txn, TxnError};
use holdfast_contract::{Refusal, SysContext, SysImport, mounts};
use holdfast_lease::{Expiring, reschedule};
use holdfast_types::NamespaceId;
use serde_json::Value as Json;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

pub(crate) static IMPORTS: &[SysImport] = &[
    SysImport { name: "token", state: no_state, put: service::put, remove: service::remove },
    SysImport {
        name: "batch keys",
        state: no_state,
        put: batch::put_keys,
        remove: batch::remove_keys,
    },
    SysImport {
        name: "batch namespace",
        state: no_state,
        put: batch::put_namespace,
        remove: batch::remove_namespace,
    },
    SysImport {
        name: "batch exclusion",
        state: no_state,
        put: batch::put_exclusion,
        remove: batch::remove_exclusion,
    },
    SysImport {
        name: "batch parent",
        state: no_state,
        put: batch::put_parent,
        remove: batch::remove_parent,
    },
];

/// The `state` of imports whose records expire and are renewed on both servers. That is no conflict: `put` merges.
///
/// # Errors
/// Never.
pub fn no_state(_: &mut SysContext<'_>, _: &str) -> Result<Option<Json>, Refusal> {
    Ok(None)
}

/// A name in the token store of the root namespace. Tokens do not say where they belong.
fn name(path: &str) -> Name {
    mounts::prefix(NamespaceId::ROOT, mounts::TOKEN).with_all(path.split('/'))
}

/// Moves the time at which the leader deletes the records at and below [`name`].
fn delete_at(
    txn: &mut Txn,
    path: &str,
    from_ms: Option<u64>,
    to_ms: Option<u64>,
) -> Result<(), TxnError> {
    let id = format!("{}/{path}", mounts::TOKEN);
    let what = Expiring::Records { id };
    reschedule(txn, NamespaceId::ROOT, from_ms, to_ms, &what)
}
