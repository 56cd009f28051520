//! The stored records of entities and groups.
//!
//! ```text
//! entity/<id>, group/<id>                Entity, Group
//! entity-name/<name>                     id; names are compared without regard to case
//! entity-alias/<alias id>                id of the alias's entity
//! entity-login/<accessor>/<alias name>   id of the alias's entity
//! group-…                                the same for groups
//! login-metadata/<alias id>              see `login_metadata.rs`
//! merged/<id>                            id of the entity that replaces this one
//! member/<group>/<generation>/<entity>   direct members of groups
//! draft/<hash of a request>              id of a large group whose members are being added
//! ```
//! Each request of a token with an entity reads the entity and its groups. So a group's record does not contain its
//! entities: it would change whenever a new user logs in.

use crate::mfa;
use holdfast_barrier::{Appended, FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{InertFields, MountEntry, Refusal, SysContext, mounts, normal_name};
use holdfast_types::{CanonPath, MountId, NamespaceId, hyphenated};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What entities and groups have in common.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) metadata: Vec<(String, String)>,
    /// Never contains `root`. Since format 4 in the client's case: see [`Subject::policy_names`].
    pub(crate) policies: Vec<String>,
    pub(crate) aliases: Vec<StoredAlias>,
    pub(crate) created_ms: u64,
    pub(crate) updated_ms: u64,
}

impl Subject {
    /// The policies in the form in which they are compared.
    pub(crate) fn policy_names(&self) -> impl Iterator<Item = String> {
        self.policies.iter().map(|name| name.to_ascii_lowercase())
    }
}

/// The name under which an auth method knows an entity or a group.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAlias {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) mount: MountId,
    pub(crate) accessor: String,
    /// Kind of the mount.
    pub(crate) kind: String,
    /// From a login. Read it with [`Store::with_login_metadata`].
    pub(crate) metadata: Vec<(String, String)>,
    /// From an operator.
    pub(crate) custom_metadata: Vec<(String, String)>,
    pub(crate) created_ms: u64,
    pub(crate) updated_ms: u64,
}

impl StoredAlias {
    /// Whether both are one alias, for the same user of the same mount.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.id == other.id && self.accessor == other.accessor && self.name == other.name
    }

    pub(crate) fn new(txn: &Txn, mount: &MountEntry, name: &str) -> Self {
        let now_ms = txn.stamp_ms();
        Self {
            id: new_id(txn),
            name: name.to_owned(),
            mount: mount.id,
            accessor: mount.accessor.clone(),
            kind: mount.kind.clone(),
            metadata: Vec::new(),
            custom_metadata: Vec::new(),
            created_ms: now_ms,
            updated_ms: now_ms,
        }
    }
}

/// A person or service.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entity {
    pub(crate) subject: Subject,
    pub(crate) disabled: bool,
    /// Direct groups, sorted. May contain groups that no longer exist.
    pub(crate) groups: Vec<Membership>,
    /// Ids of the entities that were merged into this one.
    pub(crate) merged: Vec<String>,
    pub(crate) inert: InertFields,
    /// The inert fields of the aliases that set any, by the alias's id.
    pub(crate) inert_of_aliases: BTreeMap<String, InertFields>,
}

/// The membership of an entity in a group. Valid while the group has the same generation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Membership {
    pub(crate) group: String,
    pub(crate) generation: u64,
}

/// A group. An external group has the members that its alias's auth method reports.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) subject: Subject,
    pub(crate) external: bool,
    /// Changes with the alias, which ends all memberships.
    pub(crate) generation: u64,
    pub(crate) member_groups: Vec<String>,
    pub(crate) parents: Vec<String>,
    /// Number of changes.
    pub(crate) changes: u64,
    /// The lists that the last write sent without entries. Other empty lists are read back as null.
    pub(crate) sent_empty: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Id(pub(crate) String);

impl Stored for Id {
    const VERSION: u8 = 1;
}

impl Stored for Entity {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::INERT_FIELDS, members: &["inert", "inert_of_aliases"] }];
}

impl Stored for Group {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::WRITTEN_FORMS, members: &["sent_empty"] }];
}

/// An entity or a group.
pub(crate) trait Record: Stored + Clone + Default + PartialEq {
    /// First part of the names of its records.
    const KIND: &'static str;
    /// The error for an alias that another record has, in Vault's words.
    const ALIAS_TAKEN: &'static str;
    fn subject(&self) -> &Subject;
    fn subject_mut(&mut self) -> &mut Subject;
    /// Further names that refer to the record, below the root.
    fn references(&self) -> Vec<Vec<String>> {
        Vec::new()
    }
    /// Called before a changed record is stored.
    fn changed(&mut self) {}
    /// The inert fields of the alias with this id; `None` if such aliases have none.
    fn alias_inert(&self, _: &str) -> Option<InertFields> {
        None
    }
    fn set_alias_inert(&mut self, _: &str, _: InertFields) {}
    /// Why the record cannot have this additional alias.
    fn conflict(&self, alias: &StoredAlias) -> Option<&'static str>;
}

impl Record for Entity {
    const KIND: &'static str = "entity";
    const ALIAS_TAKEN: &'static str =
        "alias with combination of mount accessor and name already exists";

    fn subject(&self) -> &Subject {
        &self.subject
    }

    fn subject_mut(&mut self) -> &mut Subject {
        &mut self.subject
    }

    fn references(&self) -> Vec<Vec<String>> {
        let merged = |id: &String| vec!["merged".to_owned(), id.clone()];
        let member = |of: &Membership| {
            vec![
                "member".to_owned(),
                of.group.clone(),
                of.generation.to_string(),
                self.subject.id.clone(),
            ]
        };
        self.merged.iter().map(merged).chain(self.groups.iter().map(member)).collect()
    }

    fn changed(&mut self) {
        let aliases = &self.subject.aliases;
        self.inert_of_aliases.retain(|id, _| aliases.iter().any(|alias| alias.id == *id));
    }

    fn alias_inert(&self, id: &str) -> Option<InertFields> {
        Some(self.inert_of_aliases.get(id).cloned().unwrap_or_default())
    }

    fn set_alias_inert(&mut self, id: &str, inert: InertFields) {
        if inert == InertFields::default() {
            self.inert_of_aliases.remove(id);
        } else {
            self.inert_of_aliases.insert(id.to_owned(), inert);
        }
    }

    fn conflict(&self, alias: &StoredAlias) -> Option<&'static str> {
        let same = |own: &StoredAlias| own.accessor == alias.accessor;
        let taken = self.subject.aliases.iter().any(same);
        taken.then_some("the entity already has an alias on this mount: alias already exists for requested entity and mount accessor")
    }
}

impl Record for Group {
    const KIND: &'static str = "group";
    const ALIAS_TAKEN: &'static str = "combination of mount and group alias name is already in use";

    fn subject(&self) -> &Subject {
        &self.subject
    }

    fn subject_mut(&mut self) -> &mut Subject {
        &mut self.subject
    }

    fn changed(&mut self) {
        self.changes += 1;
    }

    fn conflict(&self, _: &StoredAlias) -> Option<&'static str> {
        let text =
            "only external groups can have an alias: alias can't be set on an internal group";
        (!self.external).then_some(text)
    }
}

/// The identity records of a namespace.
pub(crate) struct Store<'a> {
    pub(crate) txn: &'a mut Txn,
    pub(crate) namespace: NamespaceId,
}

impl<'a> Store<'a> {
    pub(crate) const fn new(txn: &'a mut Txn, namespace: NamespaceId) -> Self {
        Self { txn, namespace }
    }

    pub(crate) const fn of(ctx: &'a mut SysContext<'_>) -> Self {
        Self::new(ctx.txn, ctx.namespace)
    }

    pub(crate) fn root(&self) -> Name {
        mounts::prefix(self.namespace, mounts::IDENTITY)
    }

    pub(crate) fn names<T: Record>(&self, index: &str) -> Name {
        self.root().with(format!("{}{index}", T::KIND))
    }

    /// The record with this id.
    pub(crate) fn get<T: Record>(&mut self, id: &str) -> Result<Option<Arc<T>>, TxnError> {
        let name = self.names::<T>("").with(id);
        self.txn.load(&name.recurring())
    }

    /// Whether a record was committed. The commit does not verify this, so a request can ask about
    /// any number of records.
    pub(crate) fn has<T: Record>(&mut self, id: &str) -> Result<bool, TxnError> {
        let name = self.names::<T>("").with(id);
        self.txn.has_at_least(&name, 1, ScanGuard::PointInTime)
    }

    /// Reads a committed record without adding it to the read set.
    fn peek<T: Stored>(&mut self, name: &Name) -> Result<Option<T>, TxnError> {
        self.txn.read_any(name, ScanGuard::PointInTime)
    }

    /// The name of a record as it was written. Like [`Self::has`], it is not verified.
    pub(crate) fn written_name<T: Record>(
        &mut self,
        normal: &str,
    ) -> Result<Option<String>, TxnError> {
        let Some(Id(id)) = self.peek(&self.names::<T>("-name").with(normal))? else {
            return Ok(None);
        };
        let found = self.peek::<T>(&self.names::<T>("").with(id))?;
        Ok(found.map(|found| found.subject().name.clone()))
    }

    /// Whether a group has this alias. Like [`Self::has`], it is not verified.
    pub(crate) fn has_group_alias(
        &mut self,
        mount: &MountEntry,
        name: &str,
    ) -> Result<bool, TxnError> {
        let names = self.names::<Group>("-login").with(mount.accessor.clone());
        let name = names.with(alias_key(&mount.kind, name));
        self.txn.has_at_least(&name, 1, ScanGuard::PointInTime)
    }

    /// The entity with this id, or the one into which it was merged.
    pub(crate) fn entity(&mut self, id: &str) -> Result<Option<Arc<Entity>>, TxnError> {
        let found = self.get(id)?;
        if found.is_some() {
            return Ok(found);
        }
        let name = self.root().with("merged").with(id);
        self.referred(&name)
    }

    fn referred<T: Record>(&mut self, name: &Name) -> Result<Option<Arc<T>>, TxnError> {
        match self.txn.load::<Id>(name)? {
            Some(id) => self.get(&id.0),
            None => Ok(None),
        }
    }

    pub(crate) fn by_name<T: Record>(&mut self, name: &str) -> Result<Option<Arc<T>>, TxnError> {
        let name = self.names::<T>("-name").with(normal_name(name));
        self.referred(&name)
    }

    pub(crate) fn by_alias_id<T: Record>(&mut self, id: &str) -> Result<Option<Arc<T>>, TxnError> {
        let name = self.names::<T>("-alias").with(id);
        self.referred(&name)
    }

    /// The record that has an alias on the mount with this accessor and kind.
    pub(crate) fn by_alias<T: Record>(
        &mut self,
        accessor: &str,
        kind: &str,
        name: &str,
    ) -> Result<Option<Arc<T>>, TxnError> {
        let names = self.names::<T>("-login").with(accessor);
        let found = self.referred(&names.clone().with(alias_key(kind, name)))?;
        if found.is_none()
            && let Some(name) = self.spelling::<T>(accessor, name)?
        {
            return self.referred(&names.with(alias_key(kind, &name)));
        }
        Ok(found)
    }

    /// All names that refer to a record.
    fn index<T: Record>(&self, record: &T) -> BTreeSet<Name> {
        let subject = record.subject();
        let mut names = BTreeSet::new();
        names.insert(self.names::<T>("-name").with(normal_name(&subject.name)));
        for alias in &subject.aliases {
            names.insert(self.names::<T>("-alias").with(alias.id.clone()));
            let logins = self.names::<T>("-login").with(alias.accessor.clone());
            names.insert(logins.with(alias_key(&alias.kind, &alias.name)));
        }
        for reference in record.references() {
            names.insert(self.root().with_all(reference.iter().map(String::as_str)));
        }
        names
    }

    /// Stores a record if it differs from the old one, and updates the names that refer to it.
    pub(crate) fn put<T: Record>(&mut self, old: Option<&T>, new: &mut T) -> Result<(), Refusal> {
        if old == Some(&*new) {
            return Ok(());
        }
        self.write(old, new)
    }

    /// Like [`Self::put`], also if nothing differs.
    pub(crate) fn write<T: Record>(&mut self, old: Option<&T>, new: &mut T) -> Result<(), Refusal> {
        new.changed();
        new.subject_mut().updated_ms = self.txn.stamp_ms();
        self.replace(old, new)
    }

    /// Like [`Self::write`], but keeps the record's time and its number of changes.
    pub(crate) fn replace<T: Record>(&mut self, old: Option<&T>, new: &T) -> Result<(), Refusal> {
        let before = old.map(|old| self.index(old)).unwrap_or_default();
        let after = self.index(new);
        for name in before.difference(&after) {
            self.txn.delete(name)?;
        }
        let old_aliases = old.map_or(&[][..], |old| &old.subject().aliases);
        self.update_spellings::<T>(old_aliases, &new.subject().aliases)?;
        for alias in old_aliases {
            if !new.subject().aliases.iter().any(|new| new.is_same(alias)) {
                self.delete_login_metadata(alias)?;
            }
        }
        let id = &new.subject().id;
        for name in after.difference(&before) {
            let taken = self.txn.load::<Id>(name)?;
            if taken.is_some_and(|other| other.0 != *id) {
                let own = self.names::<T>("-name").with(normal_name(&new.subject().name));
                return Err(if *name == own {
                    name_taken::<T>(&format!("{} name is already in use", T::KIND))
                } else {
                    name_taken::<T>(T::ALIAS_TAKEN)
                });
            }
            self.txn.store(name, &Id(id.clone()))?;
        }
        let name = self.names::<T>("").with(id.clone());
        Ok(self.txn.store(&name, new)?)
    }

    pub(crate) fn delete<T: Record>(&mut self, record: &T) -> Result<(), TxnError> {
        mfa::move_keys(self.txn, self.namespace, &record.subject().id, None)?;
        for alias in &record.subject().aliases {
            self.delete_login_metadata(alias)?;
        }
        self.update_spellings::<T>(&record.subject().aliases, &[])?;
        for name in self.index(record) {
            self.txn.delete(&name)?;
        }
        let name = self.names::<T>("").with(record.subject().id.clone());
        self.txn.delete(&name)
    }

    /// The groups of an entity that exist and still contain it.
    pub(crate) fn direct_groups(&mut self, entity: &Entity) -> Result<Vec<Arc<Group>>, TxnError> {
        let mut groups = Vec::new();
        for group in self.stored_groups(entity)? {
            if !self.has_hidden_members(&group)? {
                groups.push(group);
            }
        }
        Ok(groups)
    }

    /// Like [`Store::direct_groups`], with those of disabled auth methods.
    pub(crate) fn stored_groups(&mut self, entity: &Entity) -> Result<Vec<Arc<Group>>, TxnError> {
        let mut groups = Vec::new();
        for membership in &entity.groups {
            let group = self.get::<Group>(&membership.group)?;
            groups.extend(group.filter(|group| group.generation == membership.generation));
        }
        Ok(groups)
    }

    /// The aliases of a disabled auth method are kept until it is purged, but are neither shown nor grant anything.
    pub(crate) fn visible_aliases<'s>(
        &mut self,
        subject: &'s Subject,
    ) -> Result<Vec<&'s StoredAlias>, TxnError> {
        let mut visible = Vec::new();
        for alias in &subject.aliases {
            if !mounts::is_disabled(self.txn, self.namespace, alias.mount, &alias.accessor)? {
                visible.push(alias);
            }
        }
        Ok(visible)
    }

    /// Whether a disabled auth method has reported the group's members.
    pub(crate) fn has_hidden_members(&mut self, group: &Group) -> Result<bool, TxnError> {
        Ok(self.visible_aliases(&group.subject)?.len() < group.subject.aliases.len())
    }

    /// Like [`Store::by_alias_id`], unless the alias is hidden.
    pub(crate) fn by_visible_alias<T: Record>(
        &mut self,
        id: &str,
    ) -> Result<Option<Arc<T>>, TxnError> {
        let Some(owner) = self.by_alias_id::<T>(id)? else {
            return Ok(None);
        };
        let is_visible = self.visible_aliases(owner.subject())?.iter().any(|alias| alias.id == id);
        Ok(is_visible.then_some(owner))
    }

    /// These groups and all that contain them, by id.
    pub(crate) fn with_parents(
        &mut self,
        direct: Vec<Arc<Group>>,
    ) -> Result<BTreeMap<String, Arc<Group>>, TxnError> {
        let mut found = BTreeMap::new();
        let mut next = direct;
        while let Some(group) = next.pop() {
            if found.contains_key(&group.subject.id) {
                continue;
            }
            for parent in &group.parents {
                next.extend(self.get::<Group>(parent)?);
            }
            found.insert(group.subject.id.clone(), group);
        }
        Ok(found)
    }
}

pub(crate) fn name_taken<T: Record>(detail: &str) -> Refusal {
    Refusal::Invalid(format!("the name or alias belongs to another {}: {detail}", T::KIND))
}

/// The form in which names of aliases are compared. Some auth methods ignore case in the names of users and groups. In
/// others, names that differ only in case belong to different people.
pub(crate) fn alias_key(kind: &str, name: &str) -> String {
    match ignores_case(kind) {
        true => normal_name(name),
        false => CanonPath::normalise(name).into_owned(),
    }
}

/// External plugins are written for Vault, which ignores case in all aliases. Otherwise another spelling of a name would
/// evade the user's disabled entity.
pub(crate) fn ignores_case(kind: &str) -> bool {
    !["approle", "aws", "azure", "cert", "device", "gcp", "jwt", "kubernetes", "oidc"]
        .contains(&kind)
}

/// A random id in the form of a UUID.
pub(crate) fn new_id(txn: &Txn) -> String {
    let mut bytes = [0; 16];
    txn.fill_random(&mut bytes);
    hyphenated(bytes)
}
