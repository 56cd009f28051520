//! Finds people by their names, and changes the members of groups.

use crate::api::{ApiCall, TeamApi, elements, find, has_status, read, text, write};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// The server leaves out the details of longer lists.
const ALIASES_PER_PAGE: &str = "500";
/// Maximum number of attempts to change the members of a group that others change at the same time.
const MEMBER_ATTEMPTS_MAX: usize = 100;

/// The entities that a name can mean.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Among {
    All,
    /// Disabled entities count only if no enabled one fits. An offboarded person keeps the name of the entity.
    EnabledFirst,
}

/// What people call an entity: its name, or its first login name if the name is a generated one.
#[must_use]
pub fn login_name(entity: &Json) -> &str {
    let name = text(&entity["name"]);
    let login = entity["aliases"][0]["name"].as_str();
    login.filter(|_| name.starts_with("entity_")).unwrap_or(name)
}

/// The ID of the entity with this name, login name or ID. An error if a name fits several entities.
pub async fn find_entity<A: TeamApi>(
    api: &A,
    given: &str,
    among: Among,
) -> Result<Option<String>, A::Error> {
    let id = |entity: Option<Json>| Some(entity?["id"].as_str()?.to_owned());
    let named = read(api, &format!("identity/entity/name/{given}")).await;
    if !matches!(named, Ok(Some(_)))
        && let Some(id) = id(read(api, &format!("identity/entity/id/{given}")).await?)
    {
        return Ok(Some(id));
    }
    // The entity of a user can have a random name, and another one can have the user's name.
    let mut found = logins(api, given).await?;
    found.extend(id(named?).map(|id| (id, "has this name".to_owned())));
    if among == Among::EnabledFirst && found.len() > 1 {
        let mut enabled = BTreeMap::new();
        for (id, why) in &found {
            let entity = read(api, &format!("identity/entity/id/{id}")).await?;
            if entity.is_some_and(|entity| entity["disabled"] != true) {
                enabled.insert(id.clone(), why.clone());
            }
        }
        found = if enabled.is_empty() { found } else { enabled };
    }
    if found.len() > 1 {
        let lines: Vec<_> = found.iter().map(|(id, why)| format!("\n  {id}  {why}")).collect();
        let text = "several entities have this name or login name; pass the ID of one:";
        return Err(A::refusal("", &format!("{text}{}", lines.concat())));
    }
    Ok(found.into_keys().next())
}

/// The IDs of the entities that log in with a name, each with the auth method.
async fn logins<A: TeamApi>(api: &A, name: &str) -> Result<BTreeMap<String, String>, A::Error> {
    let name = name.to_lowercase();
    let (mut found, mut last) = (BTreeMap::new(), String::new());
    loop {
        let call = ApiCall::new("LIST", "identity/entity-alias/id");
        let call = call.query("limit", ALIASES_PER_PAGE).query("after", &last);
        let Some(page) = find(api, call).await? else {
            return Ok(found);
        };
        for alias in page["key_info"].as_object().into_iter().flat_map(|all| all.values()) {
            if text(&alias["name"]).to_lowercase() == name {
                let why = format!("logs in with it at {}", text(&alias["mount_path"]));
                found.insert(text(&alias["canonical_id"]).to_owned(), why);
            }
        }
        match elements(&page["keys"]).last().map(text) {
            Some(key) if key > last.as_str() => key.clone_into(&mut last),
            _ => return Ok(found),
        }
    }
}

/// The entity or group, as `kind` says, that has an alias.
pub(crate) async fn alias_owner<A: TeamApi>(
    api: &A,
    kind: &str,
    accessor: &str,
    name: &str,
) -> Result<Option<Json>, A::Error> {
    let body = json!({ "alias_name": name, "alias_mount_accessor": accessor });
    let found = write(api, &format!("identity/lookup/{kind}"), body).await?;
    Ok(found["id"].is_string().then_some(found))
}

/// Adds a member to the group at an API path, or removes it. `kind` is `entity` or `group`. Returns whether that
/// changed the group. The API takes only the whole list, so a check-and-set keeps the changes of others.
pub async fn set_member<A: TeamApi>(
    api: &A,
    group_path: &str,
    (kind, id): (&str, &str),
    is_member: bool,
) -> Result<bool, A::Error> {
    let field = format!("member_{kind}_ids");
    for _ in 0..MEMBER_ATTEMPTS_MAX {
        let group = internal_group(api, group_path, kind == "entity").await?;
        let mut ids: Vec<&str> = elements(&group[&field]).iter().map(text).collect();
        if ids.contains(&id) == is_member {
            return Ok(false);
        }
        ids.retain(|other| *other != id);
        ids.extend(is_member.then_some(id));
        let body = json!({ &field: ids, "cas": group["modify_index"] });
        match write(api, group_path, body).await {
            Err(error)
                if has_status::<A>(&error, 400)
                    && A::describe(&error).1.contains("check-and-set") => {}
            written => return written.map(|_| true),
        }
    }
    Err(A::refusal("group", "others keep changing its members; try again"))
}

/// Reads a group. With `must_be_internal`, it refuses one whose members come from an auth method.
pub(crate) async fn internal_group<A: TeamApi>(
    api: &A,
    path: &str,
    must_be_internal: bool,
) -> Result<Json, A::Error> {
    let name = path.splitn(4, '/').last().unwrap_or_default();
    let problem = match read(api, path).await? {
        Some(group) if !must_be_internal || group["type"] != "external" => return Ok(group),
        Some(_) => "gets its members from an auth method; change them at the identity provider",
        None => "does not exist; `holdfast list identity/group/name` lists the groups",
    };
    Err(A::refusal("group", &format!("{name} {problem}")))
}
