//! Secrets with a maximum age.

use super::expiring::{EACH_MAX, Item};
use crate::api::{Ask, Client};
use crate::text::When;
use serde_json::Value as Json;

/// Maximum number of secrets per KV mount that the web UI checks against their maximum age.
const EXAMINED_MAX: usize = 1_000;

/// The secrets that must be changed first, and whether there are more.
pub(super) async fn all(client: Client<'_>) -> (Vec<Item>, bool) {
    let mounts = client
        .read("sys/internal/ui/mounts")
        .await
        .unwrap_or_default();
    let mounts = mounts["secret"].as_object().into_iter().flatten();
    let mounts = mounts
        .filter(|(_, about)| about["type"] == "kv" && about["options"]["version"] == "2")
        .map(|(mount, _)| mount);
    let (mut found, mut more) = (Vec::new(), false);
    for mount in mounts {
        let path = format!("{mount}detailed-metadata/");
        let ask = Ask::new("SCAN", &path).query("limit", EXAMINED_MAX);
        let listed = client.listing(ask).await.unwrap_or_default();
        let secrets = listed["key_info"].as_object();
        more |= secrets.is_some_and(|secrets| secrets.len() == EXAMINED_MAX);
        let secrets = secrets.into_iter().flatten();
        found.extend(secrets.filter_map(|(name, about)| one(mount, name, about)));
    }
    found.sort_by_key(|item| item.expires);
    more |= found.len() > EACH_MAX;
    found.truncate(EACH_MAX);
    (found, more)
}

fn one(mount: &str, name: &str, about: &Json) -> Option<Item> {
    let owner = about["custom_metadata"]["owner"].as_str();
    Some(Item {
        kind: "secret to change",
        name: format!("{mount}{name}"),
        detail: owner.map_or_else(|| "no owner".to_owned(), |owner| format!("owner {owner}")),
        expires: Some(When::parse(about["change_by"].as_str()?)?),
        lease: String::new(),
        renewable: false,
        error: String::new(),
    })
}
