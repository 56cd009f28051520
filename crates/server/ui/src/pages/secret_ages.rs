//! Secrets with a maximum age.

use super::expiring::{EACH_MAX, Found, Item};
use crate::api::{Ask, Client, encoded};
use crate::text::{When, members_of};
use serde_json::Value as Json;

/// Maximum number of secrets per KV mount that the web UI checks against their maximum age.
const EXAMINED_MAX: usize = 1_000;

/// The secrets that must be changed first.
pub(super) async fn all(client: Client<'_>, mounts: &Json) -> Found {
    let mounts: Vec<&String> = members_of(mounts)
        .filter(|(_, about)| about["type"] == "kv" && about["options"]["version"] == "2")
        .map(|(mount, _)| mount)
        .collect();
    let mut found = Found::default();
    for mount in mounts {
        let path = format!("{mount}detailed-metadata/");
        let ask = Ask::new("SCAN", &path).query("limit", EXAMINED_MAX);
        let listed = match client.listing(ask).await {
            Ok(listed) => listed,
            Err(failure) => {
                let what = format!("the ages of the secrets in {mount}");
                found.lacks(&what, "scan", &path, &failure);
                continue;
            }
        };
        let secrets = listed["key_info"].as_object();
        found.more |= secrets.is_some_and(|secrets| secrets.len() == EXAMINED_MAX);
        let secrets = secrets.into_iter().flatten();
        found.items.extend(secrets.filter_map(|(name, about)| one(mount, name, about)));
    }
    found.items.sort_by_key(|item| item.expires);
    found.more |= found.items.len() > EACH_MAX;
    found.items.truncate(EACH_MAX);
    found
}

fn one(mount: &str, name: &str, about: &Json) -> Option<Item> {
    let owner = about["custom_metadata"]["owner"].as_str();
    Some(Item {
        kind: "secret to change",
        name: format!("{mount}{name}"),
        url: format!("/ui/secrets/{}", encoded(&format!("{mount}{name}"))),
        detail: owner.map_or_else(|| "no owner".to_owned(), |owner| format!("owner {owner}")),
        expires: Some(When::parse(about["change_by"].as_str()?)?),
        renewable: String::new(),
        error: String::new(),
    })
}
