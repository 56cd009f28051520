//! ACL policies: the list, and deleting one.

mod edit;
mod preview;

use super::calls::{may_create, text};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Listing, Page, Row, confirmed, correctable, done, url};
use crate::reply::Reply;
use preview::Preview;

const PAGE: &str = "/ui/admin/policies";
const API: &str = "sys/policies/acl";
/// These cannot be deleted.
const BUILT_IN: [&str; 4] = ["default", "default-ceiling", "response-wrapping", "root"];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    let name = browser.query.get("name");
    match rest {
        "" => list(browser, client).await,
        "new" => Box::pin(edit::answer(browser, client, None)).await,
        "edit" if !name.is_empty() => Box::pin(edit::answer(browser, client, Some(name))).await,
        "delete" if !name.is_empty() => delete(browser, client, name).await,
        _ => Err(Failure::no_page()),
    }
}

/// The address of a policy's page.
pub(super) fn address(name: &str) -> String {
    url("/ui/admin/policies/edit", &[("name", name)])
}

async fn list(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let listing = Listing::fetch(browser, API).await?;
    let creates = may_create(client, API, &listing.names).await;
    let rows = listing.names.iter().map(|name| {
        let is_built_in = BUILT_IN.contains(&name.as_str());
        Row::new(name, &address(name)).tag("", if is_built_in { "built-in" } else { "" })
    });
    Page::new("Policies")
        .intro("A policy grants capabilities on paths. Tokens get policies from their login, their entity and its groups.")
        .button_if(creates, "New policy", "/ui/admin/policies/new")
        .with(&listing.list("", "There are no policies.").rows(rows))
        .show(browser)
}

async fn delete(browser: &Browser<'_>, client: Client<'_>, name: &str) -> Result<Reply, Failure> {
    let path = format!("{API}/{name}");
    let stored = client.read(&path).await?;
    let name = text(&stored["name"]);
    let mut failure = None;
    if browser.action() == "delete" {
        let deleted = match confirmed(browser, name) {
            Ok(()) => client.delete(&path).await,
            refused => refused,
        };
        match correctable(deleted)? {
            Ok(()) => return done(PAGE, "gone"),
            Err(failed) => failure = Some(failed),
        }
    }
    let preview = Preview::of(client, name, "").await?;
    let form = Editor::new(browser, "delete", "Delete the policy")
        .intro("Tokens, users and groups keep the name. A new policy with this name would apply to them.")
        .confirm(name)
        .command(&Command::new(client.namespace, "policy delete").arg(name))
        .failed(failure.as_ref());
    Page::new(&format!("Delete {name}"))
        .under("Policies", PAGE)
        .under(name, &address(name))
        .with(&preview.effect())
        .with(&form)
        .show(browser)
}
