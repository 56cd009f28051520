//! Rotated credentials: their state, rotating now, and where to set up rotation.

use super::calls::{check_new, time};
use super::fields::{self, Field, field};
use super::state::{Engine, allowed, paged, with_failure};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Action, Editor, Input, List, Page, Rights, Row};
use crate::kit::{correctable, done, generated, url};
use crate::reply::Reply;
use crate::text::{elements, plain};
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/rotation";
const ROUTE: &str = "sys/rotations";

static WEBHOOK: &[Field] = &[
    field("key", "Key to rotate").value("password"),
    field("webhook_url", "Webhook URL")
        .help("Gets each new value by POST, and sets it in the system that the secret is for.")
        .required(),
    field("webhook_token", "Bearer token for the webhook").secret(),
    field("rotation_period", "Time between rotations").value("720h"),
    field("rotation_schedule", "Cron schedule in UTC, if the time above is empty").folded(),
    field("password_policy", "Password policy").folded(),
    field("check_url", "Health check URL")
        .help("If it fails after a rotation, the rotation is rolled back.")
        .folded(),
    field("notify_url", "URL for notifications").folded(),
    field("webhook_ca", "CA certificates for these URLs").lines().folded(),
];

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let engines = Engine::all(client).await?;
    let list = list(browser, client, &engines).await?;
    let mut paths = Vec::new();
    let mut places = Vec::new();
    for engine in &engines {
        if engine.kind == "kv" && engine.is_versioned {
            paths.push(engine.at("rotation/PATH"));
        }
        places.extend(place(engine));
    }
    let rights = Rights::ask(client, &paths).await;
    let example = paths.iter().find(|path| rights.may_write(path));
    let webhook = Editor::new(browser, "webhook", "Set up the rotation")
        .title("Rotate a KV secret through a webhook")
        .closed()
        .input(Input::text("path", "Secret").placeholder("secret/app/db").required());
    let webhook = fields::add(webhook, client, example.map_or("", String::as_str), WEBHOOK);
    let has_places = !places.is_empty();
    let places = List::new("Set up rotation in an engine", "").rows(places);
    with_failure(Page::new("Rotation"), browser, failure.as_ref(), &["webhook"])
        .with(&list)
        .with_if(has_places, &places)
        .with_if(example.is_some(), &webhook.failed(failure.as_ref()))
        .show(browser)
}

async fn act(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    match browser.action() {
        "rotate" => {
            let all = client.read(ROUTE).await?;
            let path = browser.form.get("rotated");
            let found = elements(&all["rotations"])
                .iter()
                .find(|one| one["path"] == path)
                .ok_or_else(|| Failure::invalid("This secret is no longer rotated."))?;
            client.write(&plain(&found["rotate_path"]), json!({})).await?;
            done(&browser.here(), "rotated")
        }
        "webhook" => {
            let (engine, secret) = Engine::of_secret(browser, client, "path").await?;
            // In version 1, this write would store the form as a secret.
            if !engine.is_versioned || secret.is_empty() {
                return Err(Failure::field("path", "must be a secret in a KV engine of version 2"));
            }
            let path = engine.at(&format!("rotation/{secret}"));
            check_new(client, &path, "path").await?;
            client.write(&path, fields::body(browser, WEBHOOK)).await?;
            done(HOME, "made")
        }
        _ => Err(Failure::no_page()),
    }
}

async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    engines: &[Engine],
) -> Result<List, Failure> {
    let list = List::new("", "None of the secrets that you may read is rotated.");
    let Some(all) = allowed(client.read(ROUTE).await)? else {
        return Ok(list.denied("read", ROUTE));
    };
    let mut all: Vec<&Json> = elements(&all["rotations"]).iter().collect();
    all.sort_by_key(|one| (one["state"] != "failing", one["state"] == "ok"));
    let (shown, next) = paged(browser, &all);
    let paths: Vec<String> = shown.iter().map(|one| plain(&one["rotate_path"])).collect();
    let rights = Rights::ask(client, &paths).await;
    let mut rows = Vec::new();
    for (one, rotate_path) in shown.iter().zip(&paths) {
        let rotate =
            Action::new(browser, "rotate", "Rotate now").hidden("rotated", &plain(&one["path"]));
        rows.push(row(one, engines).action_if(rights.may(rotate_path, "update"), &rotate));
    }
    Ok(list.rows(rows).next(&next))
}

fn row(rotation: &Json, engines: &[Engine]) -> Row {
    let (path, state) = (plain(&rotation["path"]), plain(&rotation["state"]));
    let tone = match state.as_str() {
        "ok" => "good",
        "failing" => "bad",
        _ => "warn",
    };
    let behind = plain(&rotation["not_fetched_by"]).replace('\n', ", ");
    let mut notes = vec![plain(&rotation["error"])];
    if !behind.is_empty() {
        notes.push(format!("Not yet fetched by {behind}"));
    }
    notes.retain(|note| !note.is_empty());
    let settings = engines.iter().find_map(|engine| settings(engine, &path));
    Row::new(&path, &settings.unwrap_or_default())
        .note(&notes.join(" · "))
        .tag(tone, &state)
        .when("rotated", time(&rotation["last_rotation"]))
        .when("next", time(&rotation["next_rotation"]))
}

/// The page with the settings for a secret of this engine, by the path at which clients read the secret.
fn settings(engine: &Engine, path: &str) -> Option<String> {
    let rest = path.strip_prefix(engine.at("").as_str())?;
    let (part, name) = rest.split_once('/')?;
    let part = match part {
        "data" => "rotation",
        "static-creds" => "static-roles",
        "static-cred" => "static-role",
        "config" => "config",
        "keys" => return Some(url(&engine.url("/ui/admin/transit"), &[("key", name)])),
        _ => return None,
    };
    Some(generated(&engine.at(&format!("{part}/{name}"))))
}

/// Where an engine has what it can rotate.
fn place(engine: &Engine) -> Option<Row> {
    let roles = "A static role rotates the credential of an existing account.";
    let (page, note) = match engine.kind.as_str() {
        "database" | "aws" => (generated(&engine.at("static-roles/")), roles),
        "ldap" => (generated(&engine.at("static-role/")), roles),
        "transit" => (engine.url("/ui/admin/transit"), "Each key can have a rotation period."),
        _ => return None,
    };
    Some(Row::new(&engine.path, &page).note(note).tag("", &engine.kind))
}
