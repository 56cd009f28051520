//! Imports of entities and groups.
//!
//! ```text
//! entity, group                <id>                               without name, aliases and members
//! entity-name, group-name      <id>/<name>
//! entity-alias, group-alias    <id>/<alias id>/<digest of accessor and name>
//! member, member-group         <group>/<member>
//! ```
//! Whatever must be unique, or can pass from one record to another, is an item whose key changes with it. A migration removes
//! old items before it adds new ones, so renames, merges and moves need no particular order. States leave out what logins change.

use crate::aliases::{self, Aliased};
use crate::input::{check_name, metadata, text, update_inert, update_subject};
use crate::spellings::block_import;
use crate::store::{Entity, Group, Membership, Record, Store, StoredAlias, Subject, name_taken};
use crate::{entities, groups, members};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_contract::{
    Call, InertFields, Object, Operation, Refusal, Route, SysContext, SysImport, decode,
    described_with_dates, mounts,
};
use holdfast_types::CanonPath;
use holdfast_types::limits::{TOKEN_META_BYTES_MAX, TOKEN_META_MAX};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of an imported identity ID in bytes.
const ID_BYTES_MAX: usize = 128;

pub(crate) static IMPORTS: &[SysImport] = &[
    SysImport { name: "entity", state: entity_state, put: put_entity, remove: remove_entity },
    SysImport { name: "group", state: group_state, put: put_group, remove: remove_group },
    name_import::<Entity>("entity-name"),
    name_import::<Group>("group-name"),
    alias_import::<Entity>("entity-alias"),
    alias_import::<Group>("group-alias"),
    block_import::<Entity>("blocked entity-alias"),
    block_import::<Group>("blocked group-alias"),
    SysImport { name: "member", state: member_state, put: put_member, remove: remove_member },
    SysImport {
        name: "member-group",
        state: member_group_state,
        put: put_member_group,
        remove: remove_member_group,
    },
];

const fn name_import<T: Record>(name: &'static str) -> SysImport {
    SysImport { name, state: name_state::<T>, put: put_name::<T>, remove: remove_name::<T> }
}

const fn alias_import<T: Importable>(name: &'static str) -> SysImport {
    SysImport { name, state: alias_state::<T>, put: put_alias::<T>, remove: remove_alias::<T> }
}

/// Decodes fields as a write to the route with this pattern would, whose one parameter is `key`.
pub(crate) fn as_write(
    routes: &'static [Route],
    pattern: &str,
    key: &str,
    fields: Object,
) -> Result<Call, Refusal> {
    let route = routes
        .iter()
        .find(|route| route.pattern == pattern)
        .ok_or(Refusal::Internal("an import names an unknown route"))?;
    let path = CanonPath::parse(key).ok();
    let path = path
        .filter(|path| path.as_str() == key && !key.is_empty() && !key.contains('/'))
        .ok_or_else(|| Refusal::field("key", "must be one segment of a path"))?;
    let name = route.pattern.split(['{', '}']).nth(1).unwrap_or_default();
    let params = vec![(name, key.to_owned())];
    let (fields, unknown) = decode(route, &params, &[], fields)?;
    if let Some(warning) = unknown.into_iter().next() {
        return Err(Refusal::Invalid(warning));
    }
    Ok(Call { operation: Operation::Write, path, params, fields })
}

pub(crate) fn check_id(field: &str, id: &str) -> Result<(), Refusal> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain) {
        return Ok(());
    }
    let text = format!("must be 1 to {ID_BYTES_MAX} letters, digits, dots, dashes or underscores");
    Err(Refusal::field(field, &text))
}

/// The ID with which a key begins, and the rest.
pub(crate) fn split(key: &str) -> Result<(&str, &str), Refusal> {
    key.split_once('/').ok_or_else(|| Refusal::field("key", "must begin with an ID and a slash"))
}

pub(crate) fn existing<T: Record>(store: &mut Store<'_>, id: &str) -> Result<Arc<T>, Refusal> {
    let missing = || Refusal::Invalid(format!("its {} does not exist", T::KIND));
    store.get(id)?.ok_or_else(missing)
}

/// The name of a record that has not got its own.
fn placeholder<T: Record>(id: &str) -> String {
    format!("{}_{id}", T::KIND)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// As for the route.
    fields: Object,
    created_ms: u64,
    updated_ms: u64,
    /// Of an entity.
    #[serde(default)]
    merged: Vec<String>,
    /// Of a group.
    #[serde(default)]
    changes: u64,
}

impl Description {
    /// The known record or a new one, with the described metadata, policies and times.
    fn record<T: Record>(
        &self,
        store: &Store<'_>,
        call: &Call,
        known: Option<&T>,
    ) -> Result<T, Refusal> {
        let id = call.param("id");
        check_id("key", id)?;
        if let Some(name) = ["name", "member_entity_ids", "member_group_ids"]
            .iter()
            .find(|name| call.fields.has(name))
        {
            return Err(Refusal::field(name, "is a separate item"));
        }
        let mut record = known.cloned().unwrap_or_default();
        let subject = record.subject_mut();
        *subject = Subject {
            id: id.to_owned(),
            name: known.map_or_else(|| placeholder::<T>(id), |known| known.subject().name.clone()),
            aliases: std::mem::take(&mut subject.aliases),
            created_ms: self.created_ms,
            updated_ms: self.updated_ms,
            ..Subject::default()
        };
        update_subject(store.txn, subject, call)?;
        Ok(record)
    }
}

fn entity_state(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let found = Store::of(ctx).get::<Entity>(id)?;
    Ok(found.map(|it| {
        json!([it.subject.metadata, it.subject.policies, it.disabled, it.merged, it.inert])
    }))
}

fn put_entity(ctx: &mut SysContext<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    let given: Description = described_with_dates(ctx.txn.calendar(), data)?;
    let call = as_write(entities::ROUTES, "entity/id/{id}", id, given.fields.clone())?;
    for id in &given.merged {
        check_id("merged", id)?;
    }
    let mut store = Store::of(ctx);
    let known = store.get::<Entity>(id)?;
    let mut entity = given.record(&store, &call, known.as_deref())?;
    entity.disabled = call.fields.boolean("disabled") == Some(true);
    entity.merged = given.merged;
    entity.inert = InertFields::default();
    update_inert(&mut entity.inert, &[entities::EXTERNAL_ID], &call)?;
    store.replace(known.as_deref(), &entity)
}

fn remove_entity(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    let mut store = Store::of(ctx);
    if let Some(entity) = store.get::<Entity>(id)? {
        store.delete(&*entity)?;
    }
    Ok(())
}

fn group_state(ctx: &mut SysContext<'_>, id: &str) -> Result<Option<Json>, Refusal> {
    let found = Store::of(ctx).get::<Group>(id)?;
    Ok(found.map(|it| json!([it.subject.metadata, it.subject.policies, it.external])))
}

fn put_group(ctx: &mut SysContext<'_>, id: &str, data: &Json) -> Result<(), Refusal> {
    let given: Description = described_with_dates(ctx.txn.calendar(), data)?;
    let call = as_write(groups::ROUTES, "group/id/{id}", id, given.fields.clone())?;
    let mut store = Store::of(ctx);
    let known = store.get::<Group>(id)?;
    let mut group = given.record(&store, &call, known.as_deref())?;
    group.external = groups::is_external(&call, known.as_deref())?;
    group.changes = given.changes;
    store.replace(known.as_deref(), &group)
}

/// Imported members have been removed before. Records of members that remain go when their entities log in.
fn remove_group(ctx: &mut SysContext<'_>, id: &str) -> Result<(), Refusal> {
    let mut store = Store::of(ctx);
    if let Some(group) = store.get::<Group>(id)? {
        group.delete_members(&mut store)?;
        group.delete(&mut store)?;
    }
    Ok(())
}

/// Whoever has the name, so that taking it from another record needs the operator's consent.
fn name_state<T: Record>(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let holder = Store::of(ctx).by_name::<T>(split(key)?.1)?;
    Ok(holder.map(|holder| json!([holder.subject().id, holder.subject().name])))
}

/// Without a name, the record gets its placeholder.
fn rename<T: Record>(store: &mut Store<'_>, known: &T, name: Option<&str>) -> Result<(), Refusal> {
    let mut record = known.clone();
    record.subject_mut().name =
        name.map_or_else(|| placeholder::<T>(&known.subject().id), str::to_owned);
    store.replace(Some(known), &record)
}

fn put_name<T: Record>(ctx: &mut SysContext<'_>, key: &str, _: &Json) -> Result<(), Refusal> {
    let (id, name) = split(key)?;
    check_name(name)?;
    let mut store = Store::of(ctx);
    let known = existing::<T>(&mut store, id)?;
    let holder = store.by_name::<T>(name)?;
    if let Some(other) = holder.filter(|holder| holder.subject().id != id) {
        rename(&mut store, &*other, None)?;
    }
    rename(&mut store, &*known, Some(name))
}

fn remove_name<T: Record>(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let (id, name) = split(key)?;
    let mut store = Store::of(ctx);
    match store.by_name::<T>(name)? {
        Some(known) if known.subject().id == id => rename(&mut store, &*known, None),
        _ => Ok(()),
    }
}

trait Importable: Aliased {
    /// Whether a login has created the record, and no operator has changed it.
    fn is_from_login(&self, _: &mut Store<'_>) -> Result<bool, Refusal> {
        Ok(false)
    }
}

impl Importable for Group {}

impl Importable for Entity {
    fn is_from_login(&self, store: &mut Store<'_>) -> Result<bool, Refusal> {
        let subject = &self.subject;
        Ok(subject.aliases.len() == 1
            && subject.policies.is_empty()
            && subject.metadata.is_empty()
            && !self.disabled
            && store.direct_groups(self)?.iter().all(|group| group.external))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AliasDescription {
    /// As for the route.
    fields: Object,
    /// The path of the auth method.
    mount: String,
    metadata: BTreeMap<String, String>,
    created_ms: u64,
    updated_ms: u64,
}

/// The key of an alias after its owner's ID. Reports show keys, and the name of an alias can be AppRole's role ID.
fn alias_key(alias: &StoredAlias) -> String {
    let hash = digest(&SHA256, format!("{}/{}", alias.accessor, alias.name).as_bytes());
    format!("{}/{}", alias.id, URL_SAFE_NO_PAD.encode(&hash.as_ref()[..9]))
}

fn find_alias<T: Record>(
    store: &mut Store<'_>,
    key: &str,
) -> Result<Option<(Arc<T>, usize)>, Refusal> {
    let (id, rest) = split(key)?;
    Ok(store.get::<T>(id)?.and_then(|owner| {
        let at = owner.subject().aliases.iter().position(|alias| alias_key(alias) == rest)?;
        Some((owner, at))
    }))
}

fn alias_state<T: Record>(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let found = find_alias::<T>(&mut Store::of(ctx), key)?;
    Ok(found.map(|(owner, at)| json!([owner.subject().aliases[at].custom_metadata])))
}

fn described_alias(
    ctx: &mut SysContext<'_>,
    id: &str,
    data: &Json,
) -> Result<(StoredAlias, InertFields), Refusal> {
    let given: AliasDescription = described_with_dates(ctx.txn.calendar(), data)?;
    check_id("key", id)?;
    let call = as_write(aliases::ROUTES, "entity-alias/id/{id}", id, given.fields)?;
    let accessor = text(&call, "mount_accessor").unwrap_or_default();
    let mount = mounts::at(ctx.txn, ctx.namespace, &given.mount)?;
    let mount = mount
        .filter(|mount| mount.is_auth() && mount.accessor == accessor)
        .ok_or_else(|| Refusal::field("mount", "is no auth method with the alias's accessor"))?;
    let name = text(&call, "name").unwrap_or_default();
    check_name(name)?;
    let bytes: usize = given.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    if given.metadata.len() > TOKEN_META_MAX || bytes > TOKEN_META_BYTES_MAX {
        return Err(Refusal::field("metadata", "is larger than a login's can be"));
    }
    let mut inert = InertFields::default();
    update_inert(&mut inert, &aliases::INERT, &call)?;
    let alias = StoredAlias {
        id: id.to_owned(),
        metadata: given.metadata.into_iter().collect(),
        custom_metadata: metadata(&call, "custom_metadata")?.unwrap_or_default(),
        created_ms: given.created_ms,
        updated_ms: given.updated_ms,
        ..StoredAlias::new(ctx.txn, &mount, name)
    };
    Ok((alias, inert))
}

fn put_alias<T: Importable>(
    ctx: &mut SysContext<'_>,
    key: &str,
    data: &Json,
) -> Result<(), Refusal> {
    let (id, rest) = split(key)?;
    let (alias, inert) = described_alias(ctx, split(rest)?.0, data)?;
    if alias_key(&alias) != rest {
        return Err(Refusal::field("key", "does not match the alias"));
    }
    let mut store = Store::of(ctx);
    let known = existing::<T>(&mut store, id)?;
    let mut owner = (*known).clone();
    let own = &mut owner.subject_mut().aliases;
    let at = own.iter().position(|own| own.id == alias.id).unwrap_or(own.len());
    own.retain(|own| own.id != alias.id);
    if T::HAS_ONE && !own.is_empty() {
        return Err(Refusal::Invalid("the group has another alias".to_owned()));
    }
    if let Some(why) = owner.conflict(&alias) {
        return Err(Refusal::Invalid(why.to_owned()));
    }
    if store.by_alias_id::<T>(&alias.id)?.is_some_and(|other| other.subject().id != id) {
        return Err(name_taken::<T>("an alias with this ID exists"));
    }
    // A user who is new to both servers has got an entity on each. Other systems know the source's.
    let holder = store.by_alias::<T>(&alias.accessor, &alias.kind, &alias.name)?;
    if let Some(other) = holder.filter(|holder| holder.subject().id != id) {
        if !other.is_from_login(&mut store)? {
            return Err(name_taken::<T>(T::ALIAS_TAKEN));
        }
        // Its tokens would escape the restrictions of the source's entity.
        store.delete(&*other)?;
    }
    store.delete_login_metadata(&alias)?;
    owner.set_alias_inert(&alias.id, inert);
    owner.subject_mut().aliases.insert(at, alias);
    store.replace(Some(&*known), &owner)
}

fn remove_alias<T: Aliased>(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let mut store = Store::of(ctx);
    let Some((known, at)) = find_alias::<T>(&mut store, key)? else {
        return Ok(());
    };
    let mut owner = (*known).clone();
    let alias = owner.subject_mut().aliases.remove(at);
    owner.set_alias_inert(&alias.id, InertFields::default());
    owner.aliases_changed();
    store.replace(Some(&*known), &owner)
}

fn membership(group: &Group) -> Membership {
    Membership { group: group.subject.id.clone(), generation: group.generation }
}

/// Logins add and remove the members of external groups, so those have no state.
fn member_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let (group, entity) = split(key)?;
    let mut store = Store::of(ctx);
    let Some(group) = store.get::<Group>(group)?.filter(|group| !group.external) else {
        return Ok(None);
    };
    let entity = store.get::<Entity>(entity)?;
    let is_member = entity.is_some_and(|entity| entity.groups.contains(&membership(&group)));
    Ok(is_member.then_some(Json::Bool(true)))
}

fn set_member(
    store: &mut Store<'_>,
    group: &Group,
    known: &Entity,
    is_member: bool,
) -> Result<(), Refusal> {
    let mut valid = known.clone();
    valid.groups.retain(|of| of.group != group.subject.id);
    let entity = members::with_membership(&valid, &membership(group), is_member)?;
    store.replace(Some(known), &entity)
}

/// The description only makes the migration send the members again after a change of the group's alias, which ends all memberships.
fn put_member(ctx: &mut SysContext<'_>, key: &str, _: &Json) -> Result<(), Refusal> {
    let (group, entity) = split(key)?;
    let mut store = Store::of(ctx);
    let group = existing::<Group>(&mut store, group)?;
    let entity = existing::<Entity>(&mut store, entity)?;
    set_member(&mut store, &group, &entity, true)
}

fn remove_member(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let (group, entity) = split(key)?;
    let mut store = Store::of(ctx);
    match (store.get::<Group>(group)?, store.get::<Entity>(entity)?) {
        (Some(group), Some(entity)) => set_member(&mut store, &group, &entity, false),
        _ => Ok(()),
    }
}

fn member_group_state(ctx: &mut SysContext<'_>, key: &str) -> Result<Option<Json>, Refusal> {
    let (parent, child) = split(key)?;
    let parent = Store::of(ctx).get::<Group>(parent)?;
    let is_member = parent.is_some_and(|parent| parent.member_groups.iter().any(|id| id == child));
    Ok(is_member.then_some(Json::Bool(true)))
}

fn set_member_group(
    store: &mut Store<'_>,
    known: &Group,
    child: &str,
    is_member: bool,
) -> Result<(), Refusal> {
    let before = store.get::<Group>(child)?;
    let mut parent = known.clone();
    parent.member_groups.retain(|id| id != child);
    parent.member_groups.extend(is_member.then(|| child.to_owned()));
    parent.member_groups.sort();
    store.replace(Some(known), &parent)?;
    groups::set_member_groups(store, &parent, &known.member_groups)?;
    // The member keeps the source's time and number of changes.
    if let (Some(before), Some(after)) = (before, store.get::<Group>(child)?) {
        let kept = Group { parents: after.parents.clone(), ..(*before).clone() };
        store.replace(Some(&*after), &kept)?;
    }
    Ok(())
}

fn put_member_group(ctx: &mut SysContext<'_>, key: &str, _: &Json) -> Result<(), Refusal> {
    let (parent, child) = split(key)?;
    let mut store = Store::of(ctx);
    let parent = existing::<Group>(&mut store, parent)?;
    existing::<Group>(&mut store, child)?;
    set_member_group(&mut store, &parent, child, true)
}

fn remove_member_group(ctx: &mut SysContext<'_>, key: &str) -> Result<(), Refusal> {
    let (parent, child) = split(key)?;
    let mut store = Store::of(ctx);
    match store.get::<Group>(parent)? {
        Some(parent) => set_member_group(&mut store, &parent, child, false),
        None => Ok(()),
    }
}
