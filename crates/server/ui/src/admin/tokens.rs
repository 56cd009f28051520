//! Tokens: create, list by accessor, look up, renew and revoke.

use super::calls::{details, finish, look_up, optional, or_gone, text, time};
use super::people;
use crate::api::{Client, Failure};
use crate::browser::{Browser, Form};
use crate::kit::{
    Editor, Facts, Input, Listing, Note, Page, Rights, Row, confirmed, correctable, done, lines,
    url,
};
use crate::pages::access::texts;
use crate::reply::Reply;
use crate::text::{plain, span};
use serde_json::{Value as Json, json};

const PAGE: &str = "/ui/admin/tokens";
const CREATE: &str = "auth/token/create";
const BY_TOKEN: &str = "auth/token/lookup";
const BY_ACCESSOR: &str = "auth/token/lookup-accessor";
const RENEW: &str = "auth/token/renew-accessor";
const REVOKE: &str = "auth/token/revoke-accessor";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    match (rest, browser.query.get("accessor")) {
        ("", "") => list(browser, client).await,
        ("", accessor) => show(browser, client, accessor).await,
        ("new", _) => new(browser, client).await,
        _ => Err(Failure::no_page()),
    }
}

/// The address of a token's page. An accessor grants no access.
pub(crate) fn address(accessor: &str) -> String {
    url(PAGE, &[("accessor", accessor)])
}

async fn list(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.action() == "find" {
        match correctable(find(browser, client).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let listing = Listing::fetch(browser, "auth/token/accessors").await?;
    let with_role = "auth/token/create/+";
    let rights = Rights::ask(client, &[CREATE, with_role, BY_TOKEN, BY_ACCESSOR]).await;
    let mut found = vec![Json::Null; listing.names.len()];
    if rights.may_write(BY_ACCESSOR) {
        found = details(client, BY_ACCESSOR, Some("accessor"), &listing.names).await?;
    }
    let own =
        optional(browser.at_home()?.read("auth/token/lookup-self").await)?.unwrap_or_default();
    let rows = listing
        .names
        .iter()
        .zip(&found)
        .map(|(accessor, token)| row(accessor, token, text(&own["accessor"])));
    let finder = Editor::new(browser, "find", "Look up")
        .title("Look up a token")
        .input(Input::text("token", "Token or accessor").secret().required())
        .failed(failure.as_ref());
    let creates = rights.may_write(CREATE) || rights.may_write(with_role);
    Page::new("Tokens")
        .intro("Service tokens, by accessor. Batch tokens are not stored, so they are not listed.")
        .button_if(creates, "New token", "/ui/admin/tokens/new")
        .with(&listing.list("", "There are no tokens.").rows(rows))
        .beside_if(rights.may_write(BY_TOKEN) || rights.may_write(BY_ACCESSOR), &finder)
        .beside_if(own.is_object(), &facts("Your token", &own))
        .show(browser)
}

fn row(accessor: &str, token: &Json, own: &str) -> Row {
    if token.is_null() {
        return Row::new(accessor, "");
    }
    let policies = texts(&token["policies"]);
    let is_root = policies.iter().any(|policy| policy == "root");
    Row::new(name(token), &address(accessor))
        .note(&format!("{accessor} · {}", policies.join(", ")))
        .tag("accent", if accessor == own { "yours" } else { "" })
        .tag("warn", if is_root { "root" } else { "" })
        .when("expires", time(&token["expire_time"]))
}

/// Wrapping tokens have no display name.
fn name(token: &Json) -> &str {
    match text(&token["display_name"]) {
        "" => text(&token["accessor"]),
        name => name,
    }
}

/// Never shows `id`, which is the token itself.
fn facts(title: &str, token: &Json) -> Facts {
    let seconds = |field: &str| match token[field].as_u64() {
        None | Some(0) => String::new(),
        Some(seconds) => span(seconds),
    };
    let yes = |field: &str| if token[field] == true { "yes" } else { "no" };
    let uses = token["num_uses"].as_u64().filter(|uses| *uses > 0);
    let entity = text(&token["entity_id"]);
    let never = if token["expire_time"].is_null() { "never" } else { "" };
    Facts::new(title)
        .copy("Accessor", text(&token["accessor"]))
        .text("Policies", &plain(&token["policies"]))
        .text("Policies of its entity", &plain(&token["identity_policies"]))
        .link("Entity", entity, &people::address("entity", entity))
        .text("Type", text(&token["type"]))
        .text("Created by", text(&token["path"]))
        .when("Created", time(&token["issue_time"]))
        .when("Renewed", time(&token["last_renewal"]))
        .when("Expires", time(&token["expire_time"]))
        .text("Expires", never)
        .text("Period", &seconds("period"))
        .text("Explicit maximum TTL", &seconds("explicit_max_ttl"))
        .text("Uses left", &uses.map(|uses| uses.to_string()).unwrap_or_default())
        .text("Renewable", yes("renewable"))
        .text("Orphan", yes("orphan"))
        .text("Bound CIDRs", &plain(&token["bound_cidrs"]))
        .text("Metadata", &plain(&token["meta"]))
}

async fn find(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let given = browser.form.trimmed("token");
    // The API would answer about the caller's own token.
    if given.is_empty() {
        return Err(Failure::field("token", "is required"));
    }
    let by_token = optional(look_up(client, BY_TOKEN, "token", given).await)?;
    let accessor = by_token.as_ref().map_or(given, |token| text(&token["accessor"]));
    if optional(look_up(client, BY_ACCESSOR, "accessor", accessor).await)?.is_some() {
        return done(&address(accessor), "");
    }
    let text = "is not a valid token or accessor that you may look up";
    let token = by_token.ok_or_else(|| Failure::field("token", text))?;
    Page::new(name(&token)).under("Tokens", PAGE).with(&facts("", &token)).show(browser)
}

async fn show(browser: &Browser<'_>, client: Client<'_>, accessor: &str) -> Result<Reply, Failure> {
    let gone = "This token has expired, was revoked, or never existed.";
    let token = or_gone(look_up(client, BY_ACCESSOR, "accessor", accessor).await, gone)?;
    let mut failure = None;
    if browser.is_post {
        match correctable(change(browser, client, &token).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let rights = Rights::ask(client, &[RENEW, REVOKE]).await;
    let increment = Input::text("increment", "New TTL")
        .placeholder("24h")
        .help("Counted from now. The token's first TTL if empty.");
    let renew = Editor::new(browser, "renew", "Renew")
        .title("Renew")
        .input(increment)
        .failed(failure.as_ref());
    let revoke = Editor::new(browser, "revoke", "Revoke the token")
        .title("Revoke")
        .closed()
        .intro("Its child tokens and its leases are revoked too.")
        .confirm(name(&token))
        .failed(failure.as_ref());
    Page::new(name(&token))
        .under("Tokens", PAGE)
        .tag(&owner(client, &token).await?)
        .with(&facts("", &token))
        .beside_if(token["renewable"] == true && rights.may_write(RENEW), &renew)
        .beside_if(rights.may_write(REVOKE), &revoke)
        .show(browser)
}

/// What people call the token's entity. Empty without one, or without the right to read it.
async fn owner(client: Client<'_>, token: &Json) -> Result<String, Failure> {
    let entity = match text(&token["entity_id"]) {
        "" => None,
        id => optional(client.read(&format!("identity/entity/id/{id}")).await)?,
    };
    Ok(entity.map(|entity| holdfast_team::login_name(&entity).to_owned()).unwrap_or_default())
}

async fn change(browser: &Browser<'_>, client: Client<'_>, token: &Json) -> Result<Reply, Failure> {
    let accessor = text(&token["accessor"]);
    let mut body = json!({ "accessor": accessor });
    match browser.action() {
        "renew" => {
            copy_given(&browser.form, &["increment"], &mut body);
            let answer = client.write(RENEW, body).await?;
            finish(browser, &answer, &address(accessor), "renewed")
        }
        "revoke" => {
            confirmed(browser, name(token))?;
            let answer = client.write(REVOKE, body).await?;
            finish(browser, &answer, PAGE, "revoked")
        }
        _ => Err(Failure::no_page()),
    }
}

/// Copies those of the fields that are not empty.
pub(super) fn copy_given(form: &Form, fields: &[&str], body: &mut Json) {
    for field in fields {
        if !form.trimmed(field).is_empty() {
            body[*field] = json!(form.trimmed(field));
        }
    }
}

async fn new(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let page = Page::new("New token").under("Tokens", PAGE);
    let mut failure = None;
    if browser.action() == "create" {
        match correctable(create(client, &browser.form).await)? {
            Ok(answer) => return created(page, &answer).show(browser),
            Err(failed) => failure = Some(failed),
        }
    }
    let roles = optional(client.list("auth/token/roles").await)?.unwrap_or_default();
    let has_sudo = Rights::ask(client, &[CREATE]).await.may(CREATE, "sudo");
    let mut form = Editor::new(browser, "create", "Create the token")
        .input(Input::area("policies", "Policies", 3).help("One on each line."))
        .input(Input::text("display_name", "Display name"))
        .input(Input::text("ttl", "TTL").placeholder("24h"));
    if has_sudo {
        let orphan = Input::check("no_parent", "Orphan", false).help(
            "Otherwise the token is revoked together with yours, as when you sign out of a login.",
        );
        let period = Input::text("period", "Period")
            .help("A periodic token does not expire while it is renewed within this time.");
        form = form.input(orphan).folded(period);
    } else {
        form = form.intro("Unless its role makes it an orphan, the token is revoked together with yours, as when you sign out of a login.");
    }
    let types = [("", "default"), ("service", "service"), ("batch", "batch")];
    let form = form
        .folded(Input::text("role", "Token role").suggest(&roles))
        .folded(Input::text("explicit_max_ttl", "Explicit maximum TTL"))
        .folded(Input::text("num_uses", "Number of uses").help("Unlimited if empty."))
        .folded(Input::choice("type", "Type", &types))
        .folded(Input::check("no_default_policy", "Without the policy “default”", false))
        .folded(Input::check("not_renewable", "Not renewable", false))
        .failed(failure.as_ref());
    page.with(&form).show(browser)
}

async fn create(client: Client<'_>, form: &Form) -> Result<Json, Failure> {
    let (policies, role) = (lines(form.get("policies")), form.trimmed("role"));
    // The API would give the token all of the caller's policies.
    if policies.is_empty() && role.is_empty() {
        return Err(Failure::field("policies", "is required, unless you choose a token role"));
    }
    let mut body = json!({ "policies": policies });
    let fields = [
        "display_name",
        "ttl",
        "period",
        "explicit_max_ttl",
        "num_uses",
        "type",
        "no_parent",
        "no_default_policy",
    ];
    copy_given(form, &fields, &mut body);
    if form.has("not_renewable") {
        body["renewable"] = json!(false);
    }
    let path = match role {
        "" => CREATE.to_owned(),
        role => format!("{CREATE}/{role}"),
    };
    client.write(&path, body).await
}

fn created(page: Page, answer: &Json) -> Page {
    let auth = &answer["auth"];
    let ttl = match auth["lease_duration"].as_u64() {
        None | Some(0) => "does not expire".to_owned(),
        Some(seconds) => span(seconds),
    };
    let note = Note::new("good", "Created. Copy the token now: it is shown only once.");
    let facts = Facts::new("")
        .secret("Token", text(&auth["client_token"]))
        .copy("Accessor", text(&auth["accessor"]))
        .text("Policies", &plain(&auth["policies"]))
        .text("TTL", &ttl)
        .text("Orphan", if auth["orphan"] == true { "yes" } else { "no" });
    page.with(&note).with_warnings(answer).with(&facts)
}
