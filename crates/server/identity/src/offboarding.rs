//! Offboarding: an entity is disabled and leaves its groups, and a restore in place does not undo that.
//!
//! The entity and its aliases get the marks of destroyed credentials, which are outside snapshots.
//! The mark of an alias matters after a restore to a time when it had no entity, or another one.
//! A userpass name becomes free instead, and its auth method marks the deleted user.

use crate::store::{Entity, Group, Store, StoredAlias, alias_key};
use holdfast_barrier::{FormatGate, TxnError};
use holdfast_contract::{Refusal, SysContext};

const OFFBOARDED: Refusal = Refusal::DeniedWith(
    "this account was offboarded; an administrator can enable its entity, or create its entity alias",
);

fn entity_mark(id: &str) -> String {
    format!("entity/{id}")
}

fn alias_mark(alias: &StoredAlias) -> Option<String> {
    let name = alias_key(&alias.kind, &alias.name);
    (alias.kind != "userpass").then(|| format!("alias/{}/{name}", alias.accessor))
}

fn marks(entity: &Entity) -> impl Iterator<Item = String> {
    let ids = entity.merged.iter().chain([&entity.subject.id]);
    ids.map(|id| entity_mark(id)).chain(entity.subject.aliases.iter().filter_map(alias_mark))
}

/// Offboards an entity. The caller stores it.
pub(crate) fn offboard(store: &mut Store<'_>, entity: &mut Entity) -> Result<(), Refusal> {
    if !store.txn.supports(FormatGate::INVITATIONS)? {
        return Err(TxnError::NeedsUpgrade("offboarded").into());
    }
    for mark in marks(entity) {
        store.txn.end_credential(&mark, 0, 0)?;
    }
    // A write of members that were read earlier must fail its check-and-set.
    let groups = store.stored_groups(entity)?;
    for group in groups.iter().filter(|group| !group.external) {
        store.write::<Group>(Some(group), &mut (**group).clone())?;
    }
    entity.disabled = true;
    entity.groups.clear();
    Ok(())
}

/// Ends an offboarding, because an administrator enables or merges the entity.
pub(crate) fn readmit(store: &mut Store<'_>, entity: &Entity) -> Result<(), TxnError> {
    marks(entity).try_for_each(|mark| store.txn.reinstate_credential(&mark))
}

/// The same for an alias that an administrator gives to an entity.
pub(crate) fn readmit_alias(store: &mut Store<'_>, alias: &StoredAlias) -> Result<(), TxnError> {
    alias_mark(alias).map_or(Ok(()), |mark| store.txn.reinstate_credential(&mark))
}

fn is_marked(store: &mut Store<'_>, entity: &Entity) -> Result<bool, TxnError> {
    for mark in marks(entity) {
        if store.txn.credential_ended_ms(&mark)? > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses the login of an enabled entity that a restore has brought back, or that the login would create.
pub(crate) fn check_login(
    store: &mut Store<'_>,
    entity: &Entity,
    is_new: bool,
) -> Result<(), Refusal> {
    if (is_new || store.txn.was_restored_since(0)) && is_marked(store, entity)? {
        return Err(OFFBOARDED);
    }
    Ok(())
}

/// Offboards an entity again, if a restore has brought it back.
pub(crate) fn repeat_after_restore(
    ctx: &mut SysContext<'_>,
    path: &[String],
) -> Result<(), Refusal> {
    let [id] = path else {
        return Err(TxnError::Corrupt("entity").into());
    };
    let mut store = Store::of(ctx);
    if let Some(known) = store.get::<Entity>(id)?
        && is_marked(&mut store, &known)?
    {
        let mut entity = Entity { disabled: true, groups: Vec::new(), ..(*known).clone() };
        store.put(Some(&*known), &mut entity)?;
    }
    Ok(())
}
