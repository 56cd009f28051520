//! Memberships of entities and groups in groups.

use super::address;
use super::grants::contains;
use super::records::{ENTITY, GROUP, Kind, find, logins};
use crate::admin::calls::{details, optional, text};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Action, Editor, Input, List, Page, Rights, Row, url};
use crate::pages::access::texts;
use holdfast_team::{leave_group, login_name, set_member};
use serde_json::Value as Json;

/// Members on one page.
const PAGE: usize = 100;

/// Adds a member to a group, or removes it.
async fn set(
    client: Client<'_>,
    group: &str,
    (kind, id): (&Kind, &str),
    is_member: bool,
) -> Result<(), Failure> {
    let group = GROUP.path(group);
    if !is_member && kind.word == ENTITY.word {
        return leave_group(&client, &group, id).await.map(drop);
    }
    set_member(&client, &group, (kind.word, id), is_member).await.map(drop)
}

/// Makes an entity a member of a group that [`find`] has returned.
pub(super) async fn join(client: Client<'_>, entity: &str, group: &Json) -> Result<(), Failure> {
    set(client, text(&group["id"]), (&ENTITY, entity), true).await
}

/// Carries out the action `leave` of [`groups_of`].
pub(super) async fn leave(
    browser: &Browser<'_>,
    client: Client<'_>,
    entity: &str,
) -> Result<(), Failure> {
    set(client, browser.form.get("group"), (&ENTITY, entity), false).await
}

/// Carries out the actions `add` and `remove` of [`members_of`].
pub(super) async fn change(
    browser: &Browser<'_>,
    client: Client<'_>,
    group: &str,
) -> Result<(), Failure> {
    let form = &browser.form;
    let kind = if form.get("kind") == GROUP.word { &GROUP } else { &ENTITY };
    if browser.action() == "remove" {
        return set(client, group, (kind, form.get("member")), false).await;
    }
    let member = find(client, kind, "member", form.trimmed("member")).await?;
    set(client, group, (kind, text(&member["id"])), true).await
}

/// Adds an entity's groups to its page, and a form to join another. `groups` are those that the user may read.
pub(super) async fn groups_of(
    browser: &Browser<'_>,
    page: Page,
    (entity, groups): (&Json, &[Json]),
    failure: Option<&Failure>,
) -> Result<Page, Failure> {
    let client = browser.client()?;
    let mut paths = vec![GROUP.path("+")];
    for group in groups {
        paths.push(GROUP.path(text(&group["id"])));
    }
    let rights = Rights::ask(client, &paths).await;
    let joins = paths.iter().any(|path| rights.may_write(path));
    let mut names = Vec::new();
    if joins {
        names = optional(client.list("identity/group/name").await)?.unwrap_or_default();
        names.truncate(PAGE);
    }
    let direct = texts(&entity["direct_group_ids"]);
    let rows = groups.iter().map(|group| {
        let id = text(&group["id"]);
        let (is_direct, is_external) =
            (contains(&direct, &group["id"]), group["type"] == "external");
        let leaves = is_direct && !is_external && rights.may_write(&GROUP.path(id));
        Row::new(text(&group["name"]), &address(GROUP.word, id))
            .tag("", if is_direct { "" } else { "through another group" })
            .tag("", if is_external { "external" } else { "" })
            .action_if(leaves, &Action::new(browser, "leave", "Remove").hidden("group", id))
    });
    let mut list = List::new("Groups", "Not a member of any group.").rows(rows);
    if groups.is_empty() && !direct.is_empty() {
        list = list.denied("read", &GROUP.path("*"));
    }
    let form = Editor::new(browser, "join", "Add")
        .title("Add to a group")
        .closed()
        .input(Input::text("group", "Group").suggest(&names).required())
        .failed(failure);
    Ok(page.with(&list).with_if(joins, &form))
}

/// Adds a group's members to its page: groups first, then entities.
pub(super) async fn members_of(
    browser: &Browser<'_>,
    page: Page,
    (group, may_write): (&Json, bool),
    failure: Option<&Failure>,
) -> Result<Page, Failure> {
    let client = browser.client()?;
    let is_external = group["type"] == "external";
    let start: usize = browser.query.get("from").parse().unwrap_or_default();
    let (mut rows, mut count) = (Vec::new(), 0);
    for kind in [&GROUP, &ENTITY] {
        let all = texts(&group[format!("member_{}_ids", kind.word)]);
        let skipped = start.saturating_sub(count).min(all.len());
        let ids = &all[skipped..all.len().min(skipped + PAGE - rows.len())];
        count += all.len();
        let found = details(client, &kind.below("id"), None, ids).await?;
        for (id, member) in ids.iter().zip(&found) {
            let remove = Action::new(browser, "remove", "Remove")
                .hidden("kind", kind.word)
                .hidden("member", id);
            let row = match login_name(member) {
                "" => Row::new(id, ""),
                name => Row::new(name, &address(kind.word, id)).note(&logins(member)),
            };
            rows.push(row.tag("", kind.word).action_if(may_write && !is_external, &remove));
        }
    }
    let empty = if is_external {
        "No members. They join when they log in with the auth method of the alias."
    } else {
        "No members."
    };
    let mut list = List::new("Members", empty).rows(rows);
    let next = start.saturating_add(PAGE);
    if next < count {
        list = list.next(&url(&browser.without("from"), &[("from", next.to_string().as_str())]));
    }
    let kinds =
        [(ENTITY.word, "A person or service"), (GROUP.word, "A group, with all its members")];
    let form = Editor::new(browser, "add", "Add")
        .title("Add a member")
        .closed()
        .input(Input::choice("kind", "Member", &kinds))
        .input(Input::text("member", "Login name, name or ID").required())
        .failed(failure);
    Ok(page.with(&list).with_if(may_write && !is_external, &form))
}
