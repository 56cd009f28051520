//! Disabled secrets engines and auth methods: undelete and purge.

use super::calls::finish_as;
use super::mounts::{Class, new_path};
use super::state::may_sudo;
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{
    Command, Editor, Facts, Input, List, Note, Page, Rights, Row, confirmed, correctable, done, url,
};
use crate::reply::Reply;
use crate::text::{When, span};
use holdfast_wire::undo::{DeletedMount, DeletedMounts};
use serde_json::json;

async fn read(client: Client<'_>, class: &Class) -> Result<DeletedMounts, Failure> {
    holdfast_readiness::parse(class.deleted, &client.read(class.deleted).await?)
        .map_err(|why| Failure::invalid(&why.to_string()))
}

/// Whether disabling a mount can be undone, as a sentence.
pub(super) async fn way_back(client: Client<'_>, class: &Class) -> String {
    match read(client, class).await.map(|deleted| deleted.retention) {
        Ok(0) => "This cannot be undone.".to_owned(),
        Ok(seconds) => format!("Its data can be undeleted for {}.", span(seconds)),
        Err(_) => "It may not be possible to undo this.".to_owned(),
    }
}

/// `None` if there is nothing that the user may see.
pub(super) async fn list(client: Client<'_>, class: &Class) -> Option<List> {
    let row = |one: &DeletedMount| {
        Row::new(&one.path, &url(class.page, &[("deleted", &one.id)]))
            .note(&one.description)
            .tag("", &one.kind)
            .when("purged", When::parse(&one.purge_time))
    };
    match read(client, class).await {
        Ok(deleted) => (!deleted.mounts.is_empty())
            .then(|| List::new("Deleted", "").rows(deleted.mounts.iter().map(row))),
        Err(failure) => (!failure.is_denied()).then(|| List::new("Deleted", &failure.text())),
    }
}

/// The page of one deleted mount.
pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    class: &Class,
) -> Result<Reply, Failure> {
    let mut all = read(client, class).await?.mounts.into_iter();
    let mount =
        all.find(|one| one.id == browser.query.get("deleted")).ok_or_else(Failure::no_page)?;
    let name = mount.path.trim_end_matches('/');
    let route = format!("{}/{name}", class.deleted);
    let change = async || {
        if browser.action() == "purge" {
            confirmed(browser, name)?;
            client.send(Ask::new("DELETE", &route).query("id", &mount.id)).await?;
            return done(class.page, "gone");
        }
        let to = new_path(browser, "to")?;
        let body =
            client.send(Ask::new("POST", &route).body(json!({ "id": mount.id, "to": to }))).await?;
        finish_as(browser, &body, &class.url(to), ("remounted", "Undeleted"))
    };
    let mut failure = None;
    if matches!(browser.action(), "undelete" | "purge") {
        match correctable(change().await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let rights = Rights::ask(client, &[&route]).await;
    let command = |words| Command::new(client.namespace, words).pair("--id", &mount.id).path(name);
    let facts = Facts::new("")
        .text("Type", &mount.kind)
        .text("Description", &mount.description)
        .when("Deleted", When::parse(&mount.deletion_time))
        .when("Will be purged", When::parse(&mount.purge_time))
        .copy("Accessor", &mount.accessor);
    let undelete = Editor::new(browser, "undelete", "Undelete")
        .title("Undelete")
        .intro("It returns with its data and settings. Its leases and tokens stay revoked.")
        .input(Input::text("to", "Path").value(name).required())
        .command(&command(class.undeletes));
    let purge = Editor::new(browser, "purge", "Purge")
        .title("Purge")
        .intro("All its data is erased now. This cannot be undone.")
        .closed()
        .confirm(name)
        .command(&command(class.purges));
    let may_undelete = may_sudo(&rights, &route, "update");
    Page::new(name)
        .under(class.title, class.page)
        .tag("deleted")
        .with(&facts)
        .with_if(
            !may_undelete,
            &Note::new("warn", &format!("Undeleting needs update and sudo on {route}.")),
        )
        .with_if(may_undelete, &undelete.failed(failure.as_ref()))
        .with_if(may_sudo(&rights, &route, "delete"), &purge.failed(failure.as_ref()))
        .show(browser)
}
