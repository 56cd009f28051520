//! Key-value secrets: browse, show, edit, compare versions, move and copy.
//!
//! Pages list the keys of a secret. Values are sent only in the response to a form that asks for them.

mod applications;
mod browse;
mod compare;
mod edit;
mod engine;
mod key_form;
mod merge;
mod metadata;
mod show;
mod table;
mod transfer;
mod values;
mod walk;

pub(crate) use applications::applications;
pub(crate) use engine::engine_page;
pub(crate) use walk::{FolderListing, walk};

use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::Page;
use crate::reply::Reply;
use serde_json::{Map, Value as Json};

/// A folder or a secret in a key-value engine.
struct Place {
    /// Path of the engine, with a trailing slash.
    mount: String,
    /// Whether the engine keeps versions.
    versioned: bool,
    /// Path in the engine. A folder's path ends with a slash, or is empty.
    path: String,
}

/// A link to a folder above.
struct Crumb {
    label: String,
    url: String,
}

impl Place {
    fn is_folder(&self) -> bool {
        self.path.is_empty() || self.path.ends_with('/')
    }

    /// The full path, as in commands.
    fn full(&self) -> String {
        format!("{}{}", self.mount, self.path)
    }

    fn url(&self) -> String {
        format!("/ui/secrets/{}", encoded(&self.full()))
    }

    /// The path in the API. `part` is `data`, `metadata` and so on, for engines that have them.
    fn api(&self, part: &str) -> String {
        if self.versioned { format!("{}{part}/{}", self.mount, self.path) } else { self.full() }
    }

    fn at(&self, path: String) -> Self {
        Self { mount: self.mount.clone(), versioned: self.versioned, path }
    }

    /// The last part of the path.
    fn name(&self) -> &str {
        let path = if self.path.is_empty() { &self.mount } else { &self.path };
        let path = path.trim_end_matches('/');
        path.rsplit('/').next().unwrap_or(path)
    }

    /// Whether secrets can be moved and copied from here. A cubbyhole belongs to its token.
    fn is_shared(&self) -> bool {
        self.mount != "cubbyhole/"
    }

    /// A page below that of this place.
    fn page(&self, title: &str) -> Page {
        let mut page = Page::in_tab(title, Tab::Secrets);
        for crumb in self.crumbs() {
            page = page.under(&crumb.label, &crumb.url);
        }
        page.under(self.name(), &self.url())
    }

    /// The folders above.
    fn crumbs(&self) -> Vec<Crumb> {
        let mut crumbs =
            vec![Crumb { label: "Secrets".to_owned(), url: "/ui/secrets/".to_owned() }];
        if self.path.is_empty() {
            return crumbs;
        }
        let mut at = self.at(String::new());
        let above = self.path.trim_end_matches('/').rsplit_once('/');
        let folders = above.map(|(above, _)| above.split('/')).into_iter().flatten();
        crumbs.push(Crumb { label: self.mount.trim_end_matches('/').to_owned(), url: at.url() });
        for folder in folders {
            at.path = format!("{}{folder}/", at.path);
            crumbs.push(Crumb { label: folder.to_owned(), url: at.url() });
        }
        crumbs
    }
}

pub(crate) async fn answer(browser: &Browser<'_>, path: &str) -> Result<Reply, Failure> {
    let client = browser.elevated_client()?;
    if path.is_empty() {
        return browse::engines(browser, client).await;
    }
    let mount = format!("sys/internal/ui/mounts/{}", path.trim_end_matches('/'));
    let mount = client.read(&mount).await?;
    let at = mount["path"].as_str().unwrap_or_default().to_owned();
    let kind = mount["type"].as_str().unwrap_or_default();
    if !matches!(kind, "kv" | "generic" | "cubbyhole") {
        return engine::answer(browser, &at, kind);
    }
    let place = Place {
        versioned: mount["options"]["version"] == "2",
        path: path.strip_prefix(&at).unwrap_or_default().to_owned(),
        mount: at,
    };
    for verb in &transfer::VERBS {
        if browser.query.has(verb.id) {
            return Box::pin(transfer::answer(browser, client, &place, verb)).await;
        }
    }
    if place.is_folder() {
        let is_plain = !browser.is_post
            && ["new", "open", "list", "after"].iter().all(|it| !browser.query.has(it));
        if place.versioned && browser.query.has("keys")
            || is_plain && applications::is_application(client, &place).await
        {
            return Box::pin(table::answer(browser, client, &place)).await;
        }
        return browse::folder(browser, client, &place).await;
    }
    if browser.query.has("edit") || browser.query.has("json") {
        return Box::pin(edit::answer(browser, client, &place)).await;
    }
    if browser.query.has("metadata") && place.versioned {
        return Box::pin(metadata::answer(browser, client, &place)).await;
    }
    if browser.query.has("from") && place.versioned {
        return compare::answer(browser, client, &place).await;
    }
    show::answer(browser, client, &place).await
}

/// A version of a secret, with its values.
#[derive(Default)]
struct Content {
    /// 0 in engines without versions.
    version: u64,
    /// Whether the version was deleted. It has no values then.
    deleted: bool,
    values: Map<String, Json>,
}

/// Reads a secret. Version 0 is the current one. A deleted version has no values.
async fn read(client: Client<'_>, place: &Place, version: u64) -> Result<Content, Failure> {
    let path = place.api("data");
    let object = |value: &mut Json| match value.take() {
        Json::Object(object) => Ok(object),
        // As an empty secret, it would lose its keys when it is saved.
        _ => Err(Failure::invalid("The web UI cannot read this secret.")),
    };
    let number = |data: &Json| data["metadata"]["version"].as_u64().unwrap_or_default();
    if !place.versioned {
        let mut data = client.read(&path).await?;
        return Ok(Content { version: 0, deleted: false, values: object(&mut data)? });
    }
    let ask = |version| client.send(crate::api::Ask::new("GET", &path).version(version));
    let mut answer = ask(version).await;
    // A policy that denies the parameter still allows the current version.
    if version != 0
        && answer.as_ref().is_err_and(Failure::is_denied)
        && let Ok(current) = ask(0).await
        && number(&current["data"]) == version
    {
        answer = Ok(current);
    }
    match answer {
        Ok(mut body) => Ok(Content {
            version: number(&body["data"]),
            deleted: false,
            values: object(&mut body["data"]["data"])?,
        }),
        Err(failure) if failure.is_missing() && failure.data.is_object() => {
            Ok(Content { version: number(&failure.data), deleted: true, values: Map::new() })
        }
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn place_knows_its_addresses() {
        let place =
            Place { mount: "team/kv/".to_owned(), versioned: true, path: "app/my db?".to_owned() };
        assert_eq!(place.url(), "/ui/secrets/team/kv/app/my%20db%3F");
        assert_eq!(place.api("metadata"), "team/kv/metadata/app/my db?");
        assert_eq!(place.name(), "my db?");
        let crumbs: Vec<String> = place.crumbs().into_iter().map(|crumb| crumb.url).collect();
        assert_eq!(crumbs, ["/ui/secrets/", "/ui/secrets/team/kv/", "/ui/secrets/team/kv/app/"]);
        let root = place.at(String::new());
        assert!(root.is_folder() && root.name() == "kv" && root.crumbs().len() == 1);
    }
}
