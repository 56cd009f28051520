//! Gets dynamic credentials, and the current credentials of static roles.

use super::fields::{self, Field, field};
use super::state::{Engine, with_failure};
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{Action, Command, Editor, Facts, Input, Listing, Rights, Row};
use crate::kit::{correctable, generated, url};
use crate::reply::{Reply, redirect};

const HOME: &str = "/ui/admin/credentials";

/// A kind of role in an engine.
struct Source {
    kind: &'static str,
    is_static: bool,
    roles: &'static str,
    credentials: &'static str,
    /// With fields, the request is a POST.
    fields: &'static [Field],
}

const fn dynamic(kind: &'static str, roles: &'static str, fields: &'static [Field]) -> Source {
    Source { kind, is_static: false, roles, credentials: "creds", fields }
}

const fn fixed(kind: &'static str, roles: &'static str, credentials: &'static str) -> Source {
    Source { kind, is_static: true, roles, credentials, fields: &[] }
}

const TTL: Field = field("ttl", "TTL").help("The default is the role's.");
const AWS: &[Field] =
    &[field("role_arn", "ARN of the AWS role").help("Only if the role allows several."), TTL];
const KUBERNETES: &[Field] = &[
    field("kubernetes_namespace", "Kubernetes namespace").help("Only if the role allows several."),
    TTL,
];
static SOURCES: [Source; 9] = [
    dynamic("database", "roles", &[]),
    fixed("database", "static-roles", "static-creds"),
    dynamic("ldap", "role", &[]),
    fixed("ldap", "static-role", "static-cred"),
    dynamic("aws", "roles", AWS),
    fixed("aws", "static-roles", "static-creds"),
    dynamic("azure", "roles", &[]),
    dynamic("kubernetes", "roles", KUBERNETES),
    dynamic("rabbitmq", "roles", &[]),
];

fn source(engine: &Engine, is_static: bool) -> Option<&'static Source> {
    SOURCES.iter().find(|source| source.kind == engine.kind && source.is_static == is_static)
}

impl Source {
    fn path(&self, engine: &Engine, role: &str) -> String {
        engine.at(&format!("{}/{role}", self.credentials))
    }

    const fn capability(&self) -> &'static str {
        if self.fields.is_empty() { "read" } else { "update" }
    }
}

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let engine = Engine::chosen(browser, client).await?;
    let Some(source) = source(&engine, browser.query.has("static")) else {
        return Ok(redirect(&generated(&engine.at(""))));
    };
    let mut failure = None;
    if browser.is_post {
        match correctable(get(browser, client, &engine, source).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    list(browser, client, &engine, source, failure.as_ref()).await
}

async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
    from: &Source,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let roles = engine.at(&format!("{}/", from.roles));
    let listing = Listing::fetch(browser, &roles).await?;
    let example = format!("{roles}NAME");
    let mut paths = vec![example.clone()];
    for name in &listing.names {
        paths.extend([from.path(engine, name), format!("{roles}{name}")]);
    }
    let rights = Rights::ask(client, &paths).await;
    let may_get = |name: &str| rights.may(&from.path(engine, name), from.capability());
    let row = |name: &String| {
        let role = format!("{roles}{name}");
        let page = if rights.may(&role, "read") { generated(&role) } else { String::new() };
        let get = Action::new(browser, "get", "Get credentials").hidden("role", name);
        // LDAP has folders of roles.
        Row::new(name, &page).action_if(may_get(name) && !name.ends_with('/'), &get)
    };
    let (title, other) = if from.is_static {
        ("Static roles", "Dynamic roles")
    } else {
        ("Dynamic roles", "Static roles")
    };
    let list = listing.list(title, "There is no role yet. Configure the engine, then create one.");
    let list = list.rows(listing.names.iter().map(row));
    let path = from.path(engine, "ROLE");
    let named = Editor::new(browser, "named", "Get credentials")
        .title("Get credentials by the role's name")
        .input(Input::text("role", "Role").suggest(&listing.names).required());
    let named = match from.fields {
        [] => named.command(&Command::new(client.namespace, "read").path(&path)),
        all => fields::add(named, client, &path, all),
    };
    let named = if listing.is_denied { named } else { named.closed() };
    let offers_named = listing.is_denied || listing.names.iter().any(|name| may_get(name));
    let other_url = url(&engine.url(HOME), &[("static", if from.is_static { "" } else { "true" })]);
    let page = engine
        .page()
        .button_if(rights.may_write(&example), "New role", &format!("{}?new", generated(&roles)))
        .button_if(source(engine, !from.is_static).is_some(), other, &other_url)
        .button_if(true, "Settings", &generated(&engine.at("")));
    with_failure(page, browser, failure, &["named"])
        .with(&list)
        .with_if(offers_named, &named.failed(failure))
        .show(browser)
}

async fn get(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
    from: &Source,
) -> Result<Reply, Failure> {
    let role = browser.form.get("role");
    if role.is_empty() {
        return Err(Failure::field("role", "is required"));
    }
    let path = from.path(engine, role);
    let ask = match from.fields {
        [] => Ask::new("GET", &path),
        all => Ask::new("POST", &path).body(fields::body(browser, all)),
    };
    let answer = client.send(ask).await?;
    let lease = answer["lease_id"].as_str().unwrap_or_default();
    let intro = if lease.is_empty() {
        ""
    } else {
        "They are not shown again, and are revoked when their lease expires."
    };
    engine
        .page_below(HOME, &format!("Credentials of {role}"))
        .intro(intro)
        .button_if(true, "Done", &browser.here())
        .button_if(!lease.is_empty(), "Renew or revoke", &url("/ui/admin/leases", &[("id", lease)]))
        .with(&Facts::response("", &answer))
        .show(browser)
}
