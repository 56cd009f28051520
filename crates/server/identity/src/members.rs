//! The entities that are direct members of a group.
//!
//! A write that changes more members than fit in a transaction takes several. No entity gets a
//! policy in between that it has neither before nor afterwards:
//! - an existing group loses members first, then gets its new settings, then its new members;
//! - a new group is stored last. Until then its memberships are invalid, and a draft keeps its ID.

use crate::store::{Entity, Group, Id, Membership, Store};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_barrier::{FormatGate, Name, ScanGuard, TxnError};
use holdfast_contract::{Refusal, check_entries};
use holdfast_types::NamespaceId;

/// Maximum number of direct group memberships per entity.
pub(crate) const GROUPS_MAX: usize = 1500;
/// Maximum number of entities in `member_entity_ids` of an identity group.
const MEMBERS_MAX: usize = 50_000;
/// Most members added or removed in one transaction. Each takes two writes.
const CHANGED_AT_ONCE: usize = 1000;

const FIELD: &str = "member_entity_ids";
const UNKNOWN: &str = "contains an unknown id (invalid entity ID)";
/// The same for every unknown ID, so that a tenant cannot probe the IDs of other namespaces.
const ONLY_OWN_NAMESPACE: &str = "unlike in Vault Enterprise, a group cannot have members from a parent namespace: give them a policy there that names this namespace's paths";

/// The refusal of a member that the group's namespace does not have.
pub(crate) fn unknown_member(store: &Store<'_>, field: &str, text: &str) -> Refusal {
    if store.namespace == NamespaceId::ROOT {
        return Refusal::field(field, text);
    }
    Refusal::field(field, &format!("{text}; {ONLY_OWN_NAMESPACE}"))
}

fn directory(store: &Store<'_>, group: &Group) -> Name {
    store.root().with("member").with(group.subject.id.clone()).with(group.generation.to_string())
}

/// The IDs of the members, sorted.
pub(crate) fn all(store: &mut Store<'_>, group: &Group) -> Result<Vec<String>, TxnError> {
    if store.has_hidden_members(group)? {
        return Ok(Vec::new());
    }
    let name = directory(store, group);
    let record = store.names::<Group>("").with(&group.subject.id);
    let found = store.txn.list(&name, ScanGuard::Row(&record))?;
    Ok(found.into_iter().map(|child| child.component).collect())
}

pub(crate) fn count(store: &mut Store<'_>, group: &Group) -> Result<usize, TxnError> {
    if store.has_hidden_members(group)? {
        return Ok(0);
    }
    let name = directory(store, group);
    store.txn.count_below(&name, ScanGuard::PointInTime)
}

/// Whether a large group is being created.
pub(crate) fn has_drafts(store: &mut Store<'_>) -> Result<bool, TxnError> {
    let name = store.root().with("draft");
    store.txn.has_at_least(&name, 1, ScanGuard::PointInTime)
}

/// The difference between a group's members and those that a request wants.
pub(crate) struct Changes {
    removed: Vec<String>,
    added: Vec<String>,
    /// The record with the ID of a new group that takes several transactions.
    draft: Option<Name>,
}

impl Changes {
    /// `wanted` is sorted. A new group gets the ID that an earlier transaction of the same request chose.
    pub(crate) fn of(
        store: &mut Store<'_>,
        group: &mut Group,
        wanted: &[String],
        (is_new, name): (bool, Option<&str>),
    ) -> Result<Self, Refusal> {
        check_entries(FIELD, wanted, MEMBERS_MAX)?;
        let mut draft = None;
        if is_new && wanted.len() > CHANGED_AT_ONCE {
            if !store.txn.supports(FormatGate::LARGE_GROUPS)? {
                return Err(TxnError::NeedsUpgrade(FIELD).into());
            }
            let request = format!("{}\n{}", name.unwrap_or_default(), wanted.join(","));
            let hash = URL_SAFE_NO_PAD.encode(digest(&SHA256, request.as_bytes()));
            let name = store.root().with("draft").with(hash);
            if let Some(id) = store.txn.load::<Id>(&name)? {
                group.subject.id.clone_from(&id.0);
            }
            draft = Some(name);
        }
        let current = all(store, group)?;
        let without = |all: &[String], other: &[String]| -> Vec<String> {
            all.iter().filter(|id| other.binary_search(id).is_err()).cloned().collect()
        };
        let changes =
            Self { removed: without(&current, wanted), added: without(wanted, &current), draft };
        if changes.is_partial() {
            for id in &changes.added {
                if !store.has::<Entity>(id)? {
                    return Err(unknown_member(store, FIELD, UNKNOWN));
                }
            }
        }
        Ok(changes)
    }

    /// Whether another transaction must follow this one.
    pub(crate) const fn is_partial(&self) -> bool {
        self.removed.len() + self.added.len() > CHANGED_AT_ONCE
    }

    /// Makes as many changes as fit in the transaction. Returns whether it may also store the group.
    pub(crate) fn apply(
        &self,
        store: &mut Store<'_>,
        group: &Group,
        known: Option<&Group>,
    ) -> Result<bool, Refusal> {
        let membership =
            Membership { group: group.subject.id.clone(), generation: group.generation };
        let removed = self.removed.iter().map(|id| (id, false));
        let changes = removed.chain(self.added.iter().map(|id| (id, true)));
        for (id, is_member) in changes.take(CHANGED_AT_ONCE) {
            set_member(store, id, &membership, is_member)?;
        }
        match (&self.draft, known) {
            (Some(draft), _) if self.is_partial() => {
                store.txn.store(draft, &Id(membership.group))?;
                return Ok(false);
            }
            (Some(draft), _) => store.txn.delete(draft)?,
            (None, Some(known)) if self.removed.len() > CHANGED_AT_ONCE => {
                store.write(Some(known), &mut known.clone())?;
                return Ok(false);
            }
            (None, _) => {}
        }
        Ok(true)
    }
}

fn set_member(
    store: &mut Store<'_>,
    id: &str,
    membership: &Membership,
    is_member: bool,
) -> Result<(), Refusal> {
    let known = store.get::<Entity>(id)?.ok_or_else(|| unknown_member(store, FIELD, UNKNOWN))?;
    let mut entity = with_membership(&known, membership, is_member)?;
    store.put(Some(&*known), &mut entity)
}

/// An entity after it has joined or left a group.
pub(crate) fn with_membership(
    known: &Entity,
    membership: &Membership,
    is_member: bool,
) -> Result<Entity, Refusal> {
    let mut entity = known.clone();
    entity.groups.retain(|of| of != membership);
    if is_member {
        if entity.groups.len() >= GROUPS_MAX {
            let text = format!("contains an entity that is in {GROUPS_MAX} groups already");
            return Err(Refusal::field(FIELD, &text));
        }
        entity.groups.push(membership.clone());
        entity.groups.sort();
    }
    Ok(entity)
}
