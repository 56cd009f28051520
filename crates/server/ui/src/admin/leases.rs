//! Leases: browse by prefix, renew and revoke.

use super::calls::{details, finish, look_up, or_gone, text, time};
use super::tokens::copy_given;
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{
    Editor, Facts, Input, List, Listing, Note, Page, Rights, Row, confirmed, correctable, done, url,
};
use crate::reply::Reply;
use crate::text::members_of;
use serde_json::{Value as Json, json};

const PAGE: &str = "/ui/admin/leases";
const LOOKUP: &str = "sys/leases/lookup";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    let prefix = browser.query.get("prefix").trim_matches('/');
    match (rest, browser.query.get("id").trim_matches('/')) {
        ("", "") => browse(browser, client, prefix).await,
        ("", id) => show(browser, client, id).await,
        _ => Err(Failure::no_page()),
    }
}

/// The address of the leases below a prefix.
pub(super) fn address(prefix: &str) -> String {
    url(PAGE, &[("prefix", prefix.trim_end_matches('/'))])
}

/// The part of an ID or prefix above its last component, and that component.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// A page with links to the prefixes above a path.
fn page(path: &str) -> Page {
    if path.is_empty() {
        return Page::new("Leases");
    }
    let mut page = Page::new(split(path).1).under("Leases", PAGE);
    for (end, _) in path.match_indices('/') {
        let prefix = &path[..end];
        page = page.under(split(prefix).1, &address(prefix));
    }
    page
}

async fn browse(browser: &Browser<'_>, client: Client<'_>, prefix: &str) -> Result<Reply, Failure> {
    let revocation = format!("sys/leases/revoke-prefix/{prefix}");
    let outcome = match browser.action() {
        "find" => find(client, browser.form.trimmed("lease_id")).await.map(Some),
        "revoke" => revoke_prefix(browser, client, prefix, &revocation).await.map(Some),
        _ => Ok(None),
    };
    let failure = match correctable(outcome)? {
        Ok(Some(reply)) => return Ok(reply),
        outcome => outcome.err(),
    };
    let list = list(browser, client, prefix).await?;
    let rights = Rights::ask(client, &[LOOKUP, revocation.as_str()]).await;
    let finder = Editor::new(browser, "find", "Look up")
        .title("Look up a lease")
        .input(Input::text("lease_id", "Lease ID").required())
        .failed(failure.as_ref());
    let revoke = Editor::new(browser, "revoke", "Revoke all")
        .title("Revoke this prefix")
        .closed()
        .intro("All credentials and tokens below the prefix stop working, also those on other pages of this list.")
        .confirm(prefix)
        .failed(failure.as_ref());
    let revokes = rights.may_write(&revocation) && rights.may(&revocation, "sudo");
    page(prefix)
        .intro("Dynamic secrets and tokens, by the path that issued them.")
        .with(&list)
        .beside_if(rights.may_write(LOOKUP), &finder)
        .beside_if(revokes && !prefix.is_empty(), &revoke)
        .show(browser)
}

async fn list(browser: &Browser<'_>, client: Client<'_>, prefix: &str) -> Result<List, Failure> {
    let above = match prefix {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    };
    let listing = Listing::fetch(browser, &format!("{LOOKUP}/{above}")).await?;
    if listing.is_denied
        && prefix.is_empty()
        && let Some(list) = mounts(client).await?
    {
        return Ok(list);
    }
    let (mut rows, mut ids) = (Vec::new(), Vec::new());
    for name in &listing.names {
        let id = format!("{above}{name}");
        if name.ends_with('/') {
            rows.push(Row::new(name, &address(&id)));
        } else {
            ids.push(id);
        }
    }
    let leases = details(client, LOOKUP, Some("lease_id"), &ids).await?;
    for (id, lease) in ids.iter().zip(&leases) {
        let is_stuck = !text(&lease["revoke_error"]).is_empty();
        let row = Row::new(split(id).1, &url(PAGE, &[("id", id.as_str())]))
            .tag("bad", if is_stuck { "revocation failed" } else { "" })
            .when("expires", time(&lease["expire_time"]));
        rows.push(row);
    }
    Ok(listing.list("", "There are no leases here.").rows(rows))
}

/// The mounts whose leases the user may list. The rule of `default` for `sys/leases/lookup` is more specific than an
/// administrator's `*`, and so denies the list of all prefixes.
async fn mounts(client: Client<'_>) -> Result<Option<List>, Failure> {
    let visible = client.read("sys/internal/ui/mounts").await?;
    let mut paths = vec![format!("{LOOKUP}/auth/")];
    for (path, mount) in members_of(&visible["secret"]) {
        if !matches!(text(&mount["type"]), "cubbyhole" | "identity" | "kv" | "system") {
            paths.push(format!("{LOOKUP}/{path}"));
        }
    }
    let rights = Rights::ask(client, &paths).await;
    paths.retain(|path| rights.may(path, "list") && rights.may(path, "sudo"));
    let rows = paths.iter().map(|path| {
        let prefix = &path[LOOKUP.len() + 1..];
        Row::new(prefix, &address(prefix))
    });
    let list = List::new("Mounts whose leases you may list", "").rows(rows);
    Ok((!paths.is_empty()).then_some(list))
}

async fn find(client: Client<'_>, id: &str) -> Result<Reply, Failure> {
    match look_up(client, LOOKUP, "lease_id", id).await {
        Ok(_) => done(&url(PAGE, &[("id", id)]), ""),
        Err(failure) if failure.status == 400 => {
            Err(Failure::field("lease_id", "is not the ID of a current lease"))
        }
        Err(failure) => Err(failure),
    }
}

async fn revoke_prefix(
    browser: &Browser<'_>,
    client: Client<'_>,
    prefix: &str,
    path: &str,
) -> Result<Reply, Failure> {
    confirmed(browser, prefix)?;
    let answer = client.write(path, json!({ "count": true })).await?;
    let count = answer["data"]["lease_count"].as_u64().unwrap_or_default();
    page(prefix)
        .button_if(true, "Continue", &address(split(prefix).0))
        .with(&Note::new("good", &format!("Leases revoked: {count}.")))
        .with_warnings(&answer)
        .show(browser)
}

/// Where the user may renew or revoke a lease. Policies can grant either form of the route.
async fn route(client: Client<'_>, verb: &str, id: &str) -> Option<String> {
    let paths = [format!("sys/leases/{verb}/{id}"), format!("sys/leases/{verb}")];
    let rights = Rights::ask(client, &paths).await;
    paths.into_iter().find(|path| rights.may_write(path))
}

async fn show(browser: &Browser<'_>, client: Client<'_>, id: &str) -> Result<Reply, Failure> {
    let gone = "This lease has expired, was revoked, or never existed.";
    let lease = or_gone(look_up(client, LOOKUP, "lease_id", id).await, gone)?;
    let mut failure = None;
    if browser.is_post {
        match correctable(change(browser, client, id).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    // Tokens are renewed on their own page.
    let is_renewable = lease["renewable"] == true && !id.starts_with("auth/");
    let renews = is_renewable && route(client, "renew", id).await.is_some();
    let revokes = route(client, "revoke", id).await.is_some();
    let increment = Input::text("increment", "New TTL")
        .placeholder("1h")
        .help("Counted from now. The lease's first TTL if empty.");
    let renew = Editor::new(browser, "renew", "Renew")
        .title("Renew")
        .input(increment)
        .failed(failure.as_ref());
    let revoke = Editor::new(browser, "revoke", "Revoke the lease")
        .title("Revoke")
        .closed()
        .intro("Its credentials stop working.")
        .confirm(&short(id))
        .failed(failure.as_ref());
    page(id)
        .with(&facts(id, &lease))
        .beside_if(renews, &renew)
        .beside_if(revokes, &revoke)
        .show(browser)
}

/// The start of a lease's random name, which is short enough to type.
fn short(id: &str) -> String {
    split(id).1.chars().take(8).collect()
}

fn facts(id: &str, lease: &Json) -> Facts {
    Facts::new("")
        .copy("Lease ID", id)
        .when("Issued", time(&lease["issue_time"]))
        .when("Renewed", time(&lease["last_renewal"]))
        .when("Expires", time(&lease["expire_time"]))
        .text("Renewable", if lease["renewable"] == true { "yes" } else { "no" })
        .text("Revocation failed", text(&lease["revoke_error"]))
}

async fn change(browser: &Browser<'_>, client: Client<'_>, id: &str) -> Result<Reply, Failure> {
    let verb = browser.action();
    let mut body = json!({ "lease_id": id });
    let (next, code) = match verb {
        "renew" => {
            copy_given(&browser.form, &["increment"], &mut body);
            (browser.here(), "renewed")
        }
        "revoke" => {
            confirmed(browser, &short(id))?;
            (address(split(id).0), "revoked")
        }
        _ => return Err(Failure::no_page()),
    };
    let path = route(client, verb, id).await.unwrap_or_else(|| format!("sys/leases/{verb}"));
    let answer = client.write(&path, body).await?;
    finish(browser, &answer, &next, code)
}
