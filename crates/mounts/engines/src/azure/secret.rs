//! `creds/{name}`: secrets of applications, removed when their lease ends.

use super::config;
use super::role::Role;
use super::upstream::{
    Add, Assignment, Authenticate, CreateApplication, CreatePrincipal, DeletePrincipal, Grant,
    Imported, Remove, RemoveImported,
};
use crate::pki;
use crate::support::cloud::{self, ask};
use crate::support::named_records::Named;
use crate::support::object;
use crate::support::template::{self, Facts};
use holdfast_connectors::azure::Tenant;
use holdfast_contract::{Call, Context, Lease, LeaseHandlers, NewLease, Object, Refusal, Reply};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// How long a secret outlives the latest end of its lease, in seconds, in case clocks differ.
const CLOCK_S: u64 = 10 * 60;
/// Maximum number of attempts, of 20 seconds each, to create the service principal of a new Azure
/// application while Microsoft Graph replicates it.
const ATTEMPTS_MAX: u32 = 4;
/// Names of secrets and applications.
const NAMES: &str = "{{ printf \"vault-%s-%s\" (.RoleName | truncate 40) (random 20) }}";

pub(super) static LEASES: LeaseHandlers = LeaseHandlers {
    create: Some(create),
    // The secret is valid as long as the lease can be renewed.
    renew: |_, _, _| Ok(()),
    revoke,
};

/// The data of a lease.
#[derive(Serialize, Deserialize)]
struct Secret {
    /// The name of the secret, and of the application if it is a new one.
    name: String,
    /// Object id and client id of an existing application; empty for a new one.
    application: String,
    client_id: String,
    roles: Vec<Assignment>,
    groups: Vec<String>,
    for_good: bool,
    #[serde(default)]
    audience: String,
    #[serde(default)]
    tags: Vec<String>,
    /// Set if another server has created the secret. Its name is then unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    imported: Option<Imported>,
}

/// Chooses all names and ids. The pipeline commits them, then calls [`create`].
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    let role =
        Role::ALL.require(ctx, name, &format!("unknown role: role '{name}' does not exist"))?;
    let tenant = config::tenant(ctx)?;
    if tenant.client_secret.is_empty() {
        // Without a token, the pending lease could not be revoked.
        ask(ctx, &tenant, Authenticate)?;
    }
    let facts = Facts {
        display_name: "",
        role_name: name,
        now_ms: ctx.txn.date(ctx.stamp_ms()).unix_ms(),
        fill: &|bytes| ctx.txn.fill_random(bytes),
    };
    let name = template::render(NAMES, &facts)
        .map_err(|_| Refusal::Internal("the template for names is wrong"))?;
    let mut lease = NewLease::new(&Secret::new(ctx, name, &role));
    lease.ttl_s = role.ttl_s;
    lease.max_ttl_s = if role.max_ttl_s == 0 { role.explicit_max_ttl_s } else { role.max_ttl_s };
    Ok(Reply::leased(Object::new(), lease))
}

impl Secret {
    fn new(ctx: &Context<'_>, name: String, role: &Role) -> Self {
        let is_own = role.object_id.is_empty();
        let roles = role.roles.iter().filter(|_| is_own);
        let groups = role.groups.iter().filter(|_| is_own);
        Self {
            name,
            application: role.object_id.clone(),
            client_id: role.client_id.clone(),
            roles: roles
                .map(|role| Assignment {
                    id: pki::new_id(ctx),
                    scope: role.scope.clone(),
                    role: role.role_id.clone(),
                })
                .collect(),
            groups: groups.map(|group| group.object_id.clone()).collect(),
            for_good: role.for_good,
            audience: role.sign_in_audience.clone(),
            tags: role.tags.clone(),
            imported: None,
        }
    }
}

fn create(ctx: &mut Context<'_>, lease: &Lease) -> Result<Object, Refusal> {
    let secret: Secret = lease.data()?;
    let tenant = config::tenant(ctx)?;
    let (application, client_id) = if secret.application.is_empty() {
        let create = CreateApplication {
            name: secret.name.clone(),
            audience: secret.audience,
            tags: secret.tags,
        };
        let application = ask(ctx, &tenant, create)?;
        let grant = Grant {
            principal: create_principal(ctx, &tenant, &application.app_id)?,
            roles: secret.roles,
            groups: secret.groups,
        };
        ask(ctx, &tenant, grant)?;
        (application.id.clone(), application.app_id.clone())
    } else {
        (secret.application, secret.client_id)
    };
    let add = Add {
        application,
        name: secret.name,
        ends_s: ctx.txn.checked_date(lease.last_ms)?.unix_s().saturating_add(CLOCK_S),
    };
    let added = ask(ctx, &tenant, add)?;
    Ok(object::of([("client_id", json!(client_id)), ("client_secret", json!(*added.text))]))
}

/// Replication can take longer than one lookup may.
fn create_principal(
    ctx: &mut Context<'_>,
    tenant: &Arc<Tenant>,
    client_id: &str,
) -> Result<String, Refusal> {
    let mut reason = String::new();
    for attempt in 0..ATTEMPTS_MAX {
        let client_id = client_id.to_owned();
        match &*ask(ctx, tenant, CreatePrincipal { client_id, attempt })? {
            Ok(id) => return Ok(id.clone()),
            Err(why) => reason = why.to_string(),
        }
    }
    Err(Refusal::Upstream(reason))
}

fn revoke(ctx: &mut Context<'_>, lease: &Lease) -> Result<(), Refusal> {
    let secret: Secret = lease.data()?;
    let tenant = config::tenant(ctx)?;
    if let Some(imported) = secret.imported {
        let remove = RemoveImported {
            imported,
            application: secret.application,
            for_good: secret.for_good,
            roles: secret.roles,
        };
        return ask(ctx, &tenant, remove).map(drop);
    }
    let found = if secret.application.is_empty() {
        let delete =
            DeletePrincipal { name: secret.name, for_good: secret.for_good, roles: secret.roles };
        ask(ctx, &tenant, delete)?
    } else {
        let remove = Remove { application: secret.application, name: secret.name };
        ask(ctx, &tenant, remove)?
    };
    cloud::check_removed(ctx, lease, *found)
}
