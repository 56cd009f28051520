//! `sys/sync`: copies of KV secrets in other systems, which are kept up to date. Compatible with Vault's secrets sync.
//!
//! # Records
//! ```text
//! sync-destination/<type>/<name>               Destination   where copies are
//! sync/<mount id>/<path>/<type>/<name>         Association   a secret and its copies there
//! root namespace: sync/<namespace id>          empty: this namespace has associations
//! ```
//! The first two are below the name of the mount `sys/`.
//!
//! # Invariants
//! - Something is replaced or deleted at a destination only if Holdfast wrote it, or the caller said so. What is written next
//!   is committed before, so this can be told after a crash too.
//! - Each name at a destination belongs to one secret. Nobody can replace the copy of another one.
//! - Whoever adds a secret, or changes the settings of a destination with secrets, may read these secrets. So nobody gets a
//!   secret by moving its copies.
//! - Copies are deleted only when a request says so.
//!
//! The leader does the work: see [`due`] and [`advance`].

mod association;
mod connect;
mod copy;
mod destination;
mod google;
mod kinds;
mod names;
mod refused_settings;
mod source;

pub use association::ROUTES as ASSOCIATIONS;
pub use destination::{ROUTES as DESTINATIONS, held};
pub(crate) use source::{is_synced, on_delete};

use association::Association;
use holdfast_barrier::{Name, ScanGuard, Txn, TxnError};
use holdfast_contract::{Field, Refusal, SysContext, mounts};
use holdfast_engines::support::fields::in_path;
use holdfast_types::{Class, MountId, NamespaceId};

/// Maximum number of sync associations per namespace. One transaction can change all of them.
const ASSOCIATIONS_MAX: usize = 1000;
/// Maximum number of namespaces that use secrets sync.
const NAMESPACES_MAX: usize = 10_000;

const NAME: Field = in_path("name", "Name of the destination.");

/// Everything that `sys/` stores.
fn root(namespace: NamespaceId) -> Name {
    mounts::prefix(namespace, mounts::SYSTEM)
}

/// The namespaces with associations.
fn used() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("sync")
}

/// An association that needs work.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Type and name of the destination.
    pub destination: (String, String),
    /// Mount and path of the secret.
    secret: (MountId, String),
}

/// The namespaces that have, or had, secrets with copies.
pub fn namespaces(txn: &mut Txn) -> Result<Vec<NamespaceId>, TxnError> {
    let ids = txn.list(&used(), ScanGuard::Repeated)?.into_iter();
    let parsed: Result<Vec<_>, _> = ids.map(|id| id.component.parse::<NamespaceId>()).collect();
    parsed.map_err(|_| TxnError::Corrupt("namespace"))
}

/// The associations of a namespace whose secret has changed, or which have to be compared with their copies. Each namespace
/// needs a transaction of its own, because the size of one is limited. Nothing may be committed with it: these reads are not
/// verified.
pub fn due(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<Due>, TxnError> {
    let now_ms = txn.now_ms();
    let mut due = Vec::new();
    if !txn.has_namespace(namespace)? {
        return Ok(due);
    }
    for association in association::all(txn, namespace)? {
        // A secret that cannot be read fails when its association is due, and does not hide the others.
        let mut is_changed = || {
            let secret = (association.mount, association.path.as_str());
            let version = source::version(txn, namespace, secret);
            !association.ends && version.is_ok_and(|version| version != association.version)
        };
        if association.due_ms <= now_ms || is_changed() || association.is_outdated(txn) {
            due.push(Due {
                namespace,
                destination: (association.kind, association.destination),
                secret: (association.mount, association.path),
            });
        }
    }
    Ok(due)
}

/// Compares a secret with its copies, and writes or deletes them if necessary. The context is that of `sys/`. Returns whether
/// this has to be called again after the commit.
///
/// # Errors
/// When this node cannot do it now. Errors of the destination are stored, and shown with the association.
pub fn advance(ctx: &mut SysContext<'_>, due: &Due) -> Result<bool, Refusal> {
    let name = association::name(ctx.namespace, &due.secret, &due.destination);
    let Some(known) = ctx.txn.load::<Association>(&name)? else {
        return Ok(false);
    };
    let mut association = (*known).clone();
    let done = if association.ends {
        copy::delete_all(ctx, &association, false).map(|()| None)
    } else {
        copy::update(ctx, &mut association, false).map(Some)
    };
    let again = match done {
        Ok(None) => {
            ctx.txn.delete(&name)?;
            return Ok(false);
        }
        Ok(Some(again)) => again,
        Err(why @ (Refusal::Invalid(_) | Refusal::Upstream(_) | Refusal::NotFound)) => {
            // Without names that were chosen in vain: a corrected template must apply.
            association.copies.clone_from(&known.copies);
            association.fail(ctx.txn, ctx.namespace, &why);
            false
        }
        Err(why) => return Err(why),
    };
    if !again {
        association.schedule(ctx.now_ms());
        if !association.is_settled() {
            let (kind, name) = &due.destination;
            tracing::warn!(
                kind,
                name,
                error = association.error,
                "secret is not synced to its destination; see `holdfast sync`"
            );
        }
    }
    ctx.txn.store(&name, &association)?;
    Ok(again)
}

/// Records a failure that [`advance`] could not store, such as a panic or a record that is too large, and delays the next
/// attempt.
pub fn park(txn: &mut Txn, due: &Due, why: &Refusal) -> Result<(), TxnError> {
    let name = association::name(due.namespace, &due.secret, &due.destination);
    let Some(known) = txn.load::<Association>(&name)? else {
        return Ok(());
    };
    let mut association = (*known).clone();
    association.fail(txn, due.namespace, why);
    association.schedule(txn.now_ms());
    txn.store(&name, &association)
}

/// Whether the last attempt left an error, or a copy that is not up to date.
pub fn is_failing(txn: &mut Txn, due: &Due) -> Result<bool, TxnError> {
    let name = association::name(due.namespace, &due.secret, &due.destination);
    let known = txn.load::<Association>(&name)?;
    Ok(known.is_some_and(|association| !association.is_settled()))
}

/// Forgets a namespace that was deleted.
pub fn forget_namespace(txn: &mut Txn, namespace: NamespaceId) -> Result<(), TxnError> {
    txn.delete(&used().with(namespace.to_string()))
}
