//! The import of records, which keeps the ID of a role: it names the alias of logins.

use super::role;
use crate::import::{self, Description, check_case};
use crate::short;
use holdfast_contract::{Context, Object, Refusal, described};
use serde::Deserialize;
use serde_json::Value as Json;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleDescription {
    fields: Object,
    #[serde(default)]
    needs: Vec<String>,
    /// Empty for a random one.
    role_id: String,
}

pub(super) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    let Some(name) = key.strip_prefix("role/") else {
        return import::put(ctx, key, data);
    };
    check_case(key)?;
    let RoleDescription { fields, needs, role_id } = described(data)?;
    import::replace(ctx, key, Description { fields, needs })?;
    let mut role = Arc::unwrap_or_clone(role::ROLES.load(ctx, name)?.ok_or(Refusal::NotFound)?);
    if !short("role_id", &role_id)?.is_empty() {
        role.id = role_id;
    }
    role::ROLES.store(ctx, name, &role)
}
