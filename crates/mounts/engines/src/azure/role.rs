//! `roles/{name}`: an existing application, or the roles and groups of new ones.

use super::config;
use crate::support::cloud::{Task, ask};
use crate::support::fields::{ROLE, duration, flag, list, public, refused, text};
use crate::support::input;
use crate::support::named_records::Named;
use holdfast_connectors::azure::{Api, Tenant};
use holdfast_connectors::http::Error;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Call, Context, Field, FieldKind, Fields, FormatGate, Refusal, Reply, Stored, Work,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Maximum number of entries in each of `azure_roles` and `azure_groups` of an Azure role.
const ENTRIES_MAX: usize = 500;
/// Maximum size of a scope or role ID in `azure_roles` in bytes.
const SCOPE_MAX: usize = 1024;

const AUDIENCES: [&str; 4] = [
    "AzureADMyOrg",
    "AzureADMultipleOrgs",
    "AzureADandPersonalMicrosoftAccount",
    "PersonalMicrosoftAccount",
];

pub(super) static FIELDS: [Field; 11] = [
    ROLE,
    text("application_object_id", "Object ID of an existing application that gets the secrets."),
    public(
        "azure_roles",
        FieldKind::Any,
        "Roles of new applications: a list of objects with `scope` and `role_name` or `role_id`, also as a string.",
    ),
    public(
        "azure_groups",
        FieldKind::Any,
        "Groups of new applications: a list of objects with `group_name` or `object_id`, also as a string.",
    ),
    duration("ttl", "Lease TTL; the mount's by default."),
    duration("max_ttl", "Maximum lease TTL, including renewals."),
    flag(
        "permanently_delete",
        "Whether new applications are also removed from the recycle bin when their lease ends.",
    ),
    duration(
        "explicit_max_ttl",
        "Upper limit of `max_ttl`, and so of the validity of secrets in Azure.",
    ),
    text("sign_in_audience", "Who can sign in to new applications; `AzureADMyOrg` by default."),
    refused(
        "persist_app",
        FieldKind::Boolean,
        "Create the application in Azure and set `application_object_id`.",
    ),
    list("tags", "Tags of new applications."),
];

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Role {
    /// An existing application; empty if new ones are created.
    pub(super) object_id: String,
    /// Its client id.
    pub(super) client_id: String,
    pub(super) roles: Vec<AzureRole>,
    pub(super) groups: Vec<Group>,
    pub(super) ttl_s: u64,
    pub(super) max_ttl_s: u64,
    pub(super) for_good: bool,
    pub(super) explicit_max_ttl_s: u64,
    /// As written.
    pub(super) sign_in_audience: String,
    pub(super) tags: Vec<String>,
}

impl Stored for Role {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended {
            format: FormatGate::AZURE_ROLE_OPTIONS,
            members: &["explicit_max_ttl_s", "sign_in_audience"],
        },
        Appended { format: FormatGate::AZURE_APPLICATION_OPTIONS, members: &["tags"] },
    ];
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AzureRole {
    #[serde(default)]
    role_name: String,
    #[serde(default)]
    pub(super) role_id: String,
    pub(super) scope: String,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    #[serde(default)]
    group_name: String,
    #[serde(default)]
    pub(super) object_id: String,
}

impl Named for Role {
    const ALL: Collection<Self> = Collection::new("role");

    fn show(&self, _: &Context<'_>, _: &str) -> Result<Reply, Refusal> {
        Ok(Reply::json(json!({
            "application_object_id": self.object_id,
            "azure_roles": self.roles,
            "azure_groups": self.groups,
            "ttl": self.ttl_s,
            "max_ttl": self.max_ttl_s,
            "permanently_delete": self.for_good,
            "explicit_max_ttl": self.explicit_max_ttl_s,
            "sign_in_audience": self.sign_in_audience,
            "persist_app": false,
            "tags": self.tags,
        })))
    }

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        let mut role = Self::ALL.draft(ctx, call.param("name"))?;
        role.update(ctx, &call.fields)?;
        let tenant = config::tenant(ctx)?;
        let found = ask(ctx, &tenant, Find::of(&role))?;
        let found = (*found).clone().map_err(Refusal::Invalid)?;
        role.client_id = found.client_id;
        role.roles = found.roles;
        role.groups = found.groups;
        Self::ALL.store(ctx, call.param("name"), &role)?;
        Ok(Reply::none())
    }
}

impl Role {
    /// Applies and checks the fields, without looking up the IDs.
    pub(super) fn update(&mut self, ctx: &Context<'_>, fields: &Fields) -> Result<(), Refusal> {
        input::text(fields, "application_object_id", &mut self.object_id)?;
        entries(fields, "azure_roles", &mut self.roles)?;
        entries(fields, "azure_groups", &mut self.groups)?;
        input::ttls(fields, input::TTLS, &mut self.ttl_s, &mut self.max_ttl_s)?;
        input::seconds(fields, "explicit_max_ttl", &mut self.explicit_max_ttl_s);
        if self.explicit_max_ttl_s > 0 && self.ttl_s.max(self.max_ttl_s) > self.explicit_max_ttl_s {
            return Err(Refusal::field(
                "explicit_max_ttl",
                "must not be shorter than ttl and max_ttl",
            ));
        }
        input::text(fields, "sign_in_audience", &mut self.sign_in_audience)?;
        // Nodes before format 4 create applications only with the first audience.
        let known = if ctx.txn.supports(FormatGate::AZURE_APPLICATION_OPTIONS)? {
            &AUDIENCES[..]
        } else {
            &AUDIENCES[..1]
        };
        if !self.sign_in_audience.is_empty() && !known.contains(&self.sign_in_audience.as_str()) {
            let what = format!("must be one of {}", known.join(", "));
            return Err(Refusal::field("sign_in_audience", &what));
        }
        input::list(fields, "tags", &mut self.tags)?;
        input::flag(fields, "permanently_delete", &mut self.for_good);
        if self.object_id.is_empty() && self.roles.is_empty() && self.groups.is_empty() {
            let text = "one of these is required";
            return Err(Refusal::field("application_object_id, azure_roles, azure_groups", text));
        }
        for azure in &self.roles {
            if !is_resource(&azure.scope)
                || !azure.role_id.is_empty() && !is_resource(&azure.role_id)
            {
                let text = "needs for each role a scope such as /subscriptions/ID, and a role_name or role_id";
                return Err(Refusal::field("azure_roles", text));
            }
        }
        Ok(())
    }
}

/// Replaces a list if the field is given. Vault's clients send it as a string.
fn entries<T: DeserializeOwned>(
    fields: &Fields,
    field: &str,
    target: &mut Vec<T>,
) -> Result<(), Refusal> {
    let list = match fields.json(field) {
        None => return Ok(()),
        Some(Json::String(text)) if text.trim().is_empty() => Some(Vec::new()),
        Some(Json::String(text)) => serde_json::from_str(text).ok(),
        Some(list) => serde_json::from_value(list.clone()).ok(),
    };
    let list = list.filter(|list: &Vec<T>| list.len() <= ENTRIES_MAX);
    let text = format!("must be a list of at most {ENTRIES_MAX} objects");
    *target = list.ok_or_else(|| Refusal::field(field, &text))?;
    Ok(())
}

/// Whether a text can be the path of a resource. It becomes a part of URLs.
fn is_resource(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/-_.()".contains(c);
    let is_path = text.starts_with('/') && text.len() <= SCOPE_MAX && text.chars().all(plain);
    is_path && !text.ends_with('/') && !text.contains("//") && !text.contains("..")
}

/// Finds the ids of everything that a role names.
#[derive(Clone, PartialEq)]
struct Find {
    object_id: String,
    roles: Vec<AzureRole>,
    groups: Vec<Group>,
}

#[derive(Clone)]
struct Found {
    client_id: String,
    roles: Vec<AzureRole>,
    groups: Vec<Group>,
}

impl Find {
    fn of(role: &Role) -> Self {
        Self {
            object_id: role.object_id.clone(),
            roles: role.roles.clone(),
            groups: role.groups.clone(),
        }
    }
}

impl Task<Tenant> for Find {
    /// The error is for the client.
    type Answer = Result<Found, String>;
    const WORK: Work = Work::Network;

    async fn run(&self, tenant: &Tenant) -> Result<Self::Answer, Error> {
        let graph = tenant.client(Api::Graph).await?;
        let client_id = if self.object_id.is_empty() {
            String::new()
        } else {
            graph.application(&self.object_id).await?.app_id
        };
        let mut groups = Vec::new();
        for group in &self.groups {
            let mut found = graph.groups(&group.object_id, &group.group_name).await?;
            let Some((object_id, group_name)) = found.pop().filter(|_| found.is_empty()) else {
                return Ok(Err("a group of azure_groups was not found exactly once".to_owned()));
            };
            groups.push(Group { group_name, object_id });
        }
        let mut roles = Vec::new();
        if !self.roles.is_empty() {
            let management = tenant.client(Api::Management).await?;
            for role in &self.roles {
                let mut found =
                    management.roles(&role.scope, &role.role_id, &role.role_name).await?;
                let Some((role_id, role_name)) = found.pop().filter(|_| found.is_empty()) else {
                    return Ok(Err("a role of azure_roles was not found exactly once".to_owned()));
                };
                roles.push(AzureRole { role_name, role_id, scope: role.scope.clone() });
            }
        }
        Ok(Ok(Found { client_id, roles, groups }))
    }
}
