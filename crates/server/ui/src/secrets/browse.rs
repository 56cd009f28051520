//! The engines, and the folders of a key-value engine.

use super::walk::granted_folders;
use super::{Crumb, Place, edit};
use crate::api::{Ask, Client, Failure, encoded, grants, names};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::Rights;
use crate::reply::{Reply, redirect};
use crate::text::{When, members_of};
use askama::Template;
use serde_json::{Value as Json, json};

/// Names on one page. The API lists at most 1,024 with their metadata.
const PAGE: usize = 500;

struct Engine {
    path: String,
    url: String,
    is_store: bool,
    kind: String,
    description: String,
}

#[derive(Template)]
#[template(path = "engines.html")]
struct Engines {
    stores: Vec<Engine>,
    others: Vec<Engine>,
    can_create: bool,
    form_token: String,
}

/// Lists the engines. A form on the page creates the first key-value store.
pub(super) async fn engines(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    if browser.is_post {
        let body = json!({ "type": "kv", "options": { "version": "2" }, "description": "key/value secrets" });
        client.write("sys/mounts/secret", body).await?;
        return Ok(redirect("/ui/secrets/secret/?done=engine"));
    }
    let (stores, others) = listed(client).await?.into_iter().partition(|engine| engine.is_store);
    let granted = client.capabilities(&["sys/mounts/secret"]).await;
    let page = Engines {
        stores,
        others,
        can_create: granted.iter().any(|granted| grants(granted, &["create", "update"])),
        form_token: browser.form_token(),
    };
    browser.page("Secrets", Tab::Secrets, &page)
}

async fn listed(client: Client<'_>) -> Result<Vec<Engine>, Failure> {
    let mounts = client.read("sys/internal/ui/mounts").await?;
    let mounts = members_of(&mounts["secret"]);
    let engine = |(path, mount): (&String, &Json)| {
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let kind = text(&mount["type"]);
        Engine {
            path: path.trim_end_matches('/').to_owned(),
            url: format!("/ui/secrets/{}", encoded(path)),
            is_store: matches!(kind.as_str(), "kv" | "generic" | "cubbyhole"),
            description: text(&mount["description"]),
            kind: match text(&mount["options"]["version"]).as_str() {
                "" => kind,
                version => format!("{kind} v{version}"),
            },
        }
    };
    let mut engines: Vec<Engine> = mounts
        .map(engine)
        .filter(|engine| !matches!(&*engine.kind, "identity" | "system"))
        .collect();
    // The private store of the token is rarely what somebody looks for.
    engines.sort_by_key(|engine| engine.kind == "cubbyhole");
    Ok(engines)
}

struct Entry {
    name: String,
    url: String,
    is_folder: bool,
    version: u64,
    changed: Option<When>,
}

#[derive(Template)]
#[template(path = "folder.html")]
struct Folder<'a> {
    crumbs: Vec<Crumb>,
    name: &'a str,
    full: String,
    url: String,
    entries: Vec<Entry>,
    /// Where the next page of names starts.
    after: Option<String>,
    is_first: bool,
    can_create: bool,
    can_copy: bool,
    can_move: bool,
    /// Whether the user may not list the names.
    is_hidden: bool,
    /// Whether the page offers the table of keys.
    can_compare: bool,
}

pub(super) async fn folder(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    if browser.is_post || browser.query.has("new") {
        return Box::pin(edit::answer(browser, client, place)).await;
    }
    let known = browser.query.trimmed("open").trim_start_matches('/');
    if !known.is_empty() {
        let known = place.at(format!("{}{known}", place.path));
        return Ok(redirect(&known.url()));
    }
    let after = browser.query.get("after");
    let (data, is_hidden) = match list(client, place, after).await {
        Err(failure) if failure.is_denied() => (Json::Null, true),
        listed => (listed?, false),
    };
    let mut keys = names(&data);
    let more = keys.len() == PAGE;
    if is_hidden {
        keys.extend(granted_folders(&client.patterns().await, &place.api("metadata")));
    }
    // The rights on the secret that is listed first, or on a new one, stand for those on all.
    let new = place.at(format!("{}x", place.path)).api("data");
    let first = keys.iter().find(|name| !name.ends_with('/'));
    let first = place.at(format!("{}{}", place.path, first.map_or("x", String::as_str)));
    let (data_path, metadata_path) = (first.api("data"), first.api("metadata"));
    let rights = Rights::ask(client, &[&new, &data_path, &metadata_path]).await;
    let can_copy =
        place.is_shared() && rights.may(&data_path, "read") && rights.may(&metadata_path, "read");
    let entry = |name: &String| {
        let info = &data["key_info"][name];
        Entry {
            name: name.trim_end_matches('/').to_owned(),
            url: place.at(format!("{}{name}", place.path)).url(),
            is_folder: name.ends_with('/'),
            version: info["current_version"].as_u64().unwrap_or_default(),
            changed: info["updated_time"].as_str().and_then(When::parse),
        }
    };
    let mut entries: Vec<Entry> = keys.iter().map(entry).collect();
    entries.sort_by_key(|entry| !entry.is_folder);
    let page = Folder {
        crumbs: place.crumbs(),
        name: place.name(),
        full: place.full(),
        url: place.url(),
        can_compare: place.versioned && entries.iter().filter(|entry| !entry.is_folder).count() > 1,
        entries,
        after: keys.last().filter(|_| more).map(|last| encoded(last)),
        is_first: after.is_empty(),
        can_create: rights.may_write(&new),
        can_copy,
        can_move: can_copy && rights.may(&metadata_path, "delete"),
        is_hidden,
    };
    browser.page(place.name(), Tab::Secrets, &page)
}

/// The names in a folder, with their metadata if the caller may see them.
async fn list(client: Client<'_>, place: &Place, after: &str) -> Result<Json, Failure> {
    if place.versioned {
        match client.listing(paged(&place.api("detailed-metadata"), after)).await {
            Err(failure) if failure.is_denied() => {}
            listed => return listed,
        }
    }
    client.listing(paged(&place.api("metadata"), after)).await
}

fn paged<'a>(path: &'a str, after: &str) -> Ask<'a> {
    let ask = Ask::new("LIST", path).query("limit", PAGE);
    if after.is_empty() { ask } else { ask.query("after", after) }
}
