//! Finds the identity behind a login or a token.

use crate::aliases::{Aliased, remove};
use crate::members::{GROUPS_MAX, has_drafts};
use crate::offboarding;
use crate::spellings::is_other_form;
use crate::store::{Entity, Group, Membership, Store, StoredAlias};
use holdfast_barrier::{ScanGuard, Txn, TxnError};
use holdfast_contract::{AliasMetadata, Identity, Login, MountEntry, Refusal, SysContext};
use holdfast_types::NamespaceId;
use std::sync::Arc;

/// Maximum number of groups that an auth method reports for a user, with or without a group alias.
const REPORTED_GROUPS_MAX: usize = 20_000;
/// Most aliases removed in one transaction.
const REMOVED_AT_ONCE: usize = 100;

/// The identity of a login to the context's mount. Creates the entity at the first login. Writes only what has changed
/// since the last login.
///
/// # Errors
/// [`Refusal::Denied`] when the entity is disabled.
pub fn login(ctx: &mut SysContext<'_>, login: &Login) -> Result<Option<Arc<Identity>>, Refusal> {
    if login.alias.is_empty() {
        return Ok(None);
    }
    let mount = ctx.mount;
    let mut store = Store::of(ctx);
    let known = store.by_alias::<Entity>(&mount.accessor, &mount.kind, &login.alias)?;
    let mut entity = match &known {
        Some(known) => (**known).clone(),
        None => {
            let mut new = Entity::for_alias(&store);
            let mut alias = StoredAlias::new(store.txn, mount, &login.alias);
            alias.custom_metadata.clone_from(&login.custom_metadata);
            new.subject.aliases.push(alias);
            new
        }
    };
    let is_migrated = store.check_spelling::<Entity>(mount, &login.alias)?;
    if entity.disabled || is_migrated && is_other_form(&entity, mount, &login.alias) {
        return Err(Refusal::Denied);
    }
    offboarding::check_login(&mut store, &entity, known.is_none())?;
    let now_ms = store.txn.stamp_ms();
    let mut metadata = match &login.alias_metadata {
        AliasMetadata::OfToken => Some(login.metadata.clone()),
        AliasMetadata::Own(metadata) => Some(metadata.clone()),
        AliasMetadata::Unchanged => None,
    };
    if let Some(metadata) = &mut metadata {
        metadata.sort();
    }
    let mut aliases = entity.subject.aliases.iter_mut();
    if let Some(alias) = aliases.find(|alias| alias.accessor == mount.accessor)
        && let Some(metadata) = metadata
    {
        if known.is_some() && store.txn.has_unshared_rows()? {
            store.set_login_metadata(alias, metadata)?;
        } else if alias.metadata != metadata {
            alias.metadata = metadata;
            alias.updated_ms = now_ms;
        }
    }
    follow(&mut store, &mut entity, mount, &login.groups)?;
    store.put(known.as_deref(), &mut entity)?;
    identity(&mut store, &entity).map(Some)
}

/// Whether the entity with this alias on the context's mount is enabled. `None` if there is no such entity.
pub fn is_enabled(ctx: &mut SysContext<'_>, alias: &str) -> Result<Option<bool>, Refusal> {
    let mount = ctx.mount;
    let mut store = Store::of(ctx);
    match store.check_spelling::<Entity>(mount, alias) {
        // The alias did not move from Vault, where its entity may be disabled.
        Err(Refusal::DeniedWith(_)) => return Ok(Some(false)),
        checked => checked?,
    };
    let entity = store.by_alias::<Entity>(&mount.accessor, &mount.kind, alias)?;
    Ok(entity.map(|entity| !entity.disabled))
}

/// Updates the external groups of a user whose token is renewed. Auth methods call it from [`RenewLogin`] if they know
/// the user's current groups.
///
/// [`RenewLogin`]: holdfast_contract::RenewLogin
///
/// # Errors
/// When the state cannot be read, or the user is in too many groups.
pub fn update_groups(
    ctx: &mut SysContext<'_>,
    alias: &str,
    groups: &[String],
) -> Result<(), Refusal> {
    let mount = ctx.mount;
    let mut store = Store::of(ctx);
    let Some(known) = store.by_alias::<Entity>(&mount.accessor, &mount.kind, alias)? else {
        return Ok(());
    };
    let mut entity = (*known).clone();
    follow(&mut store, &mut entity, mount, groups)?;
    store.put(Some(&*known), &mut entity)
}

/// The identity with this entity id.
///
/// # Errors
/// [`Refusal::Denied`] when the entity is disabled or was deleted.
pub fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &str,
) -> Result<Option<Arc<Identity>>, Refusal> {
    let mut store = Store::new(txn, namespace);
    let entity = store.entity(id)?.filter(|entity| !entity.disabled);
    identity(&mut store, &*entity.ok_or(Refusal::Denied)?).map(Some)
}

/// The identity with this entity id, and whether it is disabled. `None` if there is no such entity.
pub fn find(
    txn: &mut Txn,
    namespace: NamespaceId,
    id: &str,
) -> Result<Option<(Arc<Identity>, bool)>, Refusal> {
    let mut store = Store::new(txn, namespace);
    let Some(entity) = store.entity(id)? else {
        return Ok(None);
    };
    Ok(Some((identity(&mut store, &entity)?, entity.disabled)))
}

/// Makes an entity a member of exactly those external groups of a mount that the mount's auth method reports. Forgets
/// memberships that are no longer valid.
fn follow(
    store: &mut Store<'_>,
    entity: &mut Entity,
    mount: &MountEntry,
    names: &[String],
) -> Result<(), Refusal> {
    let of_mount = |alias: &StoredAlias| alias.accessor == mount.accessor;
    let membership = |group: &Group| Membership {
        group: group.subject.id.clone(),
        generation: group.generation,
    };
    let direct = store.stored_groups(entity)?;
    let others = direct.iter().filter(|group| !group.subject.aliases.iter().any(of_mount));
    let mut groups: Vec<Membership> = others.map(|group| membership(group)).collect();
    // A group that does not exist may be one that is being created.
    if direct.len() < entity.groups.len() && has_drafts(store)? {
        let is_invalid = |of: &&Membership| direct.iter().all(|group| group.subject.id != of.group);
        groups.extend(entity.groups.iter().filter(is_invalid).cloned());
    }
    let mut has_any = |index: &str| -> Result<bool, TxnError> {
        let rows = store.names::<Group>(index).with(mount.accessor.clone());
        Ok(!names.is_empty() && store.txn.has_at_least(&rows, 1, ScanGuard::PointInTime)?)
    };
    let has_spellings = has_any("-spelling")?;
    if has_spellings || has_any("-login")? {
        if names.len() > REPORTED_GROUPS_MAX {
            let text =
                format!("the user is in more than {REPORTED_GROUPS_MAX} groups of the auth method");
            return Err(Refusal::Invalid(text));
        }
        let others = groups.len();
        for name in names {
            // Most groups of a directory have no alias, and must not fill the read set.
            let is_migrated = has_spellings && store.check_spelling::<Group>(mount, name)?;
            if !is_migrated && !store.has_group_alias(mount, name)? {
                continue;
            }
            if groups.len() - others == GROUPS_MAX {
                let text = format!("the user is in more than {GROUPS_MAX} external groups");
                return Err(Refusal::Invalid(text));
            }
            let group = store.by_alias::<Group>(&mount.accessor, &mount.kind, name)?;
            let group = group.filter(|group| !is_migrated || !is_other_form(&**group, mount, name));
            groups.extend(group.map(|group| membership(&group)));
        }
    }
    groups.sort();
    groups.dedup();
    entity.groups = groups;
    Ok(())
}

fn identity(store: &mut Store<'_>, entity: &Entity) -> Result<Arc<Identity>, Refusal> {
    let direct = store.direct_groups(entity)?;
    let groups = store.with_parents(direct)?;
    let subject = &entity.subject;
    let mut policies: Vec<String> = subject.policy_names().collect();
    for group in groups.values() {
        policies.extend(group.subject.policy_names());
    }
    // No identity has it, and none may ever get it.
    policies.retain(|policy| policy != "root");
    policies.sort_unstable();
    policies.dedup();
    let aliases = store.visible_aliases(subject)?;
    let alias = |alias| store.alias_of_identity(alias);
    let group = |group: &Arc<Group>| holdfast_contract::Group {
        id: group.subject.id.clone(),
        name: group.subject.name.clone(),
        metadata: group.subject.metadata.clone(),
    };
    Ok(Arc::new(Identity {
        id: subject.id.clone(),
        name: subject.name.clone(),
        metadata: subject.metadata.clone(),
        aliases: aliases.into_iter().map(alias).collect::<Result<_, _>>()?,
        groups: groups.values().map(group).collect(),
        policies,
    }))
}

/// Whether an entity or a group has a committed alias with this accessor.
pub fn has_aliases(
    txn: &mut Txn,
    namespace: NamespaceId,
    accessor: &str,
) -> Result<bool, TxnError> {
    let store = Store::new(txn, namespace);
    let entities = store.names::<Entity>("-login").with(accessor);
    let groups = store.names::<Group>("-login").with(accessor);
    let guard = ScanGuard::Tolerated("a first login meanwhile gets another entity later");
    Ok(store.txn.has_at_least(&entities, 1, guard)? || store.txn.has_at_least(&groups, 1, guard)?)
}

/// Removes some of the aliases on a removed auth mount. Returns whether there may be more.
pub fn remove_aliases(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<bool, TxnError> {
    let mut store = Store::new(txn, namespace);
    let removed = remove_some::<Entity>(&mut store, mount)
        .and_then(|entities| Ok(entities + remove_some::<Group>(&mut store, mount)?));
    match removed {
        Ok(count) => Ok(count > 0),
        Err(Refusal::Txn(fault)) => Err(fault),
        Err(_) => Err(TxnError::Corrupt("alias")),
    }
}

fn remove_some<T: Aliased>(store: &mut Store<'_>, mount: &MountEntry) -> Result<usize, Refusal> {
    let names = store.names::<T>("-login").with(mount.accessor.clone());
    let found = store
        .txn
        .first_below(&names, REMOVED_AT_ONCE, ScanGuard::Mark("the mount is removed"))?
        .batch();
    for name in found.iter().flatten() {
        if let Some(owner) = store.by_alias::<T>(&mount.accessor, &mount.kind, name)? {
            let mut aliases = owner.subject().aliases.iter();
            if let Some(at) = aliases.position(|alias| alias.accessor == mount.accessor) {
                remove(store, &owner, at)?;
            }
        }
    }
    Ok(found.len())
}
