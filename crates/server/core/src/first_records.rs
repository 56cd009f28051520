//! The initial records of a namespace: built-in mounts and the default policy.

use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{Class, Kinds, MountEntry, mounts};
use holdfast_types::NamespaceId;

const BUILTIN: [(holdfast_types::MountId, &str, &str, &str); 4] = [
    (mounts::SYSTEM, "sys", "system", "system endpoints used for control, policy and debugging"),
    (mounts::TOKEN, "auth/token", "token", "token based credentials"),
    (mounts::CUBBYHOLE, "cubbyhole", "cubbyhole", "per-token private secret storage"),
    (mounts::IDENTITY, "identity", "identity", "identity store"),
];

/// Writes the built-in mounts and the default policy of a new namespace.
pub fn write(txn: &mut Txn, namespace: NamespaceId, kinds: &Kinds) -> Result<(), TxnError> {
    holdfast_access::write_default_policy(txn, namespace)?;
    for (id, path, kind, description) in BUILTIN {
        let kind = kinds.find(Class::Builtin, kind, "");
        let mut entry = MountEntry::new(txn, path, kind.ok_or(TxnError::Corrupt("mount"))?);
        entry.id = id;
        description.clone_into(&mut entry.description);
        mounts::insert(txn, namespace, &entry)?;
    }
    Ok(())
}
