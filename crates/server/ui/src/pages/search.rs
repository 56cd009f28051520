//! Finds secrets by name, in all key-value engines that the user sees.

use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::Reply;
use crate::text::members_of;
use askama::Template;
use futures::future::join_all;

/// Maximum number of search results that the web UI shows.
const SHOWN_MAX: usize = 200;
/// Maximum number of folders per mount that the web UI searches for users who may not SCAN it.
const FOLDERS_MAX: usize = 100;

struct Found {
    path: String,
    url: String,
}

#[derive(Template)]
#[template(path = "search.html")]
struct Search<'a> {
    query: &'a str,
    found: Vec<Found>,
    more: bool,
    /// Engines with folders that were not searched.
    partly: Vec<String>,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let query = browser.query.trimmed("q");
    let mut page = Search { query, found: Vec::new(), more: false, partly: Vec::new() };
    if !query.is_empty() {
        let mounts = client.read("sys/internal/ui/mounts").await?;
        let mounts = members_of(&mounts["secret"]).filter(|(_, mount)| mount["type"] == "kv");
        let searches =
            mounts.map(|(path, mount)| names(client, path, mount["options"]["version"] == "2"));
        let wanted = query.to_lowercase();
        for (mount, names, complete) in join_all(searches).await {
            let paths = names.into_iter().map(|name| format!("{mount}{name}"));
            page.found.extend(
                paths
                    .filter(|path| path.to_lowercase().contains(&wanted))
                    .map(|path| Found { url: format!("/ui/secrets/{}", encoded(&path)), path }),
            );
            if !complete {
                page.partly.push(mount.to_owned());
            }
        }
        // Short paths first: they match best.
        page.found.sort_by_key(|found| found.path.len());
        page.more = page.found.len() > SHOWN_MAX;
        page.found.truncate(SHOWN_MAX);
    }
    browser.page("Search", Tab::Secrets, &page)
}

/// All names in an engine, and whether these are all.
async fn names<'a>(
    client: Client<'_>,
    mount: &'a str,
    versioned: bool,
) -> (&'a str, Vec<String>, bool) {
    let root = if versioned { format!("{mount}metadata/") } else { mount.to_owned() };
    let scanned = client.listing(crate::api::Ask::new("SCAN", &root)).await;
    if let Ok(data) = scanned {
        return (mount, crate::api::names(&data), true);
    }
    let (mut folders, mut names, mut complete) = (vec![String::new()], Vec::new(), true);
    let mut at = 0;
    while let Some(folder) = folders.get(at).cloned() {
        at += 1;
        if at > FOLDERS_MAX {
            return (mount, names, false);
        }
        let Ok(listed) = client.list(&format!("{root}{folder}")).await else {
            complete = false;
            continue;
        };
        for name in listed {
            let list = if name.ends_with('/') { &mut folders } else { &mut names };
            list.push(format!("{folder}{name}"));
        }
    }
    (mount, names, complete)
}
