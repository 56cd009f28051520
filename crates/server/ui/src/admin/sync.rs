//! Secrets sync: the destinations, and the state of the copies in each.

use super::calls::time;
use super::fields::component;
use super::state::{AT_ONCE, Engine, allowed, paged, with_failure};
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{Action, Command, Editor, Facts, Input, List, Page, Rights, Row};
use crate::kit::{confirmed, correctable, done, generated, url};
use crate::reply::{Reply, redirect};
use crate::text::{When, elements, members_of, plain};
use futures::future::join_all;
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/sync";
const ROUTE: &str = "sys/sync/destinations";
const KINDS: [(&str, &str); 6] = [
    ("aws-sm", "AWS Secrets Manager"),
    ("azure-kv", "Azure Key Vault"),
    ("gcp-sm", "Google Secret Manager"),
    ("gh", "GitHub Actions"),
    ("gitlab", "GitLab CI/CD"),
    ("k8s", "Kubernetes"),
];

/// A destination, with its paths in the API.
struct Destination<'a> {
    /// Type and name, such as `aws-sm/prod`.
    id: &'a str,
    url: String,
    path: String,
    associations: String,
    set: String,
    remove: String,
}

impl<'a> Destination<'a> {
    fn new(id: &'a str) -> Self {
        let path = format!("{ROUTE}/{id}");
        Self {
            id,
            url: url(HOME, &[("destination", id)]),
            associations: format!("{path}/associations"),
            set: format!("{path}/associations/set"),
            remove: format!("{path}/associations/remove"),
            path,
        }
    }

    /// Those that need attention come first.
    async fn secrets(&self, client: Client<'_>) -> Result<Vec<Json>, Failure> {
        Ok(associated(&client.read(&self.associations).await?))
    }

    async fn secret(&self, client: Client<'_>, path: &str) -> Result<Json, Failure> {
        let secrets = self.secrets(client).await?;
        secrets.into_iter().find(|secret| secret["path"] == path).ok_or_else(Failure::no_page)
    }
}

fn associated(data: &Json) -> Vec<Json> {
    let mut secrets: Vec<Json> =
        members_of(&data["associated_secrets"]).map(|(_, secret)| secret.clone()).collect();
    secrets.sort_by_key(|secret| state(secret).0 != "bad");
    secrets
}

/// A tone and a word, for a secret or one of its copies.
fn state(secret: &Json) -> (&'static str, &'static str) {
    match secret["sync_status"].as_str().unwrap_or_default() {
        "SYNCED" => ("good", "synced"),
        "PENDING" => ("warn", "pending"),
        "DELETING" if error(secret).is_empty() => ("warn", "deleting"),
        "DRIFTED" => ("bad", "changed at the destination"),
        "CONFLICT" => ("bad", "name is taken"),
        "ORPHANED" => ("bad", "deleted here, but not there"),
        _ => ("bad", "failing"),
    }
}

/// The error of a secret, or else the first of its copies.
fn error(secret: &Json) -> String {
    let all = std::iter::once(secret).chain(elements(&secret["copies"]));
    all.map(|one| plain(&one["error"])).find(|text| !text.is_empty()).unwrap_or_default()
}

/// The API shows the beginning of 1970 until the first comparison.
fn compared(secret: &Json) -> Option<When> {
    time(&secret["updated_at"]).filter(|when| Some(*when) > When::from_unix(0))
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    let id = browser.query.get("destination");
    if !rest.is_empty() || (!id.is_empty() && id.split('/').count() != 2) {
        return Err(Failure::no_page());
    }
    let destination = Destination::new(id);
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client, &destination).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    match (id, browser.query.get("secret")) {
        ("", _) => list(browser, client, failure).await,
        (_, "") => show(browser, client, &destination, failure).await,
        (_, path) => show_secret(browser, client, &destination, path, failure).await,
    }
}

async fn act(
    browser: &Browser<'_>,
    client: Client<'_>,
    to: &Destination<'_>,
) -> Result<Reply, Failure> {
    let form = &browser.form;
    match browser.action() {
        "new" => {
            let (kind, name) = (component(browser, "type")?, component(browser, "name")?);
            Ok(redirect(&generated(&format!("{ROUTE}/{kind}/{name}"))))
        }
        "add" => {
            let (engine, name) = Engine::of_secret(browser, client, "secret_name").await?;
            set(client, to, json!({ "mount": engine.path, "secret_name": name })).await
        }
        "sync" => {
            let secret = to.secret(client, form.get("secret")).await?;
            set(client, to, association(&secret)).await
        }
        action @ ("overwrite" | "stop") => {
            let path = browser.query.get("secret");
            confirmed(browser, path)?;
            let mut body = association(&to.secret(client, path).await?);
            body["force"] = (action == "overwrite" || form.has("force")).into();
            if action == "overwrite" {
                return set(client, to, body).await;
            }
            body["delete_copy"] = form.has("delete_copy").into();
            client.write(&to.remove, body).await?;
            done(&to.url, "ok")
        }
        "delete" => {
            confirmed(browser, to.id)?;
            let how = if form.has("purge") { "purge" } else { "force_delete" };
            client.send(Ask::new("DELETE", &to.path).query(how, true)).await?;
            done(HOME, "gone")
        }
        _ => Err(Failure::no_page()),
    }
}

/// The fields that name a synced secret. Its engine may no longer exist.
fn association(secret: &Json) -> Json {
    let (path, name) = (plain(&secret["path"]), plain(&secret["secret_name"]));
    let mount = path.strip_suffix(name.as_str()).unwrap_or_default();
    json!({ "mount": mount.trim_end_matches('/'), "secret_name": name })
}

/// The API answers 200 also if the destination refused the copy.
async fn set(client: Client<'_>, to: &Destination<'_>, body: Json) -> Result<Reply, Failure> {
    let answer = client.write(&to.set, body).await?;
    let secrets = associated(&answer["data"]);
    let Some(secret) = secrets.first().filter(|secret| state(secret).0 != "good") else {
        return done(&to.url, "ok");
    };
    let (tone, word) = state(secret);
    if tone != "bad" {
        return done(&to.url, "started");
    }
    let (path, error) = (plain(&secret["path"]), error(secret));
    Err(Failure::invalid(&format!("{path} is not synced ({word}), and stays in the list: {error}")))
}

async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let listed = allowed(client.listing(Ask::new("LIST", ROUTE)).await)?;
    let mut ids = Vec::new();
    if let Some(kinds) = listed.as_ref().and_then(|data| data["key_info"].as_object()) {
        for (kind, names) in kinds {
            ids.extend(elements(names).iter().map(|name| format!("{kind}{}", plain(name))));
        }
    }
    let (shown, next) = paged(browser, &ids);
    let mut list = List::new("", "There is no destination yet.").next(&next);
    for ids in shown.chunks(AT_ONCE) {
        let rows = join_all(ids.iter().map(|id| row(client, id))).await;
        list = list.rows(rows);
    }
    if listed.is_none() {
        list = list.denied("list", ROUTE);
    }
    let paths = KINDS.map(|(kind, _)| format!("{ROUTE}/{kind}/NAME"));
    let rights = Rights::ask(client, &paths).await;
    let kinds: Vec<(&str, &str)> = KINDS
        .into_iter()
        .zip(&paths)
        .filter(|(_, path)| rights.may(path, "create"))
        .map(|(kind, _)| kind)
        .collect();
    let new = Editor::new(browser, "new", "Continue")
        .title("New destination")
        .input(Input::choice("type", "Type", &kinds))
        .input(Input::text("name", "Name").placeholder("prod").required())
        .failed(failure);
    Page::new("Secrets sync")
        .intro("Copies KV secrets to other secret stores, and keeps the copies up to date.")
        .with(&list)
        .with_if(!kinds.is_empty(), &new)
        .show(browser)
}

async fn row(client: Client<'_>, id: &str) -> Row {
    let destination = Destination::new(id);
    let row = Row::new(id, &destination.url);
    let secrets = match destination.secrets(client).await {
        Ok(secrets) => secrets,
        Err(failure) => return row.tag("warn", "state unknown").note(&failure.text()),
    };
    let mut row = row.note(if secrets.is_empty() { "No secrets yet" } else { "" });
    for (tone, word) in [("good", "synced"), ("warn", "in progress"), ("bad", "not synced")] {
        let count = secrets.iter().filter(|one| state(one).0 == tone).count();
        if count > 0 {
            row = row.tag(tone, &format!("{count} {word}"));
        }
    }
    row
}

async fn show(
    browser: &Browser<'_>,
    client: Client<'_>,
    to: &Destination<'_>,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let secrets = allowed(to.secrets(client).await)?;
    let rights = Rights::ask(client, &[&to.path, &to.set]).await;
    let may_set = rights.may(&to.set, "update");
    let row = |secret: &Json| {
        let path = plain(&secret["path"]);
        let (tone, word) = state(secret);
        let sync = Action::new(browser, "sync", "Sync now").hidden("secret", &path);
        Row::new(&path, &url(&to.url, &[("secret", path.as_str())]))
            .note(&error(secret))
            .tag(tone, word)
            .when("compared", compared(secret))
            .action_if(may_set, &sync)
    };
    let list = List::new("Secrets", "No secret is synced to this destination.");
    let list = match &secrets {
        Some(secrets) => {
            let (shown, next) = paged(browser, secrets);
            list.rows(shown.iter().map(row)).next(&next)
        }
        None => list.denied("read", &to.associations),
    };
    let add = Editor::new(browser, "add", "Sync")
        .title("Sync a secret")
        .intro("Syncing continues until it is stopped, even if you lose access to the secret.")
        .input(Input::text("secret_name", "Secret").placeholder("secret/app/db").required())
        .command(&Command::new(client.namespace, "sync add").arg(to.id).arg("PATH"))
        .failed(failure);
    let delete = Editor::new(browser, "delete", "Delete")
        .title("Delete the destination")
        .closed()
        .input(Input::check("purge", "Also delete the copies at the destination", false))
        .confirm(to.id)
        .failed(failure);
    let page = Page::new(to.id).under("Secrets sync", HOME);
    let page = page.button_if(rights.may_write(&to.path), "Settings", &generated(&to.path));
    with_failure(page, browser, failure, &["add", "delete"])
        .with(&list)
        .with_if(may_set, &add)
        .with_if(rights.may(&to.path, "delete"), &delete)
        .show(browser)
}

async fn show_secret(
    browser: &Browser<'_>,
    client: Client<'_>,
    to: &Destination<'_>,
    path: &str,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let secret = to.secret(client, path).await?;
    let rights = Rights::ask(client, &[&to.set, &to.remove]).await;
    let command = |words: &'static str| Command::new(client.namespace, words).arg(to.id).arg(path);
    let facts = Facts::new("")
        .text("Version", &plain(&secret["version"]))
        .when("Compared", compared(&secret))
        .text("Error", &plain(&secret["error"]));
    let row = |copy: &Json| {
        let (tone, word) = state(copy);
        Row::new(&plain(&copy["name"]), "").note(&error(copy)).tag(tone, word)
    };
    let (shown, next) = paged(browser, elements(&secret["copies"]));
    let copies = List::new("Copies", "There is no copy yet.").rows(shown.iter().map(row));
    let overwrite = Editor::new(browser, "overwrite", "Overwrite")
        .title("Overwrite the copy")
        .intro("Somebody else has written the value at the destination. Overwriting discards that value.")
        .confirm(path)
        .command(&command("sync add --force"))
        .failed(failure);
    let stop = Editor::new(browser, "stop", "Stop syncing")
        .title("Stop syncing")
        .closed()
        .input(Input::check("delete_copy", "Delete the copy at the destination", false))
        .input(Input::check("force", "Delete it even if somebody else has changed it", false))
        .confirm(path)
        .command(&command("sync remove"))
        .failed(failure);
    let is_foreign = matches!(secret["sync_status"].as_str(), Some("DRIFTED" | "CONFLICT"));
    let offers_overwrite = is_foreign || browser.action() == "overwrite";
    Page::new(path)
        .under("Secrets sync", HOME)
        .under(to.id, &to.url)
        .tag(state(&secret).1)
        .with(&facts)
        .with(&copies.next(&next))
        .with_if(offers_overwrite && rights.may(&to.set, "update"), &overwrite)
        .with_if(rights.may(&to.remove, "update"), &stop)
        .show(browser)
}
