//! User lockout: after several failed logins, a user cannot log in on any node for some time.
//!
//! ```text
//! Auth  mount id, "failed", alias  → Failures
//! Auth  mount id, "locked", alias  → Lockout
//! ```
//! Failures of unknown users are counted too, so that responses do not reveal which users exist. A
//! successful login forgets them. Records are deleted when they expire; the time for a password
//! check limits how fast they can be created.

pub(crate) mod routes;

use holdfast_barrier::{Name, Stored, Txn, TxnError};
use holdfast_contract::{Lockout, LockoutSettings, MountEntry, Refusal, mounts};
use holdfast_lease::{Expiring, reschedule, unschedule};
use holdfast_types::{Class, MountId, NamespaceId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Failures {
    count: u32,
    /// When they are forgotten, milliseconds since the Unix epoch. For a locked-out user, when the lockout ends.
    until_ms: u64,
    /// Time of the entry in the expiry index.
    due_ms: u64,
}

impl Stored for Failures {
    const VERSION: u8 = 1;
}

fn failures(namespace: NamespaceId, mount: MountId, alias: &str) -> Name {
    Name::new(namespace, Class::Auth).with(mount.to_string()).with("failed").with(alias)
}

fn entry(mount: MountId, alias: &str) -> Expiring {
    Expiring::Lockout { id: format!("{mount}/{alias}") }
}

/// Forgets the failures of a user after a successful login.
pub(crate) fn forget_failures(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    alias: &str,
) -> Result<(), TxnError> {
    let failed = failures(namespace, mount, alias);
    if txn.contains(&failed)? {
        txn.delete(&failed)?;
    }
    Ok(())
}

/// Ends a lockout and forgets the failures.
pub(crate) fn unlock(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    alias: &str,
) -> Result<(), TxnError> {
    txn.delete(&failures(namespace, mount, alias))?;
    txn.delete(&Lockout::names(namespace, mount).with(alias))
}

/// Counts a failed login, unless the mount does not lock users out. Returns true if the user was already locked out; the
/// failure is then not counted.
fn count_failure(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: MountId,
    settings: &LockoutSettings,
    alias: &str,
) -> Result<bool, TxnError> {
    if settings.disabled {
        return Ok(false);
    }
    if Lockout::applies(txn, namespace, mount, alias)? {
        return Ok(true);
    }
    let now_ms = txn.now_ms();
    let after = |seconds: u64| now_ms.saturating_add(seconds.saturating_mul(1000));
    let failed = failures(namespace, mount, alias);
    let known = txn.load::<Failures>(&failed)?;
    let counting = known.as_ref().filter(|known| known.until_ms > now_ms);
    let mut failures = Failures {
        count: counting.map_or(0, |known| known.count) + 1,
        until_ms: after(settings.reset_s()),
        due_ms: 0,
    };
    if failures.count >= settings.threshold() {
        failures.until_ms = after(settings.duration_s());
        let until_ms = failures.until_ms;
        let locked = Lockout::names(namespace, mount).with(alias);
        txn.store(&locked, &Lockout { until_ms })?;
        tracing::warn!(%mount, "user locked out after failed logins");
    }
    failures.due_ms = match &known {
        Some(known) => known.due_ms,
        None => {
            let what = entry(mount, alias);
            reschedule(txn, namespace, None, Some(failures.until_ms), &what)?;
            failures.until_ms
        }
    };
    txn.store(&failed, &failures)?;
    Ok(false)
}

/// Processes a due index entry: deletes expired records, or moves the entry if there were more failures.
pub(crate) fn expire(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &str,
    due_ms: u64,
) -> Result<(), TxnError> {
    let corrupt = TxnError::Corrupt("lockout");
    let (mount, alias) = id.split_once('/').ok_or_else(|| corrupt.clone())?;
    let mount: MountId = mount.parse().map_err(|_| corrupt)?;
    let now_ms = txn.now_ms();
    let failed = failures(namespace, mount, alias);
    let what = entry(mount, alias);
    let Some(known) = txn.load::<Failures>(&failed)? else {
        return unschedule(txn, namespace, due_ms, &what);
    };
    let end_ms = known.until_ms;
    if known.due_ms != due_ms || end_ms <= now_ms {
        unschedule(txn, namespace, due_ms, &what)?;
    }
    if known.due_ms == due_ms {
        if end_ms <= now_ms {
            txn.delete(&failed)?;
            return txn.delete(&Lockout::names(namespace, mount).with(alias));
        }
        reschedule(txn, namespace, Some(due_ms), Some(end_ms), &what)?;
        let later = Failures { due_ms: end_ms, ..(*known).clone() };
        return txn.store(&failed, &later);
    }
    Ok(())
}

/// Counts a failed login or a wrong MFA code. If the user is locked out, replaces the error, so that it does not reveal whether the
/// password was correct; and in other namespaces than the root, so that it does not reveal that the namespace exists.
pub(crate) fn count_failed_login(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: Option<&MountEntry>,
    refusal: &mut Refusal,
) -> Result<(), Refusal> {
    if let Refusal::WrongCode { entity: Some((home, entity)) } = &*refusal {
        let settings = holdfast_identity::mfa_lockout(txn, *home, entity)?;
        count_failure(txn, *home, mounts::IDENTITY, &settings, entity)?;
    }
    if let (Refusal::LoginFailed { alias, .. }, Some(mount)) = (&*refusal, mount)
        && count_failure(txn, namespace, mount.id, &mount.lockout, alias)?
    {
        *refusal = Refusal::Denied;
    }
    let of_nobody =
        matches!(refusal, Refusal::LoginFailed { .. } | Refusal::WrongCode { entity: None });
    if of_nobody && namespace != NamespaceId::ROOT {
        *refusal = Refusal::Denied;
    }
    Ok(())
}
