//! The import of records, which keeps the IDs that name aliases and identify principals.

use super::config::CONFIG;
use super::role;
use crate::import::{self, Description, check_case};
use holdfast_contract::{Context, Object, Refusal, described};
use serde::Deserialize;
use serde_json::Value as Json;

/// The key is `config`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigDescription {
    client: Option<Object>,
    identity: Object,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleDescription {
    fields: Object,
    #[serde(default)]
    needs: Vec<String>,
    /// Empty for a random one.
    role_id: String,
    /// One for each bound ARN without a wildcard, if the role resolves unique IDs.
    unique_ids: Vec<String>,
}

pub(super) fn put(ctx: &mut Context<'_>, key: &str, data: &Json) -> Result<(), Refusal> {
    if key == "config" {
        let given: ConfigDescription = described(data)?;
        import::remove(ctx, key)?;
        if let Some(client) = given.client {
            import::write(ctx, "config/client", client)?;
        }
        import::write(ctx, "config/identity", given.identity)?;
        let mut config = CONFIG.draft(ctx)?;
        config.omits_user_paths = true;
        return config.store(ctx);
    }
    let Some(name) = key.strip_prefix("role/") else {
        return import::put(ctx, key, data);
    };
    check_case(key)?;
    let RoleDescription { fields, needs, role_id, unique_ids } = described(data)?;
    import::replace(ctx, key, Description { fields, needs })?;
    role::set_ids(ctx, name, &role_id, &unique_ids)
}
