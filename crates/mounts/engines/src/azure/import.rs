//! Imports of the settings and of roles. They send no request to Microsoft.

use super::AZURE;
use super::config::CONFIG;
use super::role::Role;
use crate::support::named_records::Named;
use crate::support::{cloud, import, input};
use holdfast_contract::{Context, Import, Object, Refusal, check_length, described};
use serde::Deserialize;
use serde_json::Value as Json;

pub(super) static IMPORTS: &[Import] = &[
    import::settings!("config", AZURE, "config", CONFIG, cloud::check_no_leases),
    Import {
        name: "role",
        state: |ctx, name| import::state(Role::ALL.load(ctx, name)?),
        put,
        remove: |ctx, name| Role::ALL.delete(ctx, name),
    },
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Description {
    /// The fields of `roles/{name}`, with the IDs of all roles and groups.
    settings: Object,
    /// That of the existing application; empty if there is none.
    client_id: String,
}

fn put(ctx: &mut Context<'_>, name: &str, data: &Json) -> Result<(), Refusal> {
    let given: Description = described(data)?;
    check_length("client_id", &given.client_id, input::TEXT_BYTES_MAX)?;
    let call = import::call(&AZURE, "roles/", name, given.settings)?;
    let mut role = Role::default();
    role.update(ctx, &call.fields)?;
    role.client_id = given.client_id;
    if role.roles.iter().any(|role| role.role_id.is_empty())
        || role.groups.iter().any(|group| group.object_id.is_empty())
        || (role.client_id.is_empty() && !role.object_id.is_empty())
    {
        let text = "need the IDs of the roles, the groups and the application";
        return Err(Refusal::field("azure_roles, azure_groups, client_id", text));
    }
    Role::ALL.store(ctx, name, &role)
}
