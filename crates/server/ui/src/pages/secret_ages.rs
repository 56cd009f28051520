//! Secrets with a maximum age, and those whose current version is deleted automatically.

use super::expiring::{Found, Item};
use crate::api::{Client, encoded};
use crate::secrets::{FolderListing, walk};
use crate::text::{When, members_of};
use serde_json::Value as Json;

/// Examines all secrets that the user may list with their metadata.
pub(super) async fn all(client: Client<'_>, mounts: &Json) -> Found {
    let (mut found, patterns) = (Found::default(), client.patterns().await);
    for (mount, _) in members_of(mounts)
        .filter(|(_, about)| about["type"] == "kv" && about["options"]["version"] == "2")
    {
        let (root, what) =
            (format!("{mount}detailed-metadata/"), format!("the ages of the secrets in {mount}"));
        let (mut listings, gaps) = walk(client, &format!("{mount}metadata/"), &patterns).await;
        found.gaps.extend(gaps);
        // A policy can allow the details without the names.
        if listings.first().is_none_or(|first| !first.folder.is_empty()) {
            let visit = |name: &str, about: &Json| {
                found.items.extend(items(&format!("{mount}{name}"), about))
            };
            match FolderListing::unknown().details(client, &root, &[], visit).await {
                Ok(()) => listings.clear(),
                Err(failure) => found.lacks(&what, "scan", &root, &failure),
            }
            found.keep_earliest();
        }
        for listing in listings {
            let visit = |name: &str, about: &Json| {
                found.items.extend(items(&format!("{mount}{}{name}", listing.folder), about))
            };
            if let Err(failure) = listing.details(client, &root, &[], visit).await {
                found.lacks(&what, "scan", &root, &failure);
            }
            found.keep_earliest();
        }
    }
    found
}

fn items(path: &str, about: &Json) -> Vec<Item> {
    let owner = about["custom_metadata"]["owner"].as_str();
    let detail = owner.map_or_else(|| "no owner".to_owned(), |owner| format!("owner {owner}"));
    let item = |kind, expires| {
        Item::new(kind, path, format!("/ui/secrets/{}", encoded(path)), &detail, expires)
    };
    let time = |time: &Json| time.as_str().and_then(When::parse);
    let current = &about["versions"][about["current_version"].to_string()];
    let deletion = time(&current["deletion_time"])
        .filter(|when| when.seconds_left() > 0 && current["destroyed"] != true);
    let is_unclear = about["custom_metadata"]["max_age"]
        .as_str()
        .is_some_and(|age| holdfast_types::parse_duration(age).is_err());
    let all = [
        time(&about["change_by"]).map(|when| item("secret to change", Some(when))),
        deletion.map(|when| item("version to be deleted", Some(when))),
        is_unclear.then(|| item("secret whose max_age is not a duration such as 90d", None)),
    ];
    all.into_iter().flatten().collect()
}
