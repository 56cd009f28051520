//! Converts token roles.

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::view::View;
use serde_json::{Value as Json, json};

/// By Vault's numbers.
const TYPES: [&str; 5] =
    ["default-service", "service", "batch", "default-service", "default-batch"];
const LISTS: [&str; 5] = [
    "allowed_policies",
    "allowed_policies_glob",
    "disallowed_policies",
    "disallowed_policies_glob",
    "token_policies",
];

pub(super) fn convert(view: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for name in view.names("roles/") {
        let path = format!("roles/{name}");
        out.attempt(&path, |out| {
            let body = role(view.record(&path)?.unwrap_or_default())?;
            out.write("token roles", &path, body)
        })?;
    }
    Ok(())
}

fn role(mut role: Record) -> Result<Json, Error> {
    let unknown = || Error::Record("its token type is unknown".to_owned());
    let token_type = TYPES.get(role.get::<usize>("token_type")?);
    let mut body = json!({
        "token_type": token_type.ok_or_else(unknown)?,
        "path_suffix": role.text("path_suffix")?,
        "token_num_uses": role.get::<u64>("token_num_uses")?,
        "token_ttl": role.seconds("token_ttl")?,
        "token_max_ttl": role.seconds("token_max_ttl")?,
    });
    for name in LISTS {
        body[name] = json!(role.get::<Vec<String>>(name)?);
    }
    for name in ["orphan", "renewable", "token_no_default_policy"] {
        body[name] = json!(role.get::<bool>(name)?);
    }
    role.copy(&mut body, &["allowed_entity_aliases"])?;
    // Both servers show a deprecated field only if the role was written with it.
    for older in ["period", "explicit_max_ttl"] {
        let newer = format!("token_{older}");
        match (role.seconds(older)?, role.seconds(&newer)?) {
            (old, new) if old > 0 && (new == 0 || new == old) => body[older] = json!(old),
            (_, new) => body[newer] = json!(new),
        }
    }
    let old: Vec<String> = role.get("bound_cidrs")?;
    let new: Vec<String> = role.get("token_bound_cidrs")?;
    if !old.is_empty() && (new.is_empty() || new == old) {
        body["bound_cidrs"] = json!(old);
    } else {
        body["token_bound_cidrs"] = json!(new);
    }
    role.ignore(&["name", "alias_metadata"]);
    role.finish()?;
    Ok(body)
}
