//! Explains a 403 by the caller's own rights. It never shows whether anything exists at the path.

use crate::api::{TeamApi, elements, own_rights, text, write};
use serde_json::{Value as Json, json};

const ROLES: &str = "auth/token/create/";
/// Maximum number of token roles that a denial offers.
const ROLES_MAX: usize = 20;

/// What the caller lacks for a request, as a sentence. `None` if the policies are
/// not the cause.
pub async fn missing_capability<A: TeamApi>(api: &A, method: &str, path: &str) -> Option<String> {
    // A write needs one of the two, depending on whether its target exists.
    let needed: &[&str] = match method {
        "GET" => &["read"],
        "LIST" => &["list"],
        "SCAN" => &["scan"],
        "PATCH" => &["patch"],
        "DELETE" => &["delete"],
        _ => &["create", "update"],
    };
    let (mut missing, mut reason) = (Vec::new(), String::new());
    for capability in needed {
        let asked = json!({ "path": path, "operation": capability });
        let verdict = write(api, "sys/policies/test", asked).await.ok()?;
        if verdict["allowed"] == false {
            missing.push(format!("`{capability}`"));
            text(&verdict["missing"]).clone_into(&mut reason);
        }
    }
    // The test lacks the request's parameters and wrapping. Most routes never need `create`.
    if missing.is_empty()
        || reason.contains("must")
        || missing == ["`create`"] && !path.contains("/data/")
    {
        return None;
    }
    Some(format!("Your policies do not allow {} on {path}: {reason}.", missing.join(" or ")))
}

/// The token roles that the caller's policies name. If one is that of the environment at `path`, only that one.
pub async fn requestable_roles<A: TeamApi>(api: &A, path: &str) -> Vec<String> {
    let rights = own_rights(api).await;
    let rules = rights["exact_paths"].as_object().into_iter().flatten();
    let mut roles: Vec<&str> =
        rules.filter_map(|(path, _)| Some(path.split_once(ROLES)?.1)).collect();
    let last: Vec<&str> = path.trim_matches('/').rsplit('/').take(2).collect();
    if let [environment, application] = last[..]
        && let Some(own) =
            roles.iter().find(|role| **role == format!("{application}-{environment}"))
    {
        roles = vec![own];
    }
    roles.sort_unstable();
    roles.dedup();
    roles.truncate(ROLES_MAX);
    if roles.is_empty() {
        return Vec::new();
    }
    // A rule can deny, or be for another namespace.
    let paths: Vec<String> = roles.iter().map(|role| format!("{ROLES}{role}")).collect();
    let granted =
        write(api, "sys/capabilities-self", json!({ "paths": paths })).await.unwrap_or_default();
    let is_granted =
        |role: &&str| elements(&granted[format!("{ROLES}{role}")]).contains(&Json::from("update"));
    roles.into_iter().filter(is_granted).map(str::to_owned).collect()
}

/// The body of a request for a short-lived token of a role.
#[must_use]
pub fn elevation_request(reason: &str, ttl: &str) -> Json {
    json!({ "ttl": ttl, "explicit_max_ttl": ttl, "renewable": false, "meta": { "reason": reason } })
}
