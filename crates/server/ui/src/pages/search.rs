//! Finds secrets by their paths and by the names of their keys, in all key-value engines that the user sees.

use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::pages::access::texts;
use crate::reply::Reply;
use crate::secrets::walk;
use crate::text::members_of;
use askama::Template;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum number of search results that the web UI shows.
const SHOWN_MAX: usize = 200;
/// Maximum number of matching keys that the web UI shows for one secret.
const KEYS_SHOWN_MAX: usize = 10;

struct Found {
    path: String,
    url: String,
    keys: String,
}

#[derive(Default)]
struct Matches {
    /// The matching keys, by the path of their secret.
    secrets: BTreeMap<String, Vec<String>>,
    /// The number of secrets whose keys were not searched.
    without_keys: usize,
    gaps: Vec<String>,
}

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    query: &'a str,
    found: Vec<Found>,
    matches: &'a Matches,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.elevated_client()?;
    let (query, mut matches) = (browser.query.trimmed("q"), Matches::default());
    if !query.is_empty() {
        let (mounts, patterns) =
            (client.read("sys/internal/ui/mounts").await?, client.patterns().await);
        for (path, mount) in
            members_of(&mounts["secret"]).filter(|(_, mount)| mount["type"] == "kv")
        {
            matches.add(client, (path, mount), &patterns, &query.to_lowercase()).await;
        }
    }
    let mut best: Vec<_> = matches.secrets.iter().collect();
    // Short paths first: they match best.
    best.sort_by_key(|(path, _)| path.len());
    let found = best.into_iter().take(SHOWN_MAX).map(|(path, keys)| {
        let more = if keys.len() > KEYS_SHOWN_MAX { ", and more" } else { "" };
        let keys = format!("{}{more}", keys[..keys.len().min(KEYS_SHOWN_MAX)].join(", "));
        Found { url: format!("/ui/secrets/{}", encoded(path)), path: path.clone(), keys }
    });
    browser.page(
        "Search",
        Tab::Secrets,
        &Search { query, found: found.collect(), matches: &matches },
    )
}

impl Matches {
    async fn add(
        &mut self,
        client: Client<'_>,
        (mount, about): (&str, &Json),
        patterns: &Json,
        wanted: &str,
    ) {
        let is_versioned = about["options"]["version"] == "2";
        let root = if is_versioned { format!("{mount}metadata/") } else { mount.to_owned() };
        let (listings, gaps) = walk(client, &root, patterns).await;
        self.gaps.extend(gaps);
        for listing in listings {
            let path = |name: &str| format!("{mount}{}{name}", listing.folder);
            for path in listing.secrets().map(|name| path(name)) {
                self.without_keys += usize::from(!is_versioned);
                if path.to_lowercase().contains(wanted) {
                    self.secrets.entry(path).or_default();
                }
            }
            let visit = |name: &str, info: &Json| match &info["subkeys"] {
                Json::Null => self.without_keys += 1,
                keys => drop(self.secrets.insert(path(name), texts(keys))),
            };
            let query = [("include_subkeys", "true"), ("subkey_filter", wanted)];
            if is_versioned
                && let Err(failure) = listing.details(client, &root, &query, visit).await
            {
                self.gaps.push(format!(
                    "Could not search all keys in {}: {}",
                    path(""),
                    failure.text()
                ));
            }
        }
    }
}
