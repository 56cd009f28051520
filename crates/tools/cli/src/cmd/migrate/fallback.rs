//! What keeps a record that did not move from widening access.
//!
//! A refused record that grants access is removed, and one that may restrict access gets a stand-in that denies all. Where
//! neither is possible, or Holdfast's version stays, the server suspends the clients that the record concerns.

use super::send::{Id, Line};
use holdfast_migrate::{alias_digest, stand_in_policy};
use serde_json::{Value as Json, json};

/// The digest of a stand-in. No item has it, so each run tries the item again.
pub(super) const STAND_IN: &str = "stand-in";
/// The policy of a group's stand-in.
const GROUP_POLICY: &str = "group-did-not-move";
pub(super) const EVERYBODY: &str = "*";

/// A line that the report does not count.
pub(super) fn stand_in(namespace: &str, [mount, import, key]: [&str; 3], data: &Json) -> Line {
    let [namespace, mount, import, key] = [namespace, mount, import, key].map(str::to_owned);
    let id = Id { namespace, mount, import, key };
    Line::new(id, String::new(), json!({ "digest": STAND_IN, "data": data }))
}

/// Identifies the logins that an alias applies to.
pub(super) fn login_key(alias: &Json) -> String {
    let field = |name: &str| alias["fields"][name].as_str().unwrap_or_default();
    format!("{}/{}", field("mount_accessor"), alias_digest(field("name")))
}

/// The entity or group that a record of `identity/` may restrict.
fn subject(id: &Id) -> Option<(&'static str, &str)> {
    let (first, second) = id.key.split_once('/').unwrap_or((&id.key, ""));
    match id.import.as_str() {
        "entity" | "entity-name" => Some(("entity", first)),
        "member" | "mfa-key" => Some(("entity", second)),
        "group" => Some(("group", first)),
        "member-group" => Some(("group", second)),
        _ => None,
    }
}

/// Whether nobody has more access if the record is missing.
pub(super) fn only_grants(line: &Line) -> bool {
    let id = &line.id;
    match (id.import.as_str(), id.key.split('/').next()) {
        ("token" | "secret-id" | "mfa-key" | "role", _)
        | ("" | "record", Some("role" | "roles" | "certs")) => true,
        ("record", _) => line.data()["fields"]["password_hash"].is_string(),
        (import, _) => import == "oidc-role" || import == "oidc-client",
    }
}

/// The lines to send in place of a refused one, and their effect.
pub(super) fn substitutes(line: &Line) -> Option<(Vec<Line>, String)> {
    let (id, data) = (&line.id, line.data());
    let policy = |name: &str| stand_in(&id.namespace, ["sys/", "policy", name], &stand_in_policy());
    let owner = |kind: &str, key: &str, fields: Json| {
        let data = json!({ "fields": fields, "created_ms": 0, "updated_ms": 0 });
        stand_in(&id.namespace, ["identity/", kind, key], &data)
    };
    Some(match (id.import.as_str(), subject(id)) {
        _ if only_grants(line) => {
            let removal = line.is_known.then(|| Line::removal(id.clone(), line.label.clone()));
            (Vec::from_iter(removal), "clients that use it are refused".to_owned())
        }
        ("policy", _) => {
            // Tokens and identities with an invalid name are refused themselves.
            let name = holdfast_access::PolicyName::parse(&id.key);
            (
                Vec::from_iter(name.map(|name| policy(name.as_str()))),
                "its tokens have no access until you write it".to_owned(),
            )
        }
        // The token store works also if it has not got the accessor of its aliases.
        ("entity-alias" | "group-alias", _) if data["mount"] != "auth/token/" => {
            let import = format!("blocked {}", id.import);
            let block =
                stand_in(&id.namespace, ["identity/", &import, &login_key(&data)], &json!({}));
            (vec![block], "logins with its name are refused until you create it".to_owned())
        }
        (_, Some(("entity", key))) => (
            vec![owner("entity", key, json!({ "disabled": true }))],
            format!("the entity {key} is disabled"),
        ),
        (_, Some((kind, key))) => {
            let fields = json!({ "type": data["fields"]["type"], "policies": [GROUP_POLICY] });
            (
                vec![policy(GROUP_POLICY), owner(kind, key, fields)],
                format!("members of the group {key} have no access until you set its policies"),
            )
        }
        _ => return None,
    })
}

/// What the server must suspend while Holdfast lacks a record, or with `is_stale` has another version of it.
pub(super) fn suspension(line: &Line, is_stale: bool) -> Option<String> {
    let id = &line.id;
    let within = |key: &str| Some(id.place() + key);
    match (id.mount.as_str(), id.import.as_str()) {
        _ if !is_stale && only_grants(line) => None,
        ("sys/", "policy") => within(&id.key),
        // Its records are not brought up to date.
        ("sys/", "mount") => id.described_mount().filter(|_| line.is_known),
        ("sys/" | "cubbyhole/", _) | (_, "group-name" | "object" | "secret" | "values") => None,
        ("identity/", import) => match subject(id) {
            Some((_, key)) => within(key),
            None if !is_stale && (import.starts_with("oidc") || import == "mfa-method") => None,
            None => Some(EVERYBODY.to_owned()),
        },
        (_, "token" | "batch exclusion") => Some(EVERYBODY.to_owned()),
        // Only the plugin knows whom it concerns.
        (_, "plugin value") => Some(id.place()),
        (_, "secret-id") => within(&format!("role/{}", id.key.split('/').next()?)),
        (_, import) => within(&id.key).filter(|_| is_stale || import == "record"),
    }
}

pub(super) fn suspension_effect(path: &str) -> String {
    match path {
        EVERYBODY => "all of Vault's tokens and logins are suspended".to_owned(),
        _ => format!("Vault's clients that depend on {path} are suspended"),
    }
}
