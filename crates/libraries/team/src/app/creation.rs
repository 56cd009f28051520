//! Creates an application's objects on a server. It compares them all before it writes one.

use super::{AppInput, AppObject, AppSpec, Outcome, conflicts};
use crate::api::{TeamApi, has_status, read, text, visible_mounts, write};
use crate::people::{alias_owner, set_member};
use serde_json::{Value as Json, json};

/// Creates an application, or adds to one. `address` is that of the cluster. Returns the outcome for each API path.
pub async fn create<A: TeamApi>(
    api: &A,
    input: AppInput,
    address: &str,
) -> Result<(AppSpec, Vec<(String, Outcome)>), A::Error> {
    let invalid = |(input, text): super::InvalidInput| A::refusal(input, &text);
    let policy =
        read(api, &format!("sys/policies/acl/{}", input.developers().map_err(invalid)?)).await?;
    let earlier =
        policy.and_then(|policy| AppSpec::of_policy(&input.name, text(&policy["policy"])));
    let spec = AppSpec::new(input, earlier.as_ref(), address).map_err(invalid)?;
    let earlier = earlier.map(|spec| spec.objects()).unwrap_or_default();
    let mounts = visible_mounts(api).await?;
    for (_, mount, ..) in spec.provider_groups() {
        if mounts["auth"][format!("{mount}/")].is_null() {
            let text = format!("there is no auth method at {mount}/; set up single sign-on first");
            return Err(A::refusal("", &text));
        }
    }
    let (mut outcomes, mut writes) = (Vec::new(), Vec::new());
    for object in spec.objects() {
        let found = existing(api, &object, &mounts).await?;
        let outcome = match &found {
            None => Outcome::Created,
            Some(found) if object.is_shared => check_shared::<A>(&spec, &object, found)?,
            Some(found) => {
                let earlier = earlier.iter().find(|earlier| earlier.path == object.path);
                Outcome::of_existing(&object, earlier, |generated| is_same(generated, found))
            }
        };
        outcomes.push((object.path.clone(), outcome));
        if matches!(outcome, Outcome::Created | Outcome::Updated) {
            writes.push((object, found));
        }
    }
    if let Some(text) = conflicts(&outcomes) {
        return Err(A::refusal("", &text));
    }
    for (mut object, found) in writes {
        if object.path.starts_with("sys/policies/") {
            let version = found.and_then(|found| found["version"].as_u64());
            object.fields.insert("cas".to_owned(), version.unwrap_or(0).into());
        }
        write(api, &object.path, object.fields.into()).await?;
    }
    for (role, mount, group, name) in spec.provider_groups() {
        let accessor = text(&mounts["auth"][format!("{mount}/")]["accessor"]);
        let id = external_group(api, accessor, group, &name).await?;
        let path = format!("identity/group/name/{}", spec.group(role));
        let is_added = set_member(api, &path, ("group", &id), true).await?;
        let outcome = if is_added { Outcome::Created } else { Outcome::Unchanged };
        outcomes.push((format!("{path}: member {mount}:{group}"), outcome));
    }
    Ok((spec, outcomes))
}

async fn existing<A: TeamApi>(
    api: &A,
    object: &AppObject,
    mounts: &Json,
) -> Result<Option<Json>, A::Error> {
    for (table, prefix) in [("secret", "sys/mounts/"), ("auth", "sys/auth/")] {
        if let Some(path) = object.path.strip_prefix(prefix) {
            return Ok(mounts[table].get(format!("{path}/")).cloned());
        }
    }
    read(api, &object.path).await
}

fn is_same(generated: &AppObject, found: &Json) -> bool {
    generated.fields.iter().all(|(name, wanted)| match (wanted, &found[name]) {
        (Json::String(wanted), Json::String(found)) => wanted.trim() == found.trim(),
        (wanted, found) => wanted == found,
    })
}

/// Checks that a mount or its configuration can serve the application.
fn check_shared<A: TeamApi>(
    spec: &AppSpec,
    object: &AppObject,
    found: &Json,
) -> Result<Outcome, A::Error> {
    let path = &object.path;
    let problem = match object.fields.get("type").map(text) {
        Some("kv") if found["type"] != "kv" || found["options"]["version"] != "2" => {
            "is not a KV engine of version 2; choose another mount".to_owned()
        }
        Some(kind) if found["type"] != kind && (kind, text(&found["type"])) != ("jwt", "oidc") => {
            format!("is not of the type {kind}; write files with --out, and change the path there")
        }
        None if path.starts_with("auth/")
            && !spec.ci_issuer.is_empty()
            && [&found["oidc_discovery_url"], &found["bound_issuer"]]
                .iter()
                .all(|it| **it != *spec.ci_issuer) =>
        {
            "has another issuer".to_owned()
        }
        _ => return Ok(Outcome::Unchanged),
    };
    Err(A::refusal("", &format!("nothing was changed, because {path} {problem}")))
}

/// The ID of the external group with this alias. Several applications can share it.
async fn external_group<A: TeamApi>(
    api: &A,
    accessor: &str,
    alias: &str,
    name: &str,
) -> Result<String, A::Error> {
    if let Some(group) = alias_owner(api, "group", accessor, alias).await? {
        return Ok(text(&group["id"]).to_owned());
    }
    // This creates the group too, so no existing one can get the provider's members.
    let body = json!({ "name": alias, "mount_accessor": accessor });
    let id = text(&write(api, "identity/group-alias", body).await?["canonical_id"]).to_owned();
    match write(api, &format!("identity/group/id/{id}"), json!({ "name": name })).await {
        // The name is taken, and the generated one serves as well.
        Err(error) if !has_status::<A>(&error, 400) => Err(error),
        _ => Ok(id),
    }
}
