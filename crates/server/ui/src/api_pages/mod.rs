//! The pages below `/ui/api/`, which are generated from the server's route declarations. A new engine or auth method gets
//! its pages without code here.
//!
//! The address of a page is its path in the API. A mount shows its routes, a path with a trailing slash is a list, stored
//! settings are an object to show, create, edit and delete, and any other path has forms that call it.

mod action;
mod form;
mod lists;
mod object;
mod routes;
mod values;

pub(crate) use form::Fields;
pub(crate) use routes::{Field, Kind, Mount};

use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Page, generated};
use crate::reply::{Reply, redirect};

/// A request for a page in a mount.
struct At<'a> {
    browser: &'a Browser<'a>,
    client: Client<'a>,
    mount: &'a Mount,
    /// The path in the mount.
    rest: &'a str,
}

pub(crate) async fn answer(browser: &Browser<'_>, path: &str) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let mut components = path.split('/');
    match (components.next(), components.next()) {
        (Some(""), _) => return Ok(redirect("/ui/admin/")),
        (Some("sys"), Some("mounts")) => return Ok(redirect("/ui/admin/engines")),
        (Some("sys"), Some("auth")) => return Ok(redirect("/ui/admin/auth")),
        // This older route does not return the version and the expiration, so an edit would lose them.
        (Some("sys"), Some("policy")) if browser.query.has("edit") => {
            let path = path.replacen("sys/policy", "sys/policies/acl", 1);
            return Ok(redirect(&format!("{}?edit", generated(&path))));
        }
        // Only that page shows what a share approves.
        (Some("sys"), Some("rekey" | "generate-root" | "generate-root-token"))
            if components.next() == Some("update") =>
        {
            return Ok(redirect("/ui/key-holders"));
        }
        _ => {}
    }
    let mount = Mount::of(client, path).await?;
    // Such a mount holds only secrets, under any name.
    if mount.routes.iter().any(|route| route.pattern == "{path*}") {
        return Ok(redirect(&format!("/ui/secrets/{}", encoded(path))));
    }
    let at = At {
        browser,
        client,
        mount: &mount,
        rest: path.strip_prefix(&mount.path).unwrap_or_default(),
    };
    // As an object, a secret would be read whenever its page is loaded, and saved without check-and-set.
    if let Some(secret) = at.rest.strip_prefix("data/").filter(|_| mount.kind == "kv") {
        let page = format!("/ui/secrets/{}", encoded(&at.full(secret)));
        return Ok(redirect(&page));
    }
    if at.rest.is_empty() {
        if browser.query.has("route") {
            return lists::parameters(&at);
        }
        return lists::routes(&at).await;
    }
    match mount.target(at.rest).filter(|_| !path.ends_with('/')) {
        None => Box::pin(lists::names(&at)).await,
        Some(target) => match target.object() {
            Some(route) => Box::pin(object::answer(&at, &target, route)).await,
            None => Box::pin(action::answer(&at, &target)).await,
        },
    }
}

impl At<'_> {
    /// The full path for one in the mount.
    fn full(&self, rest: &str) -> String {
        format!("{}{rest}", self.mount.path)
    }

    fn url(&self, rest: &str) -> String {
        generated(&self.full(rest))
    }

    /// The last component of the path.
    fn name(&self) -> &str {
        let rest = self.rest.trim_end_matches('/');
        rest.rsplit('/').next().unwrap_or(rest)
    }

    /// The nearest list above, or the mount.
    fn above(&self) -> String {
        let rest = self.rest.trim_end_matches('/');
        let mut folders = rest.rmatch_indices('/').map(|(end, _)| &rest[..=end]);
        folders.find(|folder| self.mount.lister(folder).is_some()).unwrap_or_default().to_owned()
    }

    /// A page with links to the pages above it.
    fn page(&self, title: &str) -> Page {
        let mut page = match self.mount.path.as_str() {
            "sys/" | "identity/" => Page::new(title),
            path if path.starts_with("auth/") => {
                Page::new(title).under("Auth methods", "/ui/admin/auth")
            }
            _ => Page::in_tab(title, Tab::Secrets).under("Secrets", "/ui/secrets/"),
        };
        if !self.rest.is_empty() || self.browser.query.has("route") {
            page = page.under(self.mount.path.trim_end_matches('/'), &self.url(""));
        }
        match self.above().as_str() {
            "" => page,
            list => page.under(list.trim_end_matches('/'), &self.url(list)),
        }
    }

    /// Whether the user only wants to see the command for what is in the form.
    fn is_preview(&self) -> bool {
        self.browser.form.has("also")
    }
}

/// A name that the user has typed for a part of a path.
pub(crate) fn typed_name<'a>(browser: &'a Browser<'_>, field: &str) -> Result<&'a str, Failure> {
    let name = browser.form.trimmed(field).trim_matches('/');
    if name.is_empty() {
        return Err(Failure::field(field, "is required"));
    }
    // A browser would resolve these in the address of the next page.
    if name.split('/').any(|part| matches!(part, "" | "." | "..")) {
        let text = "cannot have a part that is empty, “.” or “..”";
        return Err(Failure::field(field, text));
    }
    Ok(name)
}

/// A sentence of the API's help, without its marks for code.
fn sentence(help: &str) -> String {
    help.replace('`', "")
}
