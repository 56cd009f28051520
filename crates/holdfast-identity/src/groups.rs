//! Groups: their members get their policies.

use crate::input::{
    AFTER, ID, LIMIT, METADATA, NAME, POLICIES, SAME_ID, SCIM_CLIENT, new_subject, public,
    show_subject, text, update_subject,
};
use crate::records::{
    Managed, delete_by_id, delete_by_name, list_ids, list_names, look_up, read_by_id, read_by_name,
    show_aliases, write, write_by_id, write_by_name,
};
use crate::store::{Entity, Group, Membership, Store};
use holdfast_barrier::{Name, TxnError};
use holdfast_contract::{
    Call, Context, Field, FieldKind, Method, Object, Refusal, Reply, Route, join,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of levels of nested identity groups.
const DEPTH_MAX: usize = 16;
/// Maximum number of entities that one request adds to or removes from a group.
const CHANGES_MAX: usize = 1000;
/// Maximum number of member groups per identity group.
const MEMBER_GROUPS_MAX: usize = 500;
/// Maximum number of direct group memberships per entity.
pub(crate) const GROUPS_MAX: usize = 1000;
/// Most records of members deleted in one transaction.
const DELETED_AT_ONCE: usize = 1000;

const TYPE: Field = public(
    "type",
    FieldKind::Text,
    "`internal` (default), or `external`: the members come from an auth method.",
);
const ENTITIES: Field = public(
    "member_entity_ids",
    FieldKind::TextList,
    "The IDs of all entities that are members. Only for internal groups.",
);
const GROUPS: Field = public(
    "member_group_ids",
    FieldKind::TextList,
    "The IDs of all groups that are members.",
);
const LIST: &[Field] = &[AFTER, LIMIT];

/// The fields of a write, after the two that select the record.
const fn writable(first: Field, second: Field) -> [Field; 8] {
    join(
        [first, second],
        [TYPE, METADATA, POLICIES, ENTITIES, GROUPS, SCIM_CLIENT],
    )
}

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "group",
        "Creates or changes a group.",
        &writable(
            public("id", FieldKind::Text, "The ID of a group to change."),
            public("name", FieldKind::Text, "The name; random by default."),
        ),
        &[Method::write(write::<Group>)],
    ),
    Route::new(
        "group/id",
        "Lists groups by ID.",
        LIST,
        &[Method::list(list_ids::<Group>)],
    ),
    Route::new(
        "group/id/{id}",
        "A group, by ID.",
        &writable(ID, public("name", FieldKind::Text, "A new name.")),
        &[
            Method::read(read_by_id::<Group>),
            Method::write(write_by_id::<Group>),
            Method::delete(delete_by_id::<Group>),
        ],
    ),
    Route::new(
        "group/name",
        "Lists groups by name.",
        LIST,
        &[Method::list(list_names::<Group>)],
    ),
    Route::new(
        "group/name/{name}",
        "A group, by name.",
        &writable(NAME, SAME_ID),
        &[
            Method::read(read_by_name::<Group>),
            Method::write(write_by_name::<Group>),
            Method::delete(delete_by_name::<Group>),
        ],
    ),
    Route::new(
        "lookup/group",
        "Finds a group.",
        crate::input::CRITERIA,
        &[Method::query(look_up::<Group>)],
    ),
];

impl Managed for Group {
    const UNKNOWN_ID: &'static str = "is not the id of a group";

    fn show(&self, ctx: &mut Context<'_>) -> Result<Object, Refusal> {
        let alias = show_aliases(self, ctx)?.pop().unwrap_or_default();
        let mut store = Store::of(ctx);
        let entities = members(&mut store, self)?;
        let mut data = Object::new();
        show_subject(&self.subject, ctx.namespace, &mut data);
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        let or_null = |ids: &[String]| json!((!ids.is_empty()).then_some(ids));
        put("alias", alias.into());
        put("type", kind(self.external).into());
        // Clients expect null for external groups without members.
        put(
            "member_entity_ids",
            if self.external {
                or_null(&entities)
            } else {
                entities.into()
            },
        );
        put("member_group_ids", or_null(&self.member_groups));
        put("parent_group_ids", or_null(&self.parents));
        put("modify_index", self.changes.into());
        Ok(data)
    }

    fn save(
        store: &mut Store<'_>,
        call: &Call,
        known: Option<Arc<Self>>,
        name: Option<&str>,
    ) -> Result<Reply, Refusal> {
        let external = match text(call, "type") {
            None => known.as_ref().is_some_and(|known| known.external),
            Some("internal") => false,
            Some("external") => true,
            Some(_) => return Err(Refusal::field("type", "must be internal or external")),
        };
        if known
            .as_ref()
            .is_some_and(|known| known.external != external)
        {
            return Err(Refusal::Invalid("group type cannot be changed".to_owned()));
        }
        let mut group = match &known {
            Some(known) => (**known).clone(),
            None => Self {
                subject: new_subject::<Self>(store.txn, name),
                external,
                ..Self::default()
            },
        };
        update_subject(&mut group.subject, call)?;
        let entities = call.fields.texts("member_entity_ids");
        if let Some(entities) = entities {
            if external && !entities.is_empty() {
                let text =
                    "cannot be set: the members of an external group come from its auth method";
                return Err(Refusal::field("member_entity_ids", text));
            }
            // Concurrent changes of the members must conflict.
            group.changes += 1;
        }
        let old_children = group.member_groups.clone();
        if let Some(children) = call.fields.texts("member_group_ids") {
            group.member_groups = unique(children);
        }
        store.put(known.as_deref(), &mut group)?;
        set_member_groups(store, &group, &old_children)?;
        if let Some(entities) = entities.filter(|_| !external) {
            set_entities(store, &group, entities)?;
        }
        let Self { subject, .. } = group;
        Ok(Reply::json(
            json!({ "id": subject.id, "name": subject.name }),
        ))
    }

    /// Memberships of entities in the deleted group become invalid. Entities forget them at the next login.
    fn remove(&self, store: &mut Store<'_>) -> Result<bool, Refusal> {
        let members = store.root().with("member").with(self.subject.id.clone());
        if store.txn.delete_below(&members, DELETED_AT_ONCE)? == DELETED_AT_ONCE {
            return Ok(false);
        }
        let own = &self.subject.id;
        for child in &self.member_groups {
            change(store, child, |child| child.parents.retain(|id| id != own))?;
        }
        for parent in &self.parents {
            change(store, parent, |parent| {
                parent.member_groups.retain(|id| id != own);
            })?;
        }
        store.delete(self)?;
        Ok(true)
    }
}

const fn kind(external: bool) -> &'static str {
    if external { "external" } else { "internal" }
}

fn members_name(store: &Store<'_>, group: &Group) -> Name {
    let members = store.root().with("member").with(group.subject.id.clone());
    members.with(group.generation.to_string())
}

fn members(store: &mut Store<'_>, group: &Group) -> Result<Vec<String>, TxnError> {
    let name = members_name(store, group);
    let found = store.txn.list(&name)?;
    Ok(found.into_iter().map(|child| child.segment).collect())
}

/// Changes a group if it exists.
fn change(store: &mut Store<'_>, id: &str, edit: impl FnOnce(&mut Group)) -> Result<bool, Refusal> {
    let Some(known) = store.get::<Group>(id)? else {
        return Ok(false);
    };
    let mut group = (*known).clone();
    edit(&mut group);
    store.put(Some(&*known), &mut group)?;
    Ok(true)
}

fn unique(ids: &[String]) -> Vec<String> {
    let ids: BTreeSet<&String> = ids.iter().filter(|id| !id.is_empty()).collect();
    ids.into_iter().cloned().collect()
}

/// Updates the member groups' records after a change of `group.member_groups`.
fn set_member_groups(
    store: &mut Store<'_>,
    group: &Group,
    before: &[String],
) -> Result<(), Refusal> {
    let field = "member_group_ids";
    if group.member_groups.len() > MEMBER_GROUPS_MAX {
        let text = format!("has more than {MEMBER_GROUPS_MAX} entries");
        return Err(Refusal::field(field, &text));
    }
    if group.member_groups == before {
        return Ok(());
    }
    let own = &group.subject.id;
    for id in before {
        if !group.member_groups.contains(id) {
            change(store, id, |child| child.parents.retain(|id| id != own))?;
        }
    }
    for id in &group.member_groups {
        if !before.contains(id) && !change(store, id, |child| child.parents.push(own.clone()))? {
            return Err(Refusal::field(field, "contains an unknown id"));
        }
    }
    let above = levels(store, own, |group| &group.parents)?;
    let below = levels(store, own, |group| &group.member_groups)?;
    if above + below > DEPTH_MAX + 1 {
        let text = format!("makes a cycle, or more than {DEPTH_MAX} levels of groups");
        return Err(Refusal::field(field, &text));
    }
    Ok(())
}

/// The number of groups on the longest path from a group. A cycle gives more than the limit.
fn levels(
    store: &mut Store<'_>,
    from: &str,
    next: impl Fn(&Group) -> &Vec<String>,
) -> Result<usize, TxnError> {
    let mut level = BTreeSet::from([from.to_owned()]);
    let mut count = 0;
    while !level.is_empty() && count <= DEPTH_MAX {
        let mut following = BTreeSet::new();
        for id in &level {
            if let Some(group) = store.get::<Group>(id)? {
                following.extend(next(&group).iter().cloned());
            }
        }
        level = following;
        count += 1;
    }
    Ok(count)
}

/// Makes these entities the only direct members of an internal group.
fn set_entities(store: &mut Store<'_>, group: &Group, wanted: &[String]) -> Result<(), Refusal> {
    let field = "member_entity_ids";
    let wanted: BTreeSet<String> = unique(wanted).into_iter().collect();
    let current: BTreeSet<String> = members(store, group)?.into_iter().collect();
    if wanted.symmetric_difference(&current).count() > CHANGES_MAX {
        let text = format!("changes more than {CHANGES_MAX} members; use several requests");
        return Err(Refusal::field(field, &text));
    }
    let membership = Membership {
        group: group.subject.id.clone(),
        generation: group.generation,
    };
    for id in wanted.symmetric_difference(&current) {
        let Some(known) = store.get::<Entity>(id)? else {
            return Err(Refusal::field(field, "contains an unknown id"));
        };
        let mut entity = (*known).clone();
        entity.groups.retain(|of| *of != membership);
        if wanted.contains(id) {
            entity.groups.push(membership.clone());
            entity.groups.sort();
        }
        if entity.groups.len() > GROUPS_MAX {
            let text = format!("contains an entity that is in {GROUPS_MAX} groups already");
            return Err(Refusal::field(field, &text));
        }
        store.put(Some(&*known), &mut entity)?;
    }
    Ok(())
}
