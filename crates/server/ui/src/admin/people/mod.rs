//! People: users of userpass, entities and groups.

mod aliases;
mod grants;
mod lifecycle;
mod members;
mod records;
mod users;

use super::calls::text;
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Page, url};
use crate::reply::Reply;
use crate::text::members_of;
use askama::Template;
use records::{ENTITY, GROUP};

const PAGE: &str = "/ui/admin/people";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    match rest {
        "" => Box::pin(users::list(browser, client)).await,
        "user" => Box::pin(users::show(browser, client)).await,
        "entities" => Box::pin(records::list(browser, client, &ENTITY)).await,
        "entity" => Box::pin(records::show(browser, client, &ENTITY)).await,
        "groups" => Box::pin(records::list(browser, client, &GROUP)).await,
        "group" => Box::pin(records::show(browser, client, &GROUP)).await,
        _ => Err(Failure::no_page()),
    }
}

/// The address of the page of an `entity` or a `group`.
pub(super) fn address(kind: &str, id: &str) -> String {
    url(&format!("{PAGE}/{kind}"), &[("id", id)])
}

/// An auth method.
struct Method {
    /// Without `auth/` and the trailing slash.
    path: String,
    kind: String,
    accessor: String,
}

/// The auth methods in which the user has rights.
async fn methods(client: Client<'_>) -> Result<Vec<Method>, Failure> {
    let mounts = client.read("sys/internal/ui/mounts").await?;
    let mut methods = Vec::new();
    for (path, mount) in members_of(&mounts["auth"]) {
        methods.push(Method {
            path: path.trim_end_matches('/').to_owned(),
            kind: text(&mount["type"]).to_owned(),
            accessor: text(&mount["accessor"]).to_owned(),
        });
    }
    methods.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(methods)
}

struct Section {
    label: &'static str,
    url: String,
    is_current: bool,
}

#[derive(Template)]
#[template(path = "admin/people_tabs.html")]
struct Sections {
    tabs: Vec<Section>,
}

/// One of the three lists, with links to the others.
fn section(title: &str) -> Page {
    let all = [("Users", ""), ("Entities", "/entities"), ("Groups", "/groups")];
    let tabs = all.into_iter().map(|(label, below)| Section {
        label,
        url: format!("{PAGE}{below}"),
        is_current: label == title,
    });
    Page::new(title).with(&Sections { tabs: tabs.collect() })
}
