//! The form for the settings and the custom metadata of a secret.
//!
//! Only what the user has changed is sent, with check-and-set on the version of the metadata that the page showed.

use super::Place;
use crate::api::{Client, Failure};
use crate::browser::{Browser, Form};
use crate::kit::{Command, Editor, Input, Note, Rights, add_pairs, correctable, done, edited};
use crate::reply::Reply;
use crate::text::plain;
use data_encoding::HEXLOWER;
use serde_json::{Map, Value as Json};

const FORM: &str = "metadata";
/// The fields for numbers and durations, with their labels and help. An empty one means zero.
const LIMITS: [(&str, &str, &str); 2] = [
    (
        "max_versions",
        "Versions to keep",
        "The next write erases older ones. The greater one of this and the engine's setting applies; 10 if both are 0.",
    ),
    (
        "delete_version_after",
        "Delete new versions after",
        "Such as 720h; 0s for never. A shorter setting of the engine applies.",
    ),
];
const SWITCHES: [(&str, &str); 2] = [
    ("cas_required", "Require check-and-set for writes"),
    ("metadata_cas_required", "Require check-and-set for changes of the metadata"),
];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    let path = place.api("metadata");
    let stored = client.read(&path).await?;
    let mut failure = None;
    if browser.action() == FORM {
        match correctable(save(client, &path, &browser.form, &stored).await)? {
            Ok(code) => return done(&place.url(), code),
            Err(failed) => failure = Some(failed),
        }
    }
    let may_write = Rights::ask(client, &[&path]).await.may(&path, "update");
    let is_outdated = failure.is_some() && is_outdated(&browser.form, &stored);
    let denied = format!("To change the metadata, you need the capability update on {path}.");
    let command = command(client.namespace, place, &stored);
    let editor = editor(browser, &stored).command(&command);
    place
        .page(&format!("Metadata of {}", place.name()))
        .button_if(is_outdated, "Load it again", &browser.here())
        .with_if(!may_write, &Note::new("warn", &denied))
        .with_if(may_write, &editor.failed(failure.as_ref()))
        .show(browser)
}

fn custom(stored: &Json) -> Map<String, Json> {
    stored["custom_metadata"].as_object().cloned().unwrap_or_default()
}

/// The form's field for a key of custom metadata, which can contain any character.
fn field_of(key: &str) -> String {
    format!("custom-{}", HEXLOWER.encode(key.as_bytes()))
}

fn editor<'a>(browser: &'a Browser<'_>, stored: &Json) -> Editor<'a> {
    let version = plain(&stored["current_metadata_version"]);
    let mut editor = Editor::new(browser, FORM, "Save")
        .intro("Metadata is not secret, and has no history. Clear a value of custom metadata to remove its key.")
        .hidden("metadata_cas", &version)
        .hidden("created", &plain(&stored["created_time"]));
    for (key, value) in &custom(stored) {
        let (name, value) = (field_of(key), plain(value));
        editor = editor.tracks(&name, &value).input(Input::text(&name, key).value(&value));
    }
    let more = Input::area("custom_metadata", "Add custom metadata", 3);
    editor = editor.input(more.placeholder("owner=ops").help("One KEY=VALUE on each line."));
    for (name, label, help) in LIMITS {
        let value = plain(&stored[name]);
        editor = editor.input(Input::text(name, label).value(&value).help(help));
    }
    for (name, label) in SWITCHES {
        editor = editor.input(Input::check(name, label, stored[name] == true));
    }
    editor
}

fn command(namespace: &str, place: &Place, stored: &Json) -> Command {
    let mut command = Command::new(namespace, "kv metadata put");
    for name in ["max_versions", "delete_version_after", "cas_required"] {
        let flag = format!("--{}", name.replace('_', "-"));
        command = command.pair(&flag, &plain(&stored[name]));
    }
    for (key, value) in &custom(stored) {
        command = command.pair("--custom-metadata", &format!("{key}={}", plain(value)));
    }
    command.arg(&place.full())
}

/// A secret that was erased and created again can have the same version.
fn is_outdated(form: &Form, stored: &Json) -> bool {
    form.get("metadata_cas") != plain(&stored["current_metadata_version"])
        || form.get("created") != plain(&stored["created_time"])
}

/// Returns the code of the notice.
async fn save(
    client: Client<'_>,
    path: &str,
    form: &Form,
    stored: &Json,
) -> Result<&'static str, Failure> {
    if is_outdated(form, stored) {
        let text =
            "Somebody has changed the metadata meanwhile, so yours was not saved. Load it again.";
        return Err(Failure::invalid(text));
    }
    let mut body = changes(form, stored)?;
    if body.is_empty() {
        return Ok("same");
    }
    let version = stored["current_metadata_version"].clone();
    body.insert("metadata_cas".to_owned(), version);
    client.write(path, Json::Object(body)).await?;
    Ok("stored")
}

fn changes(form: &Form, stored: &Json) -> Result<Map<String, Json>, Failure> {
    let mut body = Map::new();
    for (name, ..) in LIMITS {
        let typed = form.trimmed(name);
        if typed != plain(&stored[name]) {
            let typed = if typed.is_empty() { "0" } else { typed };
            body.insert(name.to_owned(), typed.into());
        }
    }
    for (name, _) in SWITCHES {
        if stored[name] != form.has(name) {
            body.insert(name.to_owned(), form.has(name).into());
        }
    }
    let (before, mut after) = (custom(stored), Map::new());
    for (key, value) in &before {
        match edited(form, &field_of(key), &plain(value))? {
            Some(typed) if typed.is_empty() => {}
            typed => {
                drop(after.insert(key.clone(), typed.map_or_else(|| value.clone(), Json::from)))
            }
        }
    }
    add_pairs(&mut after, form.get("custom_metadata"))
        .map_err(|why| Failure::field("custom_metadata", &why))?;
    if after != before {
        body.insert("custom_metadata".to_owned(), after.into());
    }
    Ok(body)
}
