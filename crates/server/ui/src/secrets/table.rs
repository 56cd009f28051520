//! The secrets of a folder side by side, such as the environments of an application: a row for each key.
//!
//! The names come from `subkeys`. Values are read only for a form that asks for them.

use super::key_form::KeyForm;
use super::walk::FolderListing;
use super::{Crumb, Place, read};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Html, Rights, url};
use crate::pages::access::texts;
use crate::pages::request;
use crate::reply::Reply;
use crate::text::plain;
use askama::Template;
use http::StatusCode;
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Maximum number of secrets in the web UI's table of keys.
const COLUMNS_MAX: usize = 40;
/// Maximum number of keys in the web UI's table of keys.
const ROWS_MAX: usize = 4_000;

struct Column {
    name: String,
    /// The page of the secret, or the form that creates its first version.
    url: String,
    created: String,
    /// `None` if the user may not see them.
    keys: Option<BTreeSet<String>>,
    is_deleted: bool,
    may_read: bool,
    may_edit: bool,
    /// The page on which the user requests access, if there is one.
    request: String,
    /// Only after the user has asked for the comparison.
    values: Option<Map<String, Json>>,
}

struct Cell {
    /// `set`, `missing`, `same` or `unknown`.
    state: &'static str,
    text: String,
    /// The form for this key; empty without the right to use it.
    url: String,
    label: String,
    is_open: bool,
}

struct KeyRow {
    key: String,
    cells: Vec<Cell>,
}

#[derive(Template)]
#[template(path = "table.html")]
struct KeyTable<'a> {
    crumbs: Vec<Crumb>,
    name: &'a str,
    url: String,
    columns: Vec<Column>,
    rows: Vec<KeyRow>,
    missing: usize,
    is_compared: bool,
    /// The open form, and the key below whose row it is. Without such a row, it is above the table.
    form: Option<(Option<String>, Html)>,
    form_token: String,
}

impl KeyTable<'_> {
    fn form_at(&self, key: Option<&str>) -> Option<&Html> {
        self.form.as_ref().filter(|(at, _)| at.as_deref() == key).map(|(_, form)| form)
    }

    fn readable(&self) -> usize {
        self.columns.iter().filter(|column| column.may_read).count()
    }

    fn first_editable(&self) -> Option<String> {
        let column = self.columns.iter().find(|column| column.may_edit)?;
        Some(url(&self.url, &[("in", &column.name)]))
    }
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    let (address, mut columns) =
        (format!("{}?keys", place.url()), columns(browser, client, place).await?);
    let (mut form, mut status) = (None, StatusCode::OK);
    if browser.query.has("in") {
        let editable =
            columns.iter().filter(|column| column.may_edit).map(|column| column.name.clone());
        match KeyForm::answer(browser, client, place, editable.collect()).await? {
            ControlFlow::Break(reply) => return Ok(reply),
            ControlFlow::Continue(open) => {
                status =
                    if open.error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK };
                form = Some((open.key.clone(), Html::of(&open)));
            }
        }
    }
    let is_compared = browser.action() == "compare";
    for column in columns.iter_mut().filter(|column| is_compared && column.may_read) {
        if column.keys.as_ref().is_some_and(|keys| !keys.is_empty()) {
            column.values = Some(
                read(client, &place.at(format!("{}{}", place.path, column.name)), 0).await?.values,
            );
        }
    }
    let keys: BTreeSet<&String> =
        columns.iter().flat_map(|column| column.keys.iter().flatten()).collect();
    if keys.len() > ROWS_MAX {
        return Err(Failure::invalid(&format!(
            "These secrets have more than {ROWS_MAX} keys. Use `holdfast kv diff`."
        )));
    }
    if let Some((at, _)) = &mut form {
        at.take_if(|key| !keys.contains(&*key));
    }
    let row = |key: &String| {
        let cells = (0..columns.len()).map(|at| cell(browser, &address, &columns[..=at], key));
        KeyRow { key: key.clone(), cells: cells.collect() }
    };
    let rows: Vec<KeyRow> = keys.into_iter().map(row).collect();
    let table = KeyTable {
        crumbs: place.crumbs(),
        name: place.name(),
        missing: rows
            .iter()
            .flat_map(|row| &row.cells)
            .filter(|cell| cell.state == "missing")
            .count(),
        url: address,
        columns,
        rows,
        is_compared,
        form,
        form_token: browser.form_token(),
    };
    Ok(browser.page_with(status, place.name(), Tab::Secrets, &table))
}

/// The secrets of the folder, oldest first. That is the order of an application's environments.
async fn columns(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Vec<Column>, Failure> {
    let root = place.at(String::new()).api("metadata");
    let listing = FolderListing::of(client, &root, &place.path).await?;
    if listing.secrets().count() > COLUMNS_MAX {
        return Err(Failure::invalid(&format!(
            "This folder has more than {COLUMNS_MAX} secrets, which a table cannot show."
        )));
    }
    let mut details = Vec::new();
    listing
        .details(client, &root, &[("include_subkeys", "true")], |name, info| {
            details.push((name.to_owned(), info.clone()))
        })
        .await?;
    let secret = |name: &str| place.at(format!("{}{name}", place.path));
    let paths: Vec<String> = details.iter().map(|(name, _)| secret(name).api("data")).collect();
    let (rights, mut columns) = (Rights::ask(client, &paths).await, Vec::new());
    for ((name, info), path) in details.into_iter().zip(&paths) {
        let (may_read, is_new) = (rights.may(path, "read"), info["current_version"] == 0);
        let may_edit = may_read && rights.may(path, "update");
        columns.push(Column {
            url: match (is_new, may_edit) {
                (true, true) => url(&format!("{}?new", place.url()), &[("name", &name)]),
                (true, false) => String::new(),
                (false, _) => secret(&name).url(),
            },
            created: plain(&info["created_time"]),
            keys: info["subkeys"].is_array().then(|| texts(&info["subkeys"]).into_iter().collect()),
            is_deleted: info["deleted"] == true,
            request: if may_read { String::new() } else { request::address(browser, path).await },
            name,
            may_read,
            may_edit,
            values: None,
        });
    }
    columns.sort_by(|one, other| {
        (one.created.is_empty(), &one.created).cmp(&(other.created.is_empty(), &other.created))
    });
    Ok(columns)
}

/// The cell of a key in the last of these columns.
fn cell(browser: &Browser<'_>, address: &str, columns: &[Column], key: &str) -> Cell {
    let (column, before) = columns.split_last().expect("the slice ends with the cell's column");
    let value = |column: &'_ Column| column.values.as_ref()?.get(key).cloned();
    let same = value(column)
        .and_then(|own| before.iter().find(|other| value(other).as_ref() == Some(&own)));
    let (state, text) = match (column.keys.as_ref().map(|keys| keys.contains(key)), same) {
        (None, _) => ("unknown", "unknown".to_owned()),
        (Some(false), _) => ("missing", "missing".to_owned()),
        (Some(true), Some(other)) => ("same", format!("same as {}", other.name)),
        (Some(true), None) => ("set", "set".to_owned()),
    };
    let is_usable =
        if state == "missing" { column.may_edit } else { column.may_read && state != "unknown" };
    let query = &browser.query;
    Cell {
        // An empty name would be left out.
        url: if is_usable {
            url(address, &[("in", &column.name), ("key", &Json::from(key).to_string())])
        } else {
            String::new()
        },
        label: format!("{key} in {}: {text}", column.name),
        is_open: query.get("in") == column.name
            && serde_json::from_str::<String>(query.get("key")).is_ok_and(|open| open == key),
        state,
        text,
    }
}
