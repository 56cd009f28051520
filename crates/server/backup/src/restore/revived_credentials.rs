//! Deletes the records of destroyed credentials that a restore has brought back, and of the tokens that it has revoked.
//!
//! Only system rows deny the former, and snapshots omit those. The leader deletes the records soon after a restore, and a node
//! that saves a snapshot first makes sure that this is done.

use holdfast_access::RestoredTokenSweep;
use holdfast_barrier::{HmacPurpose, Name, ScanGuard, TxnError};
use holdfast_contract::{Callback, MountEntry, Refusal, mounts};
use holdfast_core::Core;
use holdfast_types::{Class, NamespaceId};

/// Number of credentials that one transaction examines.
const AT_ONCE: usize = 200;

/// The record with the [`holdfast_barrier::Txn::denials_id`] from the start of the last complete sweep.
fn swept() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("revived credentials")
}

/// Returns when the local state has no such record. It needs a quorum only if there may be one.
pub(crate) async fn delete_all(core: &Core) -> Result<(), Refusal> {
    while let Some(id) = unswept(core)? {
        for namespace in core.all_namespaces()? {
            let mut txn = core.begin_local()?;
            if !txn.has_namespace(namespace)? {
                continue;
            }
            let all =
                [mounts::committed(&mut txn, namespace)?, mounts::removed(&mut txn, namespace)?]
                    .concat();
            drop(txn);
            for mount in &all {
                Box::pin(delete_in(core, namespace, mount)).await?;
            }
        }
        let done = core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            Ok(txn.put(&swept(), id.to_vec().into())?)
        });
        Box::pin(done).await?;
    }
    Ok(())
}

fn unswept(core: &Core) -> Result<Option<[u8; 32]>, Refusal> {
    let mut txn = core.begin_local()?;
    let Some(id) = txn.denials_id()? else {
        return Ok(None);
    };
    Ok(txn.get(&swept())?.is_none_or(|last| *last != id).then_some(id))
}

async fn delete_in(core: &Core, namespace: NamespaceId, mount: &MountEntry) -> Result<(), Refusal> {
    let Some((folder, delete)) = mount.kind(&core.kinds).and_then(|kind| kind.revived) else {
        return Ok(());
    };
    let mut next = Some(Vec::new());
    while let Some(start) = next.take() {
        core.until_committed(namespace, mount.id, |txn, lookups| {
            next = None;
            if !txn.has_namespace(namespace)? {
                return Ok(());
            }
            let mut ctx = core.context(txn, lookups, namespace, mount);
            let (below, mut cursor) = (ctx.root().with(folder), start.clone());
            let guard = ScanGuard::Tolerated("a new credential does not predate the restore");
            let paths = ctx.txn.next_below(&below, &mut cursor, AT_ONCE, guard)?;
            for path in &paths {
                let deleted = match delete {
                    Callback::Confined(delete) => delete(&mut ctx.confined(), path),
                    Callback::Sys(delete) => delete(&mut ctx, path),
                };
                match deleted {
                    // Nobody can log in with it, and it must not prevent a backup.
                    Err(Refusal::Txn(error @ TxnError::Corrupt(_))) => {
                        tracing::error!(mount = %mount.id, %error, "cannot read a credential");
                    }
                    done => done?,
                }
            }
            next = (paths.len() == AT_ONCE).then_some(cursor);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Marks the tokens from before the last restore for deletion, unless that was done.
pub(crate) async fn delete_tokens(core: &Core) -> Result<(), Refusal> {
    let swept = Name::new(NamespaceId::ROOT, Class::Config).with("restored tokens");
    let mut txn = core.begin_local()?;
    let id = txn.hmac(HmacPurpose::RESTORED_TOKENS, &[]);
    // The old tokens would cut the leases whose later expiry is not back yet.
    let mut is_done = !txn.was_restored_since(0)
        || txn.has_carried()?
        || txn.get(&swept)?.is_some_and(|last| *last == id);
    drop(txn);
    let mut sweep = RestoredTokenSweep::default();
    while !is_done {
        let start = sweep.clone();
        core.until_committed(NamespaceId::ROOT, mounts::SYSTEM, |txn, _| {
            sweep.clone_from(&start);
            is_done = sweep.step(txn)?;
            if is_done {
                txn.put(&swept, id.to_vec().into())?;
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}
