//! Aliases: the names under which auth methods know an entity or an external group.

use super::methods;
use super::records::Kind;
use crate::admin::calls::text;
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Editor, Input, List, Page, Rights, Row, confirmed};
use crate::text::elements;
use serde_json::{Value as Json, json};

/// The ID of a form that deletes an alias is this, and the alias's ID.
pub(super) const DELETE: &str = "unalias-";

/// An entity has a list of aliases, and a group one or an empty object.
pub(super) fn of(record: &Json) -> Vec<&Json> {
    let all = elements(&record["aliases"]).iter().chain([&record["alias"]]);
    all.filter(|alias| alias["id"].is_string()).collect()
}

/// A second alias of a group would replace the first.
fn has_room(record: &Json) -> bool {
    !record["alias"]["id"].is_string()
}

fn path(kind: &Kind, alias: &Json) -> String {
    format!("identity/{}-alias/id/{}", kind.word, text(&alias["id"]))
}

/// The entity or group that has an alias; null if there is none.
pub(super) async fn owner(
    client: Client<'_>,
    kind: &Kind,
    accessor: &str,
    name: &str,
) -> Result<Json, Failure> {
    let body = json!({ "alias_name": name, "alias_mount_accessor": accessor });
    let path = format!("identity/lookup/{}", kind.word);
    let mut answer = client.write(&path, body).await?;
    Ok(answer["data"].take())
}

pub(super) async fn add(
    browser: &Browser<'_>,
    client: Client<'_>,
    kind: &Kind,
    record: &Json,
) -> Result<(), Failure> {
    if !has_room(record) {
        return Err(Failure::invalid(
            "Somebody else has added an alias meanwhile, and a group has only one.",
        ));
    }
    let (accessor, name) = (browser.form.get("mount_accessor"), browser.form.trimmed("name"));
    if name.is_empty() {
        return Err(Failure::field("name", "is required"));
    }
    // The API would take the alias away from its owner.
    let owner = owner(client, kind, accessor, name).await?;
    if owner.is_object() {
        let text = format!("is an alias of {}: delete it there first", text(&owner["name"]));
        return Err(Failure::field("name", &text));
    }
    let body = json!({ "name": name, "mount_accessor": accessor, "canonical_id": record["id"] });
    let path = format!("identity/{}-alias", kind.word);
    client.write(&path, body).await.map(drop)
}

pub(super) async fn delete(
    browser: &Browser<'_>,
    client: Client<'_>,
    kind: &Kind,
    record: &Json,
) -> Result<(), Failure> {
    let id = browser.action().trim_start_matches(DELETE);
    let alias = of(record)
        .into_iter()
        .find(|alias| alias["id"] == id)
        .ok_or_else(|| Failure::invalid("This alias no longer exists."))?;
    confirmed(browser, text(&alias["name"]))?;
    client.delete(&path(kind, alias)).await
}

/// Adds the aliases of a record to its page, with their forms.
pub(super) async fn show(
    browser: &Browser<'_>,
    mut page: Page,
    (kind, record): (&Kind, &Json),
    failure: Option<&Failure>,
) -> Result<Page, Failure> {
    let client = browser.client()?;
    let aliases = of(record);
    let creation = format!("identity/{}-alias", kind.word);
    let lookup = format!("identity/lookup/{}", kind.word);
    let mut paths = vec![creation.clone(), lookup.clone()];
    for alias in &aliases {
        paths.push(path(kind, alias));
    }
    let rights = Rights::ask(client, &paths).await;
    let methods = methods(client).await?;
    let rows = aliases.iter().map(|alias| {
        Row::new(text(&alias["name"]), "")
            .note(text(&alias["mount_path"]))
            .tag("", text(&alias["mount_type"]))
    });
    page = page.with(&List::new("Aliases", "No aliases, so no login leads here.").rows(rows));
    for alias in &aliases {
        let name = text(&alias["name"]);
        let id = format!("{DELETE}{}", text(&alias["id"]));
        let form = Editor::new(browser, &id, "Delete the alias")
            .title(&format!("Delete the alias {name} at {}", text(&alias["mount_path"])))
            .closed()
            .intro(kind.without_alias)
            .confirm(name)
            .failed(failure);
        page = page.with_if(rights.may(&path(kind, alias), "delete"), &form);
    }
    let options: Vec<(&str, &str)> =
        methods.iter().map(|method| (method.accessor.as_str(), method.path.as_str())).collect();
    let form = Editor::new(browser, "alias", "Add")
        .title("Add an alias")
        .closed()
        .input(Input::choice("mount_accessor", "Auth method", &options))
        .input(Input::text("name", "Name in the auth method").required())
        .failed(failure);
    let adds = rights.may_write(&creation) && rights.may_write(&lookup) && !options.is_empty();
    Ok(page.with_if(adds && (has_room(record) || browser.action() == "alias"), &form))
}
