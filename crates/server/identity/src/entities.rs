//! Entities: people and services, with the names under which auth methods know them.

use crate::input::{
    ID, METADATA, NAME, POLICIES, SAME_ID, SCIM_CLIENT, limited, new_subject, show_subject, text,
    update_inert, update_subject,
};
use crate::records::{
    Managed, ids_route, lookup_route, names_route, record_route, show_aliases, write,
};
use crate::store::{Entity, Record, Store};
use crate::{mfa, offboarding};
use holdfast_contract::fields::{self, flag, inert, list};
use holdfast_contract::{
    Call, Field, FieldKind, LeaseReply, Object, Refusal, Reply, Route, SysContext, SysMethod, join,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// Maximum number of IDs per list in a request that merges entities.
const AT_ONCE_MAX: usize = 1000;
/// Maximum number of entities per request to `identity/entity/batch-delete`.
const BATCH_MAX: usize = 10_000;
/// Most entities deleted in one transaction.
const DELETED_AT_ONCE: usize = 100;

const DISABLED: Field =
    flag("disabled", "Refuse logins and requests of the entity. Its tokens are not revoked.");
const OFFBOARDED: Field = flag(
    "offboarded",
    "With `disabled`: also remove the entity from its groups, and keep it disabled after a restore in place.",
);
pub(crate) const EXTERNAL_ID: Field =
    inert("external_id", FieldKind::Text, "Only SCIM uses it, which Holdfast does not have.");

/// The fields of a write, after the two that select the record.
const fn writable(first: Field, second: Field) -> [Field; 8] {
    join([first, second], [METADATA, POLICIES, DISABLED, OFFBOARDED, EXTERNAL_ID, SCIM_CLIENT])
}

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "entity",
        "Creates or changes an entity.",
        &writable(
            fields::text("id", "The ID of an entity to change."),
            fields::text("name", "The name; random by default."),
        ),
        &[SysMethod::write(write::<Entity>)],
    ),
    ids_route::<Entity>("entity/id", "Lists entities by ID."),
    record_route::<Entity>(
        "entity/id/{id}",
        "An entity, by ID.",
        &writable(ID, fields::text("name", "A new name.")),
    ),
    names_route::<Entity>("entity/name", "Lists entities by name."),
    record_route::<Entity>("entity/name/{name*}", "An entity, by name.", &writable(NAME, SAME_ID)),
    Route::new(
        "entity/batch-delete",
        "Deletes several entities.",
        &[list("entity_ids", "The IDs of the entities.").required()],
        &[SysMethod::write(delete_several)],
    ),
    Route::new(
        "entity/merge",
        "Merges entities into another one, which gets their aliases and groups but not their policies.",
        &[
            list("from_entity_ids", "The IDs of the entities to merge. They are deleted.")
                .required(),
            fields::text("to_entity_id", "The ID of the entity that remains.").required(),
            flag(
                "force",
                "If both entities have a secret for the same MFA method: keep that of the remaining entity.",
            ),
            list(
                "conflicting_alias_ids_to_keep",
                "If both entities have an alias on the same mount: the IDs of those to keep.",
            ),
        ],
        &[SysMethod::write(merge)],
    ),
    lookup_route::<Entity>("lookup/entity", "Finds an entity."),
];

impl Managed for Entity {
    const UNKNOWN_ID: &'static str = "is not the id of an entity (entity not found from id)";

    fn show(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal> {
        let aliases = show_aliases(self, ctx)?;
        let mut store = Store::of(ctx);
        let direct = store.direct_groups(self)?;
        let direct_ids: Vec<String> = direct.iter().map(|of| of.subject.id.clone()).collect();
        let all = store.with_parents(direct)?;
        let inherited: Vec<&String> = all.keys().filter(|id| !direct_ids.contains(id)).collect();
        let mut data = Object::new();
        show_subject(ctx.txn.calendar(), &self.subject, ctx.namespace, &mut data);
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("aliases", aliases.into());
        put("disabled", self.disabled.into());
        put("inherited_group_ids", json!(inherited));
        put("direct_group_ids", direct_ids.into());
        put("group_ids", json!(all.keys().collect::<Vec<_>>()));
        let merged = (!self.merged.is_empty()).then(|| self.merged.clone());
        put("merged_entity_ids", json!(merged));
        put("mfa_secrets", json!({}));
        put("bucket_key_hash", "".into());
        data.extend(self.inert.members(&[EXTERNAL_ID]));
        Ok(data)
    }

    fn summary(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal> {
        let mut data = Object::new();
        data.insert("name".to_owned(), self.subject.name.as_str().into());
        if !self.subject.aliases.is_empty() {
            data.insert("aliases".to_owned(), show_aliases(self, ctx)?.into());
        }
        Ok(data)
    }

    fn save(
        store: &mut Store<'_>,
        call: &Call,
        known: Option<Arc<Self>>,
        name: Option<&str>,
    ) -> Result<Reply, Refusal> {
        let mut entity = match &known {
            Some(known) => (**known).clone(),
            None => Self { subject: new_subject::<Self>(store.txn, name), ..Self::default() },
        };
        update_subject(store.txn, &mut entity.subject, call)?;
        update_inert(&mut entity.inert, &[EXTERNAL_ID], call)?;
        match (call.fields.boolean("disabled"), call.fields.boolean("offboarded") == Some(true)) {
            (Some(true), true) => offboarding::offboard(store, &mut entity)?,
            // So a policy that constrains `disabled` covers it too.
            (_, true) => return Err(Refusal::field("offboarded", "requires disabled=true")),
            (Some(true), false) => entity.disabled = true,
            (Some(false), false) => {
                entity.disabled = false;
                offboarding::readmit(store, &entity)?;
            }
            (None, false) => {}
        }
        store.put(known.as_deref(), &mut entity)?;
        if known.is_some() {
            return Ok(updated(call));
        }
        let Self { subject, .. } = entity;
        Ok(Reply::json(json!({ "id": subject.id, "name": subject.name, "aliases": null })))
    }

    fn remove(&self, store: &mut Store<'_>) -> Result<bool, Refusal> {
        store.delete(self)?;
        Ok(true)
    }
}

/// The response to the change of an existing entity. Vault answers an update with 200 and null as
/// data. Terraform's provider crashes on that if it meant to create the entity, and reports the
/// conflict after a 204.
fn updated(call: &Call) -> Reply {
    let names_entity = !call.params.is_empty() || text(call, "id").is_some();
    Reply {
        lease: names_entity.then(|| LeaseReply {
            lease_id: String::new(),
            duration_s: 0,
            renewable: false,
        }),
        ..Reply::none()
    }
}

fn several<'a>(call: &'a Call, field: &str) -> Result<&'a [String], Refusal> {
    Ok(limited(call, field, AT_ONCE_MAX)?.unwrap_or_default())
}

fn delete_several(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut store = Store::of(ctx);
    let mut deleted = 0;
    let ids = limited(call, "entity_ids", BATCH_MAX)?.unwrap_or_default();
    if ids.is_empty() {
        return Err(Refusal::field("entity_ids", "missing entity ids to delete"));
    }
    for id in ids {
        if store.has::<Entity>(id)?
            && let Some(entity) = store.get::<Entity>(id)?
        {
            store.delete(&*entity)?;
            deleted += 1;
        }
        if deleted == DELETED_AT_ONCE {
            break;
        }
    }
    Ok(Reply { again: deleted == DELETED_AT_ONCE, ..Reply::none() })
}

fn merge(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let from = several(call, "from_entity_ids")?;
    let keep = several(call, "conflicting_alias_ids_to_keep")?;
    let unknown = |field| move || Refusal::field(field, Entity::UNKNOWN_ID);
    let namespace = ctx.namespace;
    let mut store = Store::of(ctx);
    let known = store
        .get::<Entity>(text(call, "to_entity_id").unwrap_or_default())?
        .ok_or_else(unknown("to_entity_id"))?;
    let mut target = (*known).clone();
    for id in from {
        let source = store.get::<Entity>(id)?.ok_or_else(unknown("from_entity_ids"))?;
        if source.subject.id == target.subject.id {
            let text = "must not contain to_entity_id";
            return Err(Refusal::field("from_entity_ids", text));
        }
        let ids = (&source.subject.id, &target.subject.id);
        if call.fields.boolean("force") != Some(true)
            && mfa::share_a_method(store.txn, namespace, ids.0, ids.1)?
        {
            let text = "both entities have a secret for the same MFA method; set force=true to keep that of to_entity_id";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        mfa::follow_merge(store.txn, namespace, ids.0, ids.1)?;
        merge_aliases(&mut store, &mut target, &source, keep)?;
        store.delete(&*source)?;
        if !target.disabled {
            offboarding::readmit(&mut store, &source)?;
        }
        target.inert_of_aliases.extend(source.inert_of_aliases.clone());
        target.groups.extend_from_slice(&source.groups);
        target.merged.extend_from_slice(&source.merged);
        target.merged.push(source.subject.id.clone());
    }
    target.groups.sort();
    target.groups.dedup();
    store.put(Some(&*known), &mut target)?;
    Ok(Reply::none())
}

/// Moves the aliases. An entity can have one alias on each mount.
fn merge_aliases(
    store: &mut Store<'_>,
    target: &mut Entity,
    source: &Entity,
    keep: &[String],
) -> Result<(), Refusal> {
    for alias in &source.subject.aliases {
        if target.conflict(alias).is_some() {
            let own = target.subject.aliases.iter();
            let own = own.enumerate().find(|(_, own)| own.accessor == alias.accessor);
            match own {
                Some((at, _)) if keep.contains(&alias.id) => {
                    target.subject.aliases.remove(at);
                }
                Some((_, own)) if keep.contains(&own.id) => continue,
                // Nobody can choose between two hidden aliases, and a purge would have removed both.
                Some(_) if !store.visible_aliases(&source.subject)?.contains(&alias) => continue,
                _ => {
                    let text = "both entities have an alias on the same mount; \
                        choose one with conflicting_alias_ids_to_keep";
                    return Err(Refusal::Invalid(text.to_owned()));
                }
            }
        }
        target.subject.aliases.push(store.with_login_metadata(alias)?);
    }
    Ok(())
}
