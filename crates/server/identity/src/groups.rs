//! Groups: their members get their policies.

use crate::input::{
    ID, METADATA, NAME, POLICIES, SAME_ID, SCIM_CLIENT, new_subject, show_subject, text,
    update_subject,
};
use crate::members::{self, Changes};
use crate::records::{
    Managed, ids_route, lookup_route, names_route, record_route, show_aliases, write,
};
use crate::store::{Group, Store, name_taken};
use holdfast_barrier::{FormatGate, ScanGuard, TxnError};
use holdfast_contract::fields::{self, list};
use holdfast_contract::{
    Call, Field, Object, Refusal, Reply, Route, SysContext, SysMethod, check_entries, join,
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of levels of nested identity groups.
const DEPTH_MAX: usize = 16;
/// Maximum number of member groups per identity group.
const MEMBER_GROUPS_MAX: usize = 1500;
/// Most records of members deleted in one transaction.
const DELETED_AT_ONCE: usize = 1000;

const UNKNOWN_MEMBER: &str = "contains an unknown id (invalid member group ID)";

const TYPE: Field = fields::text(
    "type",
    "`internal` (default), or `external`: the members come from an auth method.",
)
.one_of(&["internal", "external"]);
const ENTITIES: Field = list(
    "member_entity_ids",
    "The IDs of all entities that are members. Only for internal groups.",
);
const GROUPS: Field = list("member_group_ids", "The IDs of all groups that are members.");

const CAS: Field = fields::number(
    "cas",
    "Write only if the group's `modify_index` has this value; 0 if the group must be new.",
);

/// The fields of a write, after the two that select the record.
const fn writable(first: Field, second: Field) -> [Field; 9] {
    join([first, second], [TYPE, METADATA, POLICIES, ENTITIES, GROUPS, CAS, SCIM_CLIENT])
}

pub(crate) static ROUTES: &[Route] = &[
    Route::new(
        "group",
        "Creates or changes a group.",
        &writable(
            fields::text("id", "The ID of a group to change."),
            fields::text("name", "The name; random by default."),
        ),
        &[SysMethod::write(write::<Group>)],
    ),
    ids_route::<Group>("group/id", "Lists groups by ID."),
    record_route::<Group>(
        "group/id/{id}",
        "A group, by ID.",
        &writable(ID, fields::text("name", "A new name.")),
    ),
    names_route::<Group>("group/name", "Lists groups by name."),
    record_route::<Group>("group/name/{name*}", "A group, by name.", &writable(NAME, SAME_ID)),
    lookup_route::<Group>("lookup/group", "Finds a group."),
];

impl Managed for Group {
    const UNKNOWN_ID: &'static str = "is not the id of a group (invalid group ID)";

    fn show(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal> {
        let alias = show_aliases(self, ctx)?.pop().unwrap_or_default();
        let mut store = Store::of(ctx);
        let entities = members::all(&mut store, self)?;
        let mut data = Object::new();
        show_subject(ctx.txn.calendar(), &self.subject, ctx.namespace, &mut data);
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("alias", alias.into());
        put("type", kind(self.external).into());
        put("modify_index", self.changes.into());
        for (name, list) in [
            ("policies", &self.subject.policies),
            ("member_entity_ids", &entities),
            ("member_group_ids", &self.member_groups),
            ("parent_group_ids", &self.parents),
        ] {
            let is_set = !list.is_empty() || self.sent_empty.iter().any(|sent| sent == name);
            put(name, json!(is_set.then_some(list)));
        }
        Ok(data)
    }

    fn summary(&self, ctx: &mut SysContext<'_>) -> Result<Object, Refusal> {
        let mut data = Object::new();
        let mut put = |name: &str, value: Json| data.insert(name.to_owned(), value);
        put("name", self.subject.name.as_str().into());
        put("num_member_entities", members::count(&mut Store::of(ctx), self)?.into());
        put("num_parent_groups", self.parents.len().into());
        if let Some(alias) = show_aliases(self, ctx)?.pop() {
            put("alias", alias.into());
        }
        Ok(data)
    }

    fn save(
        store: &mut Store<'_>,
        call: &Call,
        known: Option<Arc<Self>>,
        name: Option<&str>,
    ) -> Result<Reply, Refusal> {
        let external = is_external(call, known.as_deref())?;
        let index = known.as_ref().map_or(0, |known| known.changes);
        let cas = call.fields.integer("cas");
        if cas.is_some_and(|cas| u64::try_from(cas) != Ok(index)) {
            let text = "check-and-set parameter did not match the group's modify_index";
            return Err(Refusal::field("cas", text));
        }
        let mut group = match &known {
            Some(known) => (**known).clone(),
            None => {
                Self { subject: new_subject::<Self>(store.txn, name), external, ..Self::default() }
            }
        };
        update_subject(store.txn, &mut group.subject, call)?;
        let old_children = group.member_groups.clone();
        if let Some(children) = call.fields.texts("member_group_ids") {
            group.member_groups = unique(children);
        }
        if store.txn.supports(FormatGate::WRITTEN_FORMS)? {
            group.sent_empty = sent_empty(call);
        }
        let mut again = false;
        if let Some(wanted) = call.fields.texts("member_entity_ids").filter(|_| !external) {
            let changes = Changes::of(store, &mut group, &unique(wanted), (known.is_none(), name))?;
            again = changes.is_partial();
            if again && cas.is_some() {
                return Err(Refusal::field("cas", "cannot guard a change of over 1,000 members"));
            }
            if again {
                check_ahead(store, &group)?;
            }
            if !changes.apply(store, &group, known.as_deref())? {
                return Ok(Reply::again());
            }
        }
        // Also without a difference, so that concurrent changes of the members conflict.
        store.write(known.as_deref(), &mut group)?;
        set_member_groups(store, &group, &old_children)?;
        if known.is_some() {
            return Ok(Reply { again, ..Reply::none() });
        }
        let Self { subject, .. } = group;
        Ok(Reply::json(json!({ "id": subject.id, "name": subject.name })))
    }

    /// Memberships of entities in the deleted group become invalid. Entities forget them at the next login.
    fn remove(&self, store: &mut Store<'_>) -> Result<bool, Refusal> {
        if self.delete_members(store)? == DELETED_AT_ONCE {
            return Ok(false);
        }
        self.delete(store)?;
        Ok(true)
    }
}

impl Group {
    /// Deletes as many records of members as fit in the transaction, and returns their number.
    pub(crate) fn delete_members(&self, store: &mut Store<'_>) -> Result<usize, TxnError> {
        let members = store.root().with("member").with(self.subject.id.clone());
        store.txn.delete_below(
            &members,
            DELETED_AT_ONCE,
            ScanGuard::Tolerated("a membership is invalid without its group"),
        )
    }

    /// Deletes the group, also from its parents and member groups.
    pub(crate) fn delete(&self, store: &mut Store<'_>) -> Result<(), Refusal> {
        let own = &self.subject.id;
        for child in &self.member_groups {
            change(store, child, |child| child.parents.retain(|id| id != own))?;
        }
        for parent in &self.parents {
            change(store, parent, |parent| {
                parent.member_groups.retain(|id| id != own);
            })?;
        }
        Ok(store.delete(self)?)
    }
}

const fn kind(external: bool) -> &'static str {
    if external { "external" } else { "internal" }
}

/// The type of a group after a write. Refuses members that the type cannot have.
pub(crate) fn is_external(call: &Call, known: Option<&Group>) -> Result<bool, Refusal> {
    let external = match text(call, "type") {
        None => known.is_some_and(|known| known.external),
        Some("internal") => false,
        Some("external") => true,
        Some(_) => {
            let text = "must be internal or external (invalid group type)";
            return Err(Refusal::field("type", text));
        }
    };
    if known.is_some_and(|known| known.external != external) {
        return Err(Refusal::Invalid("group type cannot be changed".to_owned()));
    }
    let sets = |field| external && call.fields.texts(field).is_some_and(|ids| !ids.is_empty());
    if sets("member_entity_ids") {
        let text = "cannot be set: the members of an external group come from its auth method \
            (member entities can't be set manually for external groups)";
        return Err(Refusal::field("member_entity_ids", text));
    }
    // External groups of older formats can have member groups, which stay manageable.
    if sets("member_group_ids") && known.is_none_or(|known| known.member_groups.is_empty()) {
        let text = "member groups can't be set for external groups";
        return Err(Refusal::field("member_group_ids", text));
    }
    Ok(external)
}

fn sent_empty(call: &Call) -> Vec<String> {
    let is_empty = |name: &&str| {
        call.fields.written(name).is_some() && call.fields.texts(name).is_none_or(<[_]>::is_empty)
    };
    let lists = ["policies", "member_entity_ids", "member_group_ids"];
    lists.into_iter().filter(is_empty).map(str::to_owned).collect()
}

/// Finds mistakes in a group that takes several transactions, before the first one commits.
fn check_ahead(store: &mut Store<'_>, group: &Group) -> Result<(), Refusal> {
    let named = store.by_name::<Group>(&group.subject.name)?;
    if named.is_some_and(|named| named.subject.id != group.subject.id) {
        return Err(name_taken::<Group>("group name is already in use"));
    }
    for id in &group.member_groups {
        if !store.has::<Group>(id)? {
            return Err(members::unknown_member(store, "member_group_ids", UNKNOWN_MEMBER));
        }
    }
    Ok(())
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
pub(crate) fn set_member_groups(
    store: &mut Store<'_>,
    group: &Group,
    before: &[String],
) -> Result<(), Refusal> {
    let field = "member_group_ids";
    check_entries(field, &group.member_groups, MEMBER_GROUPS_MAX)?;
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
            return Err(members::unknown_member(store, field, UNKNOWN_MEMBER));
        }
    }
    let above = levels(store, own, |group| &group.parents)?;
    let below = levels(store, own, |group| &group.member_groups)?;
    if above + below > DEPTH_MAX + 1 {
        let text = format!(
            "makes a cycle, or more than {DEPTH_MAX} levels of groups (cyclic relationship detected)"
        );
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
