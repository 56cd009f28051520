//! Roles: which service principals can log in, and from where.

use super::token::Identity;
use crate::fields::{CustomMetadata, LOGIN_FIELDS, login_fields_with, update_settings};
use crate::requests::{delete_role, invalid, list_roles, role_exists, role_stored, texts};
use crate::short;
use crate::written_form::Written;
use holdfast_contract::fields::{list, public};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Method, Refusal, Reply, Route, Stored, TokenSettings, join,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const PRINCIPALS: &str = "bound_service_principal_ids";
const GROUP_IDS: &str = "bound_group_ids";
const SUBSCRIPTIONS: &str = "bound_subscription_ids";
const GROUPS: &str = "bound_resource_groups";
const LOCATIONS: &str = "bound_locations";
const SCALE_SETS: &str = "bound_scale_sets";
const LISTS: &[&str] = &[PRINCIPALS, GROUP_IDS, SUBSCRIPTIONS, GROUPS, LOCATIONS, SCALE_SETS];

static FIELDS: [Field; 7 + LOGIN_FIELDS.len()] = join(
    [
        public("name", FieldKind::Name, "Name of the role.").in_path(),
        list(
            PRINCIPALS,
            "Object IDs of the service principals that can log in, or `*` for all. Logins need this or `bound_group_ids`.",
        ),
        list(
            GROUP_IDS,
            "Object IDs of groups, of which the token must name one, or `*` for any token.",
        ),
        list(SUBSCRIPTIONS, "Allowed subscriptions."),
        list(GROUPS, "Allowed resource groups."),
        list(LOCATIONS, "Allowed regions, such as `westeurope`."),
        list(SCALE_SETS, "Allowed virtual machine scale sets."),
    ],
    login_fields_with("token_num_uses", &["num_uses"]),
);

pub(super) static ROUTES: &[Route] = &[
    Route::new("role", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "role/{name}",
        "A role: who can log in and from where, and settings of issued tokens.",
        &FIELDS,
        &[Method::read(read), Method::write(write), Method::delete(delete_role)],
    )
    .merges()
    .exists(role_exists),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    principals: Vec<String>,
    group_ids: Vec<String>,
    pub(super) bound: Bound,
    pub(super) settings: TokenSettings,
    pub(super) alias_metadata: CustomMetadata,
    written: Written,
}

impl Stored for Role {
    const VERSION: u8 = 1;
}

/// The places from which clients can log in.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) subscriptions: Vec<String>,
    pub(super) groups: Vec<String>,
    pub(super) locations: Vec<String>,
    pub(super) scale_sets: Vec<String>,
}

impl Bound {
    pub(super) fn restricts_place(&self) -> bool {
        let lists = [&self.subscriptions, &self.groups, &self.locations, &self.scale_sets];
        lists.iter().any(|entries| !entries.is_empty())
    }
}

/// Azure ignores the case of IDs and names. An empty value is unknown, and matches nothing.
pub(super) fn contains(entries: &[String], value: &str) -> bool {
    !value.is_empty() && entries.iter().any(|entry| entry.eq_ignore_ascii_case(value))
}

fn is_wildcard(entries: &[String]) -> bool {
    matches!(entries, [only] if only == "*")
}

fn admits_all(entries: &[String]) -> bool {
    entries.is_empty() || is_wildcard(entries)
}

impl Role {
    /// As in Vault, a role admits nobody if both lists are empty or both are `*`.
    fn admits_nobody(&self) -> bool {
        self.principals == self.group_ids && admits_all(&self.principals)
    }

    pub(super) fn admits_principal(&self, principal: &str) -> bool {
        !self.admits_nobody()
            && (admits_all(&self.principals) || contains(&self.principals, principal))
    }

    pub(super) fn admits(&self, identity: &Identity) -> bool {
        let mut groups = identity.groups.iter();
        self.admits_principal(&identity.principal)
            && (admits_all(&self.group_ids) || groups.any(|id| contains(&self.group_ids, id)))
    }

    fn warning(&self) -> Option<&'static str> {
        if self.admits_nobody() {
            return Some(
                "logins will be refused until bound_service_principal_ids or bound_group_ids is set; they cannot both be *",
            );
        }
        let is_open = admits_all(&self.principals) && admits_all(&self.group_ids);
        (is_open && !self.bound.restricts_place())
            .then_some("every user and application of the tenant can log in with this role")
    }
}

pub(super) const ROLES: Collection<Role> = Collection::new("role");

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        PRINCIPALS: role.principals,
        GROUP_IDS: role.group_ids,
        SUBSCRIPTIONS: role.bound.subscriptions,
        GROUPS: role.bound.groups,
        LOCATIONS: role.bound.locations,
        SCALE_SETS: role.bound.scale_sets,
    }));
    let data = reply.data.get_or_insert_default();
    role.settings.show(data);
    role.alias_metadata.show(data);
    role.written.show(data, LISTS);
    Ok(reply)
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (name, fields) = (short("name", call.param("name"))?, &call.fields);
    let mut role = ROLES.draft(ctx, name)?;
    for (field, entries) in [
        (PRINCIPALS, &mut role.principals),
        (GROUP_IDS, &mut role.group_ids),
        (SUBSCRIPTIONS, &mut role.bound.subscriptions),
        (GROUPS, &mut role.bound.groups),
        (LOCATIONS, &mut role.bound.locations),
        (SCALE_SETS, &mut role.bound.scale_sets),
    ] {
        if let Some(given) = texts(fields, field)? {
            *entries = given;
        }
    }
    if role.principals.is_empty() && role.group_ids.is_empty() && !role.bound.restricts_place() {
        return Err(invalid(
            "must have at least one bound constraint when creating/updating a role",
        ));
    }
    update_settings(&mut role.settings, fields)?;
    role.alias_metadata.update(fields)?;
    role.written.keep_empty(fields, LISTS);
    role.written.update(ctx, fields, &role.settings)?;
    ROLES.store(ctx, name, &role)?;
    let mut reply = role_stored(ctx, &role.settings);
    reply.warnings.extend(role.warning().map(str::to_owned));
    Ok(reply)
}
