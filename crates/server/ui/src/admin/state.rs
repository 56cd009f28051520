//! What the pages for operating the cluster and its engines read and show in the same way.

use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Note, Page, Rights, url};
use crate::text::{members_of, plain};
use serde_json::Value as Json;

/// Entries on one page of a list that the API returns whole.
const PAGE: usize = 100;
/// Requests at once.
pub(super) const AT_ONCE: usize = 8;

/// A mounted secrets engine.
pub(super) struct Engine {
    /// Without a trailing slash.
    pub(super) path: String,
    pub(super) kind: String,
    pub(super) is_versioned: bool,
}

impl Engine {
    fn new(path: &str, about: &Json) -> Self {
        Self {
            path: path.trim_end_matches('/').to_owned(),
            kind: plain(&about["type"]),
            is_versioned: about["options"]["version"] == "2",
        }
    }

    /// The engine that the parameter `mount` names.
    pub(super) async fn chosen(browser: &Browser<'_>, client: Client<'_>) -> Result<Self, Failure> {
        match browser.query.get("mount").trim_matches('/') {
            "" => Err(Failure::no_page()),
            path => Self::containing(client, path).await,
        }
    }

    async fn containing(client: Client<'_>, path: &str) -> Result<Self, Failure> {
        let route = format!("sys/internal/ui/mounts/{path}");
        let about = client.read(&route).await?;
        Ok(Self::new(&plain(&about["path"]), &about))
    }

    /// The KV engine of the path in a field of the form, and the path within it.
    pub(super) async fn of_secret(
        browser: &Browser<'_>,
        client: Client<'_>,
        field: &str,
    ) -> Result<(Self, String), Failure> {
        let path = browser.form.trimmed(field).trim_matches('/');
        let wrong = || Failure::field(field, "must begin with a KV engine that you may use");
        let engine = match Self::containing(client, path).await {
            Ok(engine) if engine.kind == "kv" => engine,
            Err(failure) if failure.status >= 429 => return Err(failure),
            _ => return Err(wrong()),
        };
        let rest = path.strip_prefix(engine.path.as_str()).ok_or_else(wrong)?;
        let rest = rest.trim_start_matches('/').to_owned();
        Ok((engine, rest))
    }

    /// The engines in which the user may do something.
    pub(super) async fn all(client: Client<'_>) -> Result<Vec<Self>, Failure> {
        let mounts = allowed(client.read("sys/internal/ui/mounts").await)?.unwrap_or_default();
        let mounts = members_of(&mounts["secret"]);
        Ok(mounts.map(|(path, about)| Self::new(path, about)).collect())
    }

    /// A path of the API below the engine.
    pub(super) fn at(&self, rest: &str) -> String {
        format!("{}/{rest}", self.path)
    }

    /// The address of a page about this engine.
    pub(super) fn url(&self, page: &str) -> String {
        url(page, &[("mount", self.path.as_str())])
    }

    pub(super) fn page(&self) -> Page {
        Page::in_tab(&self.path, Tab::Secrets).under("Secrets", "/ui/secrets/").tag(&self.kind)
    }

    /// A page below the engine's own, which is `home`.
    pub(super) fn page_below(&self, home: &str, title: &str) -> Page {
        let page = Page::in_tab(title, Tab::Secrets).under("Secrets", "/ui/secrets/");
        page.under(&self.path, &self.url(home))
    }
}

/// `None` if the user's policies deny the request.
pub(super) fn allowed<T>(outcome: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match outcome {
        Err(failure) if failure.is_denied() => Ok(None),
        outcome => outcome.map(Some),
    }
}

pub(super) fn may_sudo(rights: &Rights, path: &str, capability: &str) -> bool {
    rights.may(path, "sudo") && rights.may(path, capability)
}

pub(super) fn require_root_namespace(client: Client<'_>) -> Result<(), Failure> {
    if client.namespace.is_empty() {
        return Ok(());
    }
    Err(Failure::invalid("This page is about the whole cluster. Use it in the root namespace."))
}

pub(super) async fn seal_status(client: Client<'_>) -> Result<Json, Failure> {
    client.send(Ask::new("GET", "sys/seal-status")).await
}

/// The entries that the parameter `from` chooses, and the address of the next page.
pub(super) fn paged<'a, T>(browser: &Browser<'_>, all: &'a [T]) -> (&'a [T], String) {
    let from = browser.query.get("from").parse::<usize>().unwrap_or(0);
    // The list can have become shorter.
    let from = if from < all.len() { from } else { 0 };
    let to = all.len().min(from + PAGE);
    let next = if to < all.len() {
        url(&browser.without("from"), &[("from", to.to_string().as_str())])
    } else {
        String::new()
    };
    (&all[from..to], next)
}

/// Shows a failure at the top, unless one of the forms with these IDs was sent, which show their own.
pub(super) fn with_failure(
    page: Page,
    browser: &Browser<'_>,
    failure: Option<&Failure>,
    forms: &[&str],
) -> Page {
    match failure {
        Some(failure) if !forms.contains(&browser.action()) => {
            page.with(&Note::new("bad", &failure.text()))
        }
        _ => page,
    }
}
