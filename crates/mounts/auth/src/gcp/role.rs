//! Roles: which service accounts and instances can log in.

use crate::fields::{CustomMetadata, LOGIN_FIELDS, update_settings};
use crate::requests::{
    delete_role, invalid, list_roles, random_id, role_exists, role_stored, texts,
};
use crate::short;
use crate::written_form::Written;
use holdfast_connectors::google::Account;
use holdfast_contract::fields::{duration, flag, list, public, text};
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Call, Context, Field, FieldKind, Fields, Method, Refusal, Reply, Route, Stored, TokenSettings,
    join,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// Maximum time in seconds until the expiry of a JWT in a Google Cloud login.
pub(super) const JWT_EXP_S_MAX: u64 = 60 * 60;
const DEFAULT_JWT_EXP_S: u64 = 15 * 60;
/// Maximum number of `bound_instance_groups` in a Google Cloud role. A login may ask Google about each.
const GROUPS_MAX: usize = 32;
/// Maximum number of service accounts, and of labels, in a Google Cloud role.
const BOUND_MAX: usize = 4096;

const ONLY_IAM: [&str; 2] = ["max_jwt_exp", "allow_gce_inference"];
const ONLY_GCE: [&str; 4] =
    ["bound_zones", "bound_regions", "bound_instance_groups", "bound_labels"];

const NAME: Field = public("name", FieldKind::Name, "Name of the role.").in_path();
const OWN: [Field; 11] = [
    NAME,
    text("type", "`iam` for service accounts, or `gce` for instances. It cannot be changed.").one_of(&["iam", "gce"]),
    list(
        "bound_service_accounts",
        "Email addresses or IDs of the service accounts that can log in, or only `*`. Required for `iam`.",
    )
    .formerly(&["service_accounts"]),
    list("bound_projects", "IDs of the projects whose service accounts or instances can log in.")
        .formerly(&["project_id"]),
    flag(
        "add_group_aliases",
        "Add the group aliases `project-ID`, `folder-ID` and `organization-ID`.",
    ),
    duration("max_jwt_exp", "For `iam`: the time within which a JWT must expire; 15 minutes by default, at most an hour."),
    flag(
        "allow_gce_inference",
        "For `iam`: also accept Google's identity tokens, which last an hour; true by default.",
    ),
    list("bound_zones", "For `gce`: the zones of instances that can log in.").formerly(&["bound_zone"]),
    list(
        "bound_regions",
        "For `gce`: the regions of instances that can log in. `bound_zones` takes precedence.",
    )
    .formerly(&["bound_region"]),
    list(
        "bound_instance_groups",
        "For `gce`: an instance must be in one of these groups. Needs zones or regions.",
    )
    .formerly(&["bound_instance_group"]),
    list("bound_labels", "For `gce`: labels that an instance must have, as `key:value`."),
];
static FIELDS: [Field; OWN.len() + LOGIN_FIELDS.len()] = join(OWN, LOGIN_FIELDS);

pub(super) static ROUTES: &[Route] = &[
    Route::new("role", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new("roles", "Lists the roles.", &[], &[Method::list(list_roles)]),
    Route::new(
        "role/{name}",
        "A role: who can log in, and settings of issued tokens.",
        &FIELDS,
        &[Method::read(read), Method::write(write), Method::delete(delete_role)],
    )
    .merges()
    .exists(role_exists),
    Route::new(
        "role/{name}/service-accounts",
        "Changes the service accounts of an `iam` role.",
        &[
            NAME,
            list("add", "Email addresses or IDs to add."),
            list("remove", "Email addresses or IDs to remove."),
        ],
        &[Method::write(edit_accounts)],
    ),
    Route::new(
        "role/{name}/labels",
        "Changes the labels of a `gce` role.",
        &[
            NAME,
            list("add", "Labels to add, as `key:value`."),
            list("remove", "Keys of the labels to remove."),
        ],
        &[Method::write(edit_labels)],
    ),
];

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Type {
    #[default]
    Iam,
    Gce,
}

impl Type {
    const fn name(self) -> &'static str {
        match self {
            Self::Iam => "iam",
            Self::Gce => "gce",
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    /// A random name of the identity, so that a role that is created again gets a new one.
    pub(super) id: String,
    pub(super) kind: Type,
    accounts: Vec<String>,
    pub(super) projects: Vec<String>,
    pub(super) add_group_aliases: bool,
    pub(super) max_jwt_exp_s: u64,
    pub(super) allow_gce_inference: bool,
    pub(super) zones: Vec<String>,
    regions: Vec<String>,
    pub(super) instance_groups: Vec<String>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) settings: TokenSettings,
    pub(super) alias_metadata: CustomMetadata,
    written: Written,
}

impl Stored for Role {
    const VERSION: u8 = 1;
}

pub(super) fn region_of(zone: &str) -> &str {
    zone.rsplit_once('-').map_or(zone, |(region, _)| region)
}

impl Role {
    fn admits_any_account(&self) -> bool {
        self.accounts.is_empty() || self.accounts == ["*"]
    }

    pub(super) fn admits_account(&self, account: &Account) -> bool {
        self.admits_any_account()
            || self.accounts.contains(&account.email)
            || self.accounts.contains(&account.unique_id)
    }

    pub(super) fn admits_zone(&self, zone: &str) -> bool {
        let (bound, place) = if self.zones.is_empty() {
            (&self.regions, region_of(zone))
        } else {
            (&self.zones, zone)
        };
        // An entry can be a self-link.
        bound.is_empty() || bound.iter().any(|one| one.rsplit('/').next() == Some(place))
    }

    fn new(ctx: &Context<'_>, kind: Option<&str>) -> Result<Self, Refusal> {
        let kind = match kind.unwrap_or_default() {
            "iam" => Type::Iam,
            "gce" => Type::Gce,
            "" => return Err(invalid("role type cannot be empty; set type to iam or gce")),
            _ => return Err(invalid("role type is invalid; set type to iam or gce")),
        };

        Ok(Self {
            id: random_id(ctx),
            kind,
            max_jwt_exp_s: DEFAULT_JWT_EXP_S,
            allow_gce_inference: true,
            ..Self::default()
        })
    }

    fn check(&self) -> Result<(), Refusal> {
        let wrong = |field: &str, text: &str| Err(Refusal::field(field, text));
        let accounts = "bound_service_accounts";
        if self.kind == Type::Iam && self.accounts.is_empty() {
            return wrong(accounts, "IAM role type must have at least one service account");
        }
        if self.accounts.len() > 1 && self.accounts.iter().any(|one| one == "*") {
            return wrong(accounts, "cannot have the wildcard * with other service accounts");
        }
        if self.accounts.len().max(self.labels.len()) > BOUND_MAX {
            return wrong("add", &format!("would give the role more than {BOUND_MAX} entries"));
        }
        if self.max_jwt_exp_s > JWT_EXP_S_MAX {
            return wrong("max_jwt_exp", "cannot be more than 60 minutes");
        }
        let groups = "bound_instance_groups";
        if self.instance_groups.len() > GROUPS_MAX {
            return wrong(groups, &format!("has more than {GROUPS_MAX} entries"));
        }
        if !self.instance_groups.is_empty() && self.zones.is_empty() && self.regions.is_empty() {
            return wrong(
                groups,
                "region or zone information must be specified if an instance group is given",
            );
        }
        Ok(())
    }
}

pub(super) const ROLES: Collection<Role> = Collection::new("role");

fn store(ctx: &mut Context<'_>, call: &Call, mut role: Role) -> Result<Reply, Refusal> {
    for (field, names) in [
        ("bound_service_accounts", &mut role.accounts),
        ("bound_projects", &mut role.projects),
        ("bound_zones", &mut role.zones),
        ("bound_regions", &mut role.regions),
        ("bound_instance_groups", &mut role.instance_groups),
    ] {
        // Without the entry, the list could be empty, which admits everything.
        if names.iter().any(String::is_empty) {
            return Err(Refusal::field(
                field,
                "has an empty entry; remove it (unlike Vault, Holdfast does not store it)",
            ));
        }
        names.sort_unstable();
        names.dedup();
    }
    role.check()?;
    ROLES.store(ctx, call.param("name"), &role)?;
    // Vault answers 200 without data.
    let mut reply = role_stored(ctx, &role.settings);
    reply.status = Some(200);
    if !role.zones.is_empty() && !role.regions.is_empty() {
        reply = reply.warn("bound_regions is ignored, because the role has bound_zones");
    }
    if role.admits_any_account() && role.projects.is_empty() {
        reply = reply.warn(
            "the role admits any project whose owner lets this auth method read it; set bound_projects or bound_service_accounts",
        );
    }
    Ok(reply)
}

fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let role = ROLES.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    let mut reply = Reply::json(json!({
        "role_id": role.id,
        "type": role.kind.name(),
        "add_group_aliases": role.add_group_aliases,
    }));
    for (field, names) in [
        ("bound_service_accounts", &role.accounts),
        ("bound_projects", &role.projects),
        ("bound_zones", &role.zones),
        ("bound_regions", &role.regions),
        ("bound_instance_groups", &role.instance_groups),
    ] {
        if !names.is_empty() {
            reply = reply.with(field, json!(names));
        }
    }
    if !role.labels.is_empty() {
        reply = reply.with("bound_labels", json!(role.labels));
    }
    if role.kind == Type::Iam {
        reply = reply.with("allow_gce_inference", role.allow_gce_inference);
        if role.max_jwt_exp_s > 0 {
            reply = reply.with("max_jwt_exp", role.max_jwt_exp_s);
        }
    }
    let data = reply.data.get_or_insert_default();
    role.settings.show(data);
    role.alias_metadata.show(data);
    role.written.show(data, &[]);
    Ok(reply)
}

fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (fields, name) = (&call.fields, short("name", call.param("name"))?);
    let mut role = match ROLES.load(ctx, name)? {
        Some(known) => (*known).clone(),
        None => Role::new(ctx, fields.text("type"))?,
    };
    if fields.text("type").is_some_and(|kind| kind != role.kind.name()) {
        return Err(invalid("role type cannot be changed for an existing role"));
    }
    check_deprecated(fields)?;
    let of_other_type: &[&str] = match role.kind {
        Type::Iam => &ONLY_GCE,
        Type::Gce => &ONLY_IAM,
    };
    if let Some(field) = of_other_type.iter().find(|field| fields.has(field)) {
        let kind = role.kind.name();
        return Err(invalid(&format!(
            "invalid args found for role of type {kind}: {field}; remove it (unlike Vault, Holdfast never ignores a binding)"
        )));
    }
    for (field, target) in [
        ("bound_service_accounts", &mut role.accounts),
        ("bound_projects", &mut role.projects),
        ("bound_zones", &mut role.zones),
        ("bound_regions", &mut role.regions),
        ("bound_instance_groups", &mut role.instance_groups),
    ] {
        if let Some(names) = texts(fields, field)? {
            *target = names;
        }
    }
    if fields.has("bound_labels") {
        role.labels = labels(fields, "bound_labels")?;
    }
    for (field, target) in [
        ("add_group_aliases", &mut role.add_group_aliases),
        ("allow_gce_inference", &mut role.allow_gce_inference),
    ] {
        *target = fields.boolean(field).unwrap_or(*target);
    }
    role.max_jwt_exp_s = fields.seconds("max_jwt_exp").unwrap_or(role.max_jwt_exp_s);
    update_settings(&mut role.settings, fields)?;
    role.written.update(ctx, fields, &role.settings)?;
    role.alias_metadata.update(fields)?;
    store(ctx, call, role)
}

/// Only one name of a field is read, so the binding under the other one would be lost.
fn check_deprecated(fields: &Fields) -> Result<(), Refusal> {
    for field in OWN {
        let is_given = |name: &str| fields.written(name).is_some();
        if let [older] = field.older
            && is_given(older)
            && is_given(field.name)
        {
            return Err(Refusal::field(
                field.name,
                &format!("cannot be given together with {older}"),
            ));
        }
    }
    Ok(())
}

fn labels(fields: &Fields, field: &str) -> Result<BTreeMap<String, String>, Refusal> {
    let plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let mut labels = BTreeMap::new();
    for label in texts(fields, field)?.unwrap_or_default() {
        let pair = label.split_once(':').filter(|(key, value)| {
            key.starts_with(|c: char| c.is_ascii_lowercase()) && plain(key) && plain(value)
        });
        let text = "invalid labels given; write each as key:value";
        let (key, value) = pair.ok_or_else(|| Refusal::field(field, text))?;
        labels.insert(key.to_owned(), value.to_owned());
    }
    Ok(labels)
}

/// The role that a call edits, and the entries that it removes.
fn to_edit(ctx: &mut Context<'_>, call: &Call, kind: Type) -> Result<(Role, Vec<String>), Refusal> {
    let removed = texts(&call.fields, "remove")?.unwrap_or_default();
    if removed.is_empty() && call.fields.texts("add").unwrap_or_default().is_empty() {
        return Err(invalid("must provide at least one value to add or remove"));
    }
    let role =
        ROLES.load(ctx, call.param("name"))?.ok_or_else(|| invalid("the role does not exist"))?;
    if role.kind != kind {
        let (own, needed) = (role.kind.name(), kind.name());
        let text =
            format!("role is type '{own}', cannot edit attribute (expected role type: '{needed}')");
        return Err(Refusal::Invalid(text));
    }
    Ok(((*role).clone(), removed))
}

fn edit_accounts(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (mut role, removed) = to_edit(ctx, call, Type::Iam)?;
    role.accounts.extend(texts(&call.fields, "add")?.unwrap_or_default());
    role.accounts.retain(|account| !removed.contains(account));
    store(ctx, call, role)
}

fn edit_labels(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let (mut role, removed) = to_edit(ctx, call, Type::Gce)?;
    role.labels.extend(labels(&call.fields, "add")?);
    role.labels.retain(|key, _| !removed.contains(key));
    store(ctx, call, role)
}
