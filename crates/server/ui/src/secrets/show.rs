//! The page of a secret: its keys, its versions, and what can be done with them.

use super::values::shown;
use super::{Crumb, Place, read};
use crate::api::{Ask, Client, Failure, grants};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Editor, Html, Note, confirmed};
use crate::pages::{request, share};
use crate::reply::{self, Reply, redirect};
use crate::text::{When, members_of, plain};
use askama::Template;
use http::StatusCode;
use serde_json::{Map, Value as Json, json};

struct Key {
    name: String,
    /// Only if the user has asked for it.
    value: Option<String>,
}

struct Version {
    number: u64,
    created: Option<When>,
    /// When it is deleted automatically.
    expires: Option<When>,
    /// Who has created it; empty if that is unknown.
    author: String,
    deleted: bool,
    destroyed: bool,
}

/// What the session may do with the secret.
struct Rights {
    read: bool,
    edit: bool,
    write_only: bool,
    edit_metadata: bool,
    copy: bool,
    delete: bool,
    undelete: bool,
    destroy: bool,
    remove: bool,
}

#[derive(Template)]
#[template(path = "secret.html")]
struct Secret<'a> {
    crumbs: Vec<Crumb>,
    name: &'a str,
    full: String,
    url: String,
    versioned: bool,
    /// The version that is shown, and the newest one.
    version: u64,
    current: u64,
    keys: Vec<Key>,
    /// Why there are no keys: the version is deleted.
    gone: bool,
    created: Option<When>,
    versions: Vec<Version>,
    notes: Vec<(String, String)>,
    rights: Rights,
    /// The forms that delete something.
    deletions: Vec<Html>,
    /// The page on which the user requests access to the values, if there is one.
    request: String,
    form_token: String,
}

impl Key {
    /// A form would alter some names.
    fn as_json(&self) -> String {
        Json::from(self.name.as_str()).to_string()
    }
}

impl Secret<'_> {
    fn all_revealed(&self) -> bool {
        self.keys.iter().all(|key| key.value.is_some())
    }
}

#[derive(Template)]
#[template(path = "missing.html")]
struct Missing<'a> {
    crumbs: Vec<Crumb>,
    name: &'a str,
    folder: String,
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    if browser.is_post {
        return act(browser, client, place).await;
    }
    let version = browser.query.get("version").parse().unwrap_or_default();
    show(browser, client, place, version, &Map::new()).await
}

/// The page. `revealed` are the values that the user has asked for.
async fn show(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
    version: u64,
    revealed: &Map<String, Json>,
) -> Result<Reply, Failure> {
    let (metadata, keys, rights) = futures::join!(
        metadata(client, place),
        keys(client, place, version),
        rights(client, place)
    );
    let metadata = metadata?;
    let (keys, about) = match keys {
        Err(failure) if failure.is_missing() && failure.data["metadata"].is_object() => {
            (None, failure.data)
        }
        Err(failure) if failure.is_missing() => return missing(browser, place),
        Err(failure) if failure.is_denied() && rights.write_only => {
            return unreadable(browser, place);
        }
        keys => {
            let (keys, about) = keys?;
            (Some(keys), about)
        }
    };
    let shown_version = about["metadata"]["version"].as_u64().unwrap_or(version);
    let deletions = deletions(browser, place, &rights, shown_version, keys.is_none());
    let key = |name: String| Key { value: revealed.get(&name).map(shown), name };
    let notes = members_of(&metadata["custom_metadata"]);
    let page = Secret {
        crumbs: place.crumbs(),
        name: place.name(),
        full: place.full(),
        url: place.url(),
        versioned: place.versioned,
        version: shown_version,
        current: metadata["current_version"].as_u64().unwrap_or(shown_version),
        gone: keys.is_none(),
        keys: keys.unwrap_or_default().into_iter().map(key).collect(),
        created: about["metadata"]["created_time"].as_str().and_then(When::parse),
        versions: versions(&metadata),
        notes: notes.map(|(name, value)| (name.clone(), shown(value))).collect(),
        deletions,
        request: if rights.read {
            String::new()
        } else {
            request::address(browser, &place.full()).await
        },
        rights,
        form_token: browser.form_token(),
    };
    browser.page(place.name(), Tab::Secrets, &page)
}

/// The forms that the user may use. One that was sent with a wrong name shows that.
fn deletions(
    browser: &Browser<'_>,
    place: &Place,
    rights: &Rights,
    version: u64,
    is_gone: bool,
) -> Vec<Html> {
    let form = |id: &str, label: &str, intro: &str| {
        let editor = Editor::new(browser, id, label).title(label).intro(intro);
        editor.closed().hidden("version", &version.to_string())
    };
    let wrong_name = confirmed(browser, place.name()).err();
    let mut forms = Vec::new();
    if place.versioned && rights.delete && !is_gone {
        let label = format!("Delete version {version}");
        forms.push(form("delete", &label, "It can be brought back later."));
    }
    if place.versioned && rights.destroy {
        let label = format!("Destroy version {version}");
        let intro = "Its values are erased. This cannot be undone.";
        forms.push(form("destroy", &label, intro).confirm(place.name()));
    }
    if rights.remove {
        let intro = "It is erased with all its versions. This cannot be undone.";
        forms.push(form("remove", "Erase the secret", intro).confirm(place.name()));
    }
    let shown = |editor: Editor<'_>| Html::of(&editor.failed(wrong_name.as_ref()));
    forms.into_iter().map(shown).collect()
}

fn unreadable(browser: &Browser<'_>, place: &Place) -> Result<Reply, Failure> {
    place
        .page(place.name())
        .button_if(true, "Edit", &format!("{}?edit", place.url()))
        .with(&Note::new("warn", "You may write this secret, but not read it."))
        .show(browser)
}

fn missing(browser: &Browser<'_>, place: &Place) -> Result<Reply, Failure> {
    let crumbs = place.crumbs();
    let page = Missing {
        folder: crumbs.last().map(|crumb| crumb.url.clone()).unwrap_or_default(),
        crumbs,
        name: place.name(),
    };
    Ok(browser.page_with(StatusCode::NOT_FOUND, place.name(), Tab::Secrets, &page))
}

/// The versions and notes. Null if the caller may not see them.
async fn metadata(client: Client<'_>, place: &Place) -> Result<Json, Failure> {
    if !place.versioned {
        return Ok(Json::Null);
    }
    match client.read(&place.api("metadata")).await {
        Err(failure) if failure.is_denied() || failure.is_missing() => Ok(Json::Null),
        read => read,
    }
}

/// The names of the keys, and the data of the response.
async fn keys(
    client: Client<'_>,
    place: &Place,
    version: u64,
) -> Result<(Vec<String>, Json), Failure> {
    let of = |data: &Json| members_of(data).map(|(key, _)| key.clone()).collect();
    if !place.versioned {
        return Ok((of(&client.read(&place.full()).await?), Json::Null));
    }
    for (part, member) in [("subkeys", "subkeys"), ("data", "data")] {
        let path = place.api(part);
        match client.send(Ask::new("GET", &path).version(version)).await {
            // Some policies allow only to read the values.
            Err(failure) if failure.is_denied() && part == "subkeys" => {}
            Err(failure) => return Err(failure),
            Ok(mut body) => {
                return Ok((
                    of(&body["data"][member]),
                    json!({ "metadata": body["data"]["metadata"].take() }),
                ));
            }
        }
    }
    Err(Failure::invalid("The secret cannot be read."))
}

async fn rights(client: Client<'_>, place: &Place) -> Rights {
    let paths = ["data", "delete", "undelete", "destroy", "metadata"].map(|part| place.api(part));
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    let granted = client.capabilities(&paths).await;
    let may =
        |at: usize, wanted: &[&str]| granted.get(at).is_some_and(|granted| grants(granted, wanted));
    let write = ["create", "update"];
    Rights {
        read: may(0, &["read"]),
        edit: may(0, &write) && may(0, &["read"]),
        write_only: may(0, &["update", "patch"]) && !may(0, &["read"]),
        edit_metadata: place.versioned && may(4, &["read"]) && may(4, &["update"]),
        copy: place.is_shared() && may(0, &["read"]) && may(4, &["read"]),
        delete: may(1, &write),
        undelete: may(2, &write),
        destroy: may(3, &write),
        remove: may(4, &["delete"]),
    }
}

fn versions(metadata: &Json) -> Vec<Version> {
    let versions = members_of(&metadata["versions"]);
    let version = |(number, about): (&String, &Json)| {
        let deletion = about["deletion_time"].as_str().and_then(When::parse);
        let is_later = |when: &When| when.seconds_left() > 0;
        Some(Version {
            number: number.parse().ok()?,
            created: about["created_time"].as_str().and_then(When::parse),
            expires: deletion.filter(is_later),
            author: plain(&about["created_by"]["actor"]),
            deleted: deletion.is_some_and(|when| !is_later(&when)),
            destroyed: about["destroyed"] == true,
        })
    };
    let mut versions: Vec<Version> = versions.filter_map(version).collect();
    versions.sort_by_key(|version| std::cmp::Reverse(version.number));
    versions
}

/// Does what a form on the page asks for.
async fn act(browser: &Browser<'_>, client: Client<'_>, place: &Place) -> Result<Reply, Failure> {
    let form = &browser.form;
    let version: u64 = form.get("version").parse().unwrap_or_default();
    let back = |done: &str| Ok(redirect(&format!("{}?done={done}", place.url())));
    let versions = json!({ "versions": [version] });
    match form.get("do") {
        "restore" => {
            let old = read(client, place, version).await?;
            if old.deleted {
                return Err(Failure::invalid("This version is deleted. Bring it back first."));
            }
            let current = form.get("current").parse().unwrap_or_default();
            super::edit::store(client, place, old.values, current).await?;
            back("restored")
        }
        "delete" if place.versioned => {
            client.write(&place.api("delete"), versions).await?;
            back("deleted")
        }
        "undelete" => {
            client.write(&place.api("undelete"), versions).await?;
            back("undeleted")
        }
        "destroy" | "remove" if confirmed(browser, place.name()).is_err() => {
            show(browser, client, place, version, &Map::new()).await
        }
        "destroy" => {
            client.write(&place.api("destroy"), versions).await?;
            back("destroyed")
        }
        "remove" => {
            client.delete(&place.api("metadata")).await?;
            let folder = place.crumbs().pop().map(|crumb| crumb.url);
            Ok(redirect(&format!("{}?done=removed", folder.unwrap_or_default())))
        }
        "download" => {
            let values = read(client, place, version).await?.values;
            let (text, warnings) =
                holdfast_text::format_env(&values).map_err(|why| Failure::invalid(&why))?;
            let comments: String =
                warnings.iter().flat_map(|warning| ["# ", warning, "\n"]).collect();
            Ok(reply::attachment("secret.env", comments + &text))
        }
        "share" if !form.get("only").is_empty() => {
            let key: Option<String> = serde_json::from_str(form.get("only")).ok();
            let mut values = read(client, place, version).await?.values;
            values.retain(|name, _| Some(name) == key.as_ref());
            if values.is_empty() {
                return Err(Failure::invalid("The secret no longer has this key."));
            }
            share::values(browser, client, values.into(), &place.url()).await
        }
        "share" => {
            let path = place.api("data");
            let ask = Ask::new("GET", &path).version(version);
            let answer = client.send(ask.wrapped(share::lifetime(form))).await?;
            share::link(browser, &answer, &place.url())
        }
        _ => reveal(browser, client, place, version).await,
    }
}

/// Shows the value of one key, or all.
async fn reveal(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
    version: u64,
) -> Result<Reply, Failure> {
    let mut values = read(client, place, version).await?.values;
    if let Some(key) = browser.form.has("key").then(|| browser.form.get("key")) {
        values.retain(|name, _| name == key);
    }
    if browser.is_script {
        let values: Map<String, Json> =
            values.iter().map(|(key, value)| (key.clone(), shown(value).into())).collect();
        return Ok(reply::json(&json!({ "values": values })));
    }
    show(browser, client, place, version, &values).await
}
