//! Aliases: the names under which auth methods know entities and groups.

use crate::input::{
    AFTER, ID, LIMIT, auth_mount, check_name, keys_with_info, map, metadata, namespace_text,
    new_subject, text, update_inert,
};
use crate::offboarding;
use crate::store::{Entity, Group, Id, Record, Store, StoredAlias, name_taken};
use holdfast_barrier::ScanGuard;
use holdfast_contract::fields::{self, inert};
use holdfast_contract::{
    Call, Field, FieldKind, InertFields, Method, Object, Refusal, Reply, Route, SysContext,
    SysMethod, join, listing, mounts,
};
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const ALIAS_NAME: Field = fields::text("name", "The name of the user or group in the auth method.");
const CANONICAL_ID: Field =
    fields::text("canonical_id", "The ID of the entity or group; a new one by default.")
        .formerly(&["entity_id"]);
const MOUNT_ACCESSOR: Field = fields::text("mount_accessor", "The accessor of the auth method.");
const CUSTOM_METADATA: Field = fields::map("custom_metadata", "Custom metadata of the alias.");
const FIELDS: [Field; 5] = [
    fields::text("id", "The ID of an alias to change."),
    ALIAS_NAME,
    CANONICAL_ID,
    MOUNT_ACCESSOR,
    CUSTOM_METADATA,
];
const BY_ID: [Field; 5] = [ID, ALIAS_NAME, CANONICAL_ID, MOUNT_ACCESSOR, CUSTOM_METADATA];
/// Only aliases of entities have them. Terraform replaces an alias if they read back differently.
pub(crate) const INERT: [Field; 2] = [
    inert("external_id", FieldKind::Text, "Logins find an alias only by its mount and name."),
    inert("issuer", FieldKind::Text, "Logins find an alias only by its mount and name."),
];
static OF_ENTITY: [Field; 7] = join(FIELDS, INERT);
static OF_ENTITY_BY_ID: [Field; 7] = join(BY_ID, INERT);

static WRITE: &[Method] = &[SysMethod::write(write::<Entity>)];
static LIST: &[Method] = &[SysMethod::list(list::<Entity>)];
static ONE: &[Method] = &[
    SysMethod::read(read::<Entity>),
    SysMethod::write(write::<Entity>),
    SysMethod::delete(delete::<Entity>),
];

pub(crate) static ROUTES: &[Route] = &[
    Route::new("entity-alias", "Creates or changes an alias of an entity.", &OF_ENTITY, WRITE),
    Route::new("entity-alias/id", "Lists the aliases of entities.", &[AFTER, LIMIT], LIST),
    Route::new("entity-alias/id/{id}", "An alias of an entity.", &OF_ENTITY_BY_ID, ONE),
    Route::new("alias", "Deprecated name of `entity-alias`.", &OF_ENTITY, WRITE),
    Route::new("alias/id", "Deprecated name of `entity-alias/id`.", &[AFTER, LIMIT], LIST),
    Route::new("alias/id/{id}", "Deprecated name of `entity-alias/id/ID`.", &OF_ENTITY_BY_ID, ONE),
    Route::new("persona", "Deprecated name of `entity-alias`.", &OF_ENTITY, WRITE),
    Route::new("persona/id", "Deprecated name of `entity-alias/id`.", &[AFTER, LIMIT], LIST),
    Route::new(
        "persona/id/{id}",
        "Deprecated name of `entity-alias/id/ID`.",
        &OF_ENTITY_BY_ID,
        ONE,
    ),
    Route::new(
        "group-alias",
        "Creates or changes the alias of an external group.",
        &FIELDS,
        &[SysMethod::write(write::<Group>)],
    ),
    Route::new(
        "group-alias/id",
        "Lists the aliases of groups.",
        &[AFTER, LIMIT],
        &[SysMethod::list(list::<Group>)],
    ),
    Route::new(
        "group-alias/id/{id}",
        "The alias of an external group.",
        &BY_ID,
        &[
            SysMethod::read(read::<Group>),
            SysMethod::write(write::<Group>),
            SysMethod::delete(delete::<Group>),
        ],
    ),
];

/// An entity or group, which reacts to changes of its aliases.
pub(crate) trait Aliased: Record {
    /// Whether a record has only one alias. A new alias then replaces it, and never takes the
    /// name of an existing one.
    const HAS_ONE: bool;

    /// A record for an alias that was created without one.
    fn for_alias(store: &Store<'_>) -> Self;
    /// Called after an alias was added, changed or removed.
    fn aliases_changed(&mut self) {}
}

impl Aliased for Entity {
    const HAS_ONE: bool = false;

    fn for_alias(store: &Store<'_>) -> Self {
        Self { subject: new_subject::<Self>(store.txn, None), ..Self::default() }
    }
}

impl Aliased for Group {
    const HAS_ONE: bool = true;

    fn for_alias(store: &Store<'_>) -> Self {
        Self { subject: new_subject::<Self>(store.txn, None), external: true, ..Self::default() }
    }

    /// The users of the old alias are no longer members.
    fn aliases_changed(&mut self) {
        self.generation += 1;
    }
}

/// An alias for a response.
pub(crate) fn show(
    ctx: &mut SysContext<'_>,
    owner: &impl Record,
    alias: &StoredAlias,
) -> Result<Object, Refusal> {
    let alias = Store::of(ctx).with_login_metadata(alias)?;
    let mount = mounts::by_id(ctx.txn, ctx.namespace, alias.mount)?;
    let mut data = Object::new();
    let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
    put("id", alias.id.as_str().into());
    put("canonical_id", owner.subject().id.as_str().into());
    put("name", alias.name.as_str().into());
    put("mount_accessor", alias.accessor.as_str().into());
    put("mount_type", alias.kind.as_str().into());
    let path = mount.map_or_else(String::new, |(mount, _)| mount.path.clone());
    put("mount_path", path.into());
    put("metadata", map(&alias.metadata));
    let inert = owner.alias_inert(&alias.id);
    // Vault has an empty object for aliases of entities, and null for those of groups and those
    // that a login has written. Only logins set `metadata`.
    let custom = match map(&alias.custom_metadata) {
        Json::Null if inert.is_some() && alias.metadata.is_empty() => json!({}),
        custom => custom,
    };
    put("custom_metadata", custom);
    put("namespace_id", namespace_text(ctx.namespace).into());
    put("creation_time", rfc3339(ctx.txn.date(alias.created_ms)).into());
    put("last_update_time", rfc3339(ctx.txn.date(alias.updated_ms)).into());
    put("local", false.into());
    put("merged_from_canonical_ids", Json::Null);
    data.extend(inert.unwrap_or_default().members(&INERT));
    Ok(data)
}

fn find<T: Record>(store: &mut Store<'_>, id: &str) -> Result<Option<(Arc<T>, usize)>, Refusal> {
    let owner = store.by_alias_id::<T>(id)?;
    Ok(owner.and_then(|owner| {
        let at = owner.subject().aliases.iter().position(|alias| alias.id == id)?;
        Some((owner, at))
    }))
}

fn read<T: Record>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    Store::of(ctx).by_visible_alias::<T>(call.param("id"))?.ok_or(Refusal::NotFound)?;
    let (owner, at) = find::<T>(&mut Store::of(ctx), call.param("id"))?.ok_or(Refusal::NotFound)?;
    let subject = owner.subject();
    Ok(Reply::data(show(ctx, &*owner, &subject.aliases[at])?))
}

fn list<T: Record>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let store = Store::of(ctx);
    let names = store.names::<T>("-alias");
    let all = store.txn.list(&names, ScanGuard::PointInTime)?;
    let mut ids: BTreeSet<String> = all.into_iter().map(|child| child.component).collect();
    for mount in mounts::removed(ctx.txn, ctx.namespace)?.iter().filter(|mount| mount.is_auth()) {
        let logins = Store::of(ctx).names::<T>("-login").with(&mount.accessor);
        for (_, Id(owner)) in ctx.txn.read_all_below(&logins, ScanGuard::PointInTime)? {
            let owner = ctx.unverified(|ctx| Ok(Store::of(ctx).get::<T>(&owner)?))?;
            for alias in owner
                .iter()
                .flat_map(|owner| &owner.subject().aliases)
                .filter(|alias| alias.mount == mount.id)
            {
                ids.remove(&alias.id);
            }
        }
    }
    let keys = listing::page(call, ids.into_iter().collect());
    keys_with_info(keys, |id| match find::<T>(&mut Store::of(ctx), id)? {
        Some((owner, at)) => {
            let subject = owner.subject();
            Ok(Some(show(ctx, &*owner, &subject.aliases[at])?.into()))
        }
        None => Ok(None),
    })
}

fn delete<T: Aliased>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    if let Some((owner, at)) = find::<T>(&mut store, call.param("id"))? {
        remove(&mut store, &owner, at)?;
    }
    Ok(Reply::none())
}

/// Removes an alias from its owner.
pub(crate) fn remove<T: Aliased>(
    store: &mut Store<'_>,
    owner: &Arc<T>,
    at: usize,
) -> Result<StoredAlias, Refusal> {
    let mut without = (**owner).clone();
    let removed = store.with_login_metadata(&without.subject_mut().aliases.remove(at))?;
    without.aliases_changed();
    store.put(Some(&**owner), &mut without)?;
    Ok(removed)
}

/// Creates an alias, or changes the one with the given id, or else with the given mount and name. It can move to
/// another owner.
fn write<T: Aliased>(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let id = Some(call.param("id")).filter(|id| !id.is_empty());
    let mut known = None;
    if let Some(id) = id.or_else(|| text(call, "id")) {
        known = find::<T>(&mut Store::of(ctx), id)?;
        if known.is_none() {
            return Err(Refusal::field("id", "is not the id of an alias (invalid alias ID)"));
        }
    }
    let current = known.as_ref().map(|(owner, at)| owner.subject().aliases[*at].clone());
    let accessor = text(call, "mount_accessor")
        .or_else(|| current.as_ref().map(|alias| alias.accessor.as_str()))
        .ok_or_else(|| Refusal::field("mount_accessor", "is required"))?;
    let mount = auth_mount(ctx, accessor)?
        .ok_or_else(|| Refusal::Invalid("invalid mount accessor".to_owned()))?;
    let name = text(call, "name")
        .or_else(|| current.as_ref().map(|alias| alias.name.as_str()))
        .ok_or_else(|| Refusal::field("name", "is required"))?;
    check_name(name)?;
    let mut store = Store::of(ctx);
    if known.is_none()
        && let Some(owner) = store.by_alias::<T>(accessor, &mount.kind, name)?
    {
        if T::HAS_ONE {
            return Err(name_taken::<T>(T::ALIAS_TAKEN));
        }
        let at = owner.subject().aliases.iter().position(|alias| alias.accessor == accessor);
        known = at.map(|at| (owner, at));
    }
    let target =
        match text(call, "canonical_id") {
            Some(id) => Some(store.get::<T>(id)?.ok_or_else(|| {
                Refusal::field("canonical_id", "is unknown (invalid canonical ID)")
            })?),
            None => known.as_ref().map(|(owner, _)| Arc::clone(owner)),
        };
    let mut alias = StoredAlias::new(store.txn, &mount, name);
    let mut inert = InertFields::default();
    if let Some((owner, at)) = &known {
        let old = &owner.subject().aliases[*at];
        alias.id.clone_from(&old.id);
        alias.created_ms = old.created_ms;
        inert = owner.alias_inert(&old.id).unwrap_or_default();
        alias.custom_metadata.clone_from(&old.custom_metadata);
        if old.is_same(&alias) {
            alias.metadata.clone_from(&old.metadata);
        }
    }
    if let Some(given) = metadata(call, "custom_metadata")? {
        alias.custom_metadata = given;
    }
    let before = inert.clone();
    update_inert(&mut inert, &INERT, call)?;
    if known.is_some() && inert != before {
        let text = "changes to external_id and issuer after alias creation are prohibited";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    // A change of an alias's metadata is no decision about its owner.
    let keeps_owner = known.as_ref().zip(target.as_ref()).is_some_and(|((old, _), new)| old == new);
    if !T::HAS_ONE && !keeps_owner {
        offboarding::readmit_alias(&mut store, &alias)?;
    }
    replace(&mut store, known, target, alias, inert)
}

/// Stores an alias with its new owner. Responds with 204 if nothing changes.
fn replace<T: Aliased>(
    store: &mut Store<'_>,
    known: Option<(Arc<T>, usize)>,
    target: Option<Arc<T>>,
    mut alias: StoredAlias,
    inert: InertFields,
) -> Result<Reply, Refusal> {
    let stays = |owner: &Arc<T>| {
        let target = target.as_ref();
        target.is_some_and(|target| target.subject().id == owner.subject().id)
    };
    let (old, mut new, at) = match known {
        Some((owner, at)) if stays(&owner) => {
            let mut new = (*owner).clone();
            let previous = new.subject_mut().aliases.remove(at);
            let same = StoredAlias { updated_ms: alias.updated_ms, ..previous.clone() };
            if same == alias {
                return Ok(Reply::none());
            }
            if (&previous.accessor, &previous.name) != (&alias.accessor, &alias.name) {
                new.aliases_changed();
            }
            (Some(owner), new, at)
        }
        moved => {
            if let Some((owner, at)) = moved {
                let removed = remove(store, &owner, at)?;
                if removed.is_same(&alias) {
                    alias.metadata = removed.metadata;
                }
            }
            let mut new = match &target {
                Some(target) => (**target).clone(),
                None => T::for_alias(store),
            };
            if T::HAS_ONE {
                new.subject_mut().aliases.clear();
            }
            new.aliases_changed();
            let at = new.subject().aliases.len();
            (target, new, at)
        }
    };
    if let Some(why) = new.conflict(&alias) {
        return Err(Refusal::Invalid(why.to_owned()));
    }
    let answer = json!({ "id": alias.id, "canonical_id": new.subject().id });
    new.set_alias_inert(&alias.id, inert);
    new.subject_mut().aliases.insert(at, alias);
    store.put(old.as_deref(), &mut new)?;
    Ok(Reply::json(answer))
}
