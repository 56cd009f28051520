//! Namespaces below the session's: create, lock, delete, and switch to one.

use super::calls::{check_new, component, may_create, optional, text};
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{
    Action, Editor, Facts, Input, List, Listing, Note, Page, Rights, Row, confirmed, correctable,
    done, url,
};
use crate::pages::sign_in;
use crate::reply::Reply;
use crate::session::Session;
use crate::text::plain;
use serde_json::json;

const PAGE: &str = "/ui/admin/namespaces";
const API: &str = "sys/namespaces";
/// Lists the namespaces in which the caller has rights, for any token that is valid here.
const USABLE: &str = "sys/internal/ui/namespaces";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    match (rest, browser.query.get("name")) {
        ("", "") => overview(browser, client).await,
        ("", name) => show(browser, client, component(name)?).await,
        _ => Err(Failure::no_page()),
    }
}

/// The path from the root of a namespace below the client's.
fn full(client: Client<'_>, name: &str) -> String {
    let path = format!("{}/{name}", client.namespace.trim_matches('/'));
    path.trim_matches('/').to_owned()
}

fn label(namespace: &str) -> &str {
    if namespace.is_empty() { "the root namespace" } else { namespace }
}

async fn overview(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let outcome = match browser.action() {
        "create" => create(client, browser.form.trimmed("name")).await.map(Some),
        "switch" | "enter" => switch(browser).await.map(Some),
        _ => Ok(None),
    };
    let failure = match correctable(outcome)? {
        Ok(Some(reply)) => return Ok(reply),
        outcome => outcome.err(),
    };
    let mut page = Page::new("Namespaces").intro(&format!(
        "You are in {}. Each namespace has its own secrets, policies, users and tokens.",
        label(client.namespace)
    ));
    if let Some(failure) = failure.as_ref().filter(|_| browser.action() == "enter") {
        page = page.with(&Note::new("bad", &failure.text()));
    }
    let mut creates = false;
    match children(browser, client).await {
        Ok((list, names)) => {
            creates = may_create(client, API, &names).await;
            page = page.with(&list);
        }
        // The namespace may be locked. The way out of it must stay.
        Err(failure) if failure.status == 503 && !failure.is_sealed() => {
            page = page.with(&Note::new("bad", &failure.text()));
        }
        Err(failure) => return Err(failure),
    }
    let create = Editor::new(browser, "create", "Create")
        .title("New namespace")
        .input(Input::text("name", "Name").required())
        .failed(failure.as_ref());
    let target = Input::text("namespace", "Path from the root")
        .placeholder("team/project")
        .help("Empty for the root namespace.");
    let switch = Editor::new(browser, "switch", "Switch")
        .title("Switch to a namespace")
        .input(target)
        .failed(failure.as_ref());
    let home = browser.at_home()?.namespace.trim_matches('/');
    let is_away = home != client.namespace.trim_matches('/');
    let back = Action::new(browser, "enter", &format!("Back to {}", label(home)));
    page.beside_if(is_away, &back.hidden("namespace", home))
        .beside_if(creates, &create)
        .beside_if(true, &switch)
        .show(browser)
}

/// The list, and the names in it. Those who may not list namespaces see the ones that they can use.
async fn children(
    browser: &Browser<'_>,
    client: Client<'_>,
) -> Result<(List, Vec<String>), Failure> {
    let mut listing = Listing::fetch(browser, API).await?;
    let mut title = "";
    if listing.is_denied {
        let usable = Listing::fetch(browser, USABLE).await?;
        if !usable.names.is_empty() {
            (listing, title) = (usable, "Namespaces in which you have rights");
        }
    }
    let rows = listing.names.iter().map(|key| {
        let (name, info) = (key.trim_end_matches('/'), &listing.info[key]);
        let link = if info.is_object() { url(PAGE, &[("name", name)]) } else { String::new() };
        let is_locked = info["locked"] == true;
        let enter =
            Action::new(browser, "enter", "Switch").hidden("namespace", &full(client, name));
        Row::new(name, &link)
            .tag("warn", if is_locked { "locked" } else { "" })
            .action_if(!is_locked, &enter)
    });
    let list = listing.list(title, "There are no namespaces below this one.").rows(rows);
    Ok((list, listing.names))
}

async fn create(client: Client<'_>, name: &str) -> Result<Reply, Failure> {
    let path = format!("{API}/{}", component(name)?);
    check_new(client, &path, "name").await?;
    client.write(&path, json!({})).await?;
    done(PAGE, "made")
}

/// Continues the session, with the same token, in the namespace that the form names.
async fn switch(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let home = browser.at_home()?;
    let namespace = browser.form.trimmed("namespace").trim_matches('/');
    let there = Client { namespace, ..home };
    if namespace != home.namespace.trim_matches('/') {
        let refused = match can_use(there).await {
            Ok(true) => None,
            Ok(false) => Some("does not exist, or your token has no rights in it".to_owned()),
            Err(failure) if failure.is_sealed() => return Err(failure),
            Err(failure) => Some(failure.text()),
        };
        if let Some(text) = refused {
            return Err(Failure::field("namespace", &text));
        }
    }
    let session = browser.session.clone().ok_or_else(Failure::no_page)?;
    let session = Session {
        namespace: namespace.to_owned(),
        home: Some(home.namespace.to_owned()),
        ..session
    };
    sign_in::begin(browser, session, "/ui/secrets/").await
}

/// The list of mounts alone would also answer for a token of another namespace, as for a visitor.
async fn can_use(client: Client<'_>) -> Result<bool, Failure> {
    let is_valid = optional(client.listing(Ask::new("LIST", USABLE)).await)?.is_some();
    Ok(is_valid && optional(client.read("sys/internal/ui/mounts").await)?.is_some())
}

async fn show(browser: &Browser<'_>, client: Client<'_>, name: &str) -> Result<Reply, Failure> {
    let path = format!("{API}/{name}");
    let namespace = client.read(&path).await?;
    let mut failure = None;
    if browser.is_post {
        match correctable(change(browser, client, name).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let (locking, unlocking) = (lock_path("lock", name), lock_path("unlock", name));
    let rights = Rights::ask(client, &[&path, &locking, &unlocking]).await;
    let is_locked = namespace["locked"] == true;
    let facts = Facts::new("")
        .copy("Path", &full(client, name))
        .copy("ID", text(&namespace["id"]))
        .text("Custom metadata", &plain(&namespace["custom_metadata"]));
    let lock = Editor::new(browser, "lock", "Lock the namespace")
        .title("Lock")
        .closed()
        .intro("It and the namespaces below it reject all requests until it is unlocked.")
        .confirm(name)
        .failed(failure.as_ref());
    let key = Input::text("unlock_key", "Unlock key").secret();
    let key = if rights.may(&unlocking, "sudo") {
        key.help("With sudo, you need it only if the lock was set from a namespace above yours.")
    } else {
        key.required()
    };
    let unlock = Editor::new(browser, "unlock", "Unlock")
        .title("Unlock")
        .input(key)
        .failed(failure.as_ref());
    let delete = Editor::new(browser, "delete", "Delete the namespace")
        .title("Delete")
        .closed()
        .intro("All its secrets, policies and users are destroyed, and its tokens and leases are revoked.")
        .confirm(name)
        .failed(failure.as_ref());
    Page::new(name)
        .under("Namespaces", PAGE)
        .tag(if is_locked { "locked" } else { "" })
        .with(&facts)
        .with_if(!is_locked && rights.may_write(&locking), &lock)
        .with_if(is_locked && rights.may_write(&unlocking), &unlock)
        .with_if(rights.may(&path, "delete"), &delete)
        .show(browser)
}

fn lock_path(verb: &str, name: &str) -> String {
    format!("{API}/api-lock/{verb}/{name}")
}

async fn change(browser: &Browser<'_>, client: Client<'_>, name: &str) -> Result<Reply, Failure> {
    match browser.action() {
        "lock" => {
            confirmed(browser, name)?;
            let answer = client.write(&lock_path("lock", name), json!({})).await?;
            let note = "Locked. Copy the unlock key now: it is shown only once.";
            Page::new(name)
                .under("Namespaces", PAGE)
                .tag("locked")
                .with(&Note::new("good", note))
                .with(&Facts::new("").secret("Unlock key", text(&answer["data"]["unlock_key"])))
                .show(browser)
        }
        "unlock" => {
            let body = json!({ "unlock_key": browser.form.trimmed("unlock_key") });
            client.write(&lock_path("unlock", name), body).await?;
            done(&browser.here(), "ok")
        }
        "delete" => {
            confirmed(browser, name)?;
            client.delete(&format!("{API}/{name}")).await?;
            done(PAGE, "gone")
        }
        _ => Err(Failure::no_page()),
    }
}
