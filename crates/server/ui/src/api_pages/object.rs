//! Stored settings, such as a role: show, create, edit and delete.

use super::action::deletion;
use super::form::Fields;
use super::routes::{Place, Route, Target};
use super::values::shown;
use super::{At, action, lists, sentence, typed_name};
use crate::api::{Ask, Failure};
use crate::kit::{
    Action, Command, Editor, Facts, Input, Note, Page, Rights, correctable, done, is_secret_name,
};
use crate::reply::Reply;
use crate::text::{members_of, plain};
use serde_json::{Map, Value as Json};

/// The checkbox with which a user who may not read an object accepts that it is replaced.
const REPLACE: &str = "replace-existing";
/// The field for check-and-set, which the pages fill in.
const CAS: &str = "cas";
/// The field without which a read returns only the first value of a header.
const MULTIVALUE: &str = "multivalue";
static NOTHING: Json = Json::Null;

enum Stored {
    Found(Json),
    Missing,
    Denied,
}

async fn load(at: &At<'_>, route: &Route, rest: &str) -> Result<Stored, Failure> {
    let path = at.full(rest);
    let mut ask = Ask::new("GET", &path);
    if route.field(MULTIVALUE).is_some() {
        ask = ask.query(MULTIVALUE, true);
    }
    match at.client.send(ask).await.map(|mut body| body["data"].take()) {
        // As in Vault, some routes answer 200 without data, or 400, for what does not exist.
        Ok(Json::Null) => Ok(Stored::Missing),
        Ok(data) => Ok(Stored::Found(data)),
        Err(failure) if matches!(failure.status, 400 | 404) => Ok(Stored::Missing),
        Err(failure) if failure.is_denied() => Ok(Stored::Denied),
        Err(failure) => Err(failure),
    }
}

fn fields<'a>(route: &'a Route, current: &'a Json) -> Fields<'a> {
    let all = route.inputs().filter(|field| {
        field.place == Place::Input && ![CAS, MULTIVALUE].contains(&field.name.as_str())
    });
    Fields { payload: route.payload, echoes: !route.merges, ..Fields::new(all, current) }
}

pub(super) async fn answer(
    at: &At<'_>,
    target: &Target<'_>,
    route: &Route,
) -> Result<Reply, Failure> {
    let stored = load(at, route, at.rest).await?;
    let outcome = match (at.browser.action(), &stored) {
        _ if at.is_preview() => None,
        ("create", _) => Some(create(at, route, at.rest, &stored).await),
        ("edit", Stored::Found(current)) => Some(save(at, route, at.rest, current).await),
        ("edit", _) => {
            let text = "It was deleted meanwhile, or you may no longer read it. Nothing was saved.";
            return Err(Failure::invalid(text));
        }
        ("delete", _) => Some(delete(at, target).await),
        _ => None,
    };
    let failure = match outcome.map(correctable).transpose()? {
        Some(Ok(reply)) => return Ok(reply),
        Some(Err(failure)) => Some(failure),
        None => None,
    };
    let path = at.full(at.rest);
    let rights = Rights::ask(at.client, std::slice::from_ref(&path)).await;
    let writes = route.allows(&rights, &path, &["create", "update"]);
    let page = at.page(title(at, route)).intro(&sentence(&route.summary));
    let page = match &stored {
        Stored::Found(current) if at.browser.query.has("edit") && !route.creates_only => {
            return edit(at, page, route, current, failure.as_ref());
        }
        // Somebody else has created it meanwhile.
        Stored::Found(_) if at.browser.action() == "create" => {
            page.with(&creation(at, route, at.rest, None, failure.as_ref()))
        }
        Stored::Found(current) => {
            let edits = !route.creates_only && route.allows(&rights, &path, &["update"]);
            let page = page.button_if(edits, "Edit", &format!("{}?edit", at.url(at.rest)));
            show(at, page, route, current)
        }
        Stored::Missing if route.has_ids() => return Err(Failure::no_page()),
        Stored::Missing | Stored::Denied => {
            let text = match stored {
                Stored::Denied => format!("You may not read {path}."),
                _ => format!("Nothing is stored at {path} yet."),
            };
            let form = creation(at, route, at.rest, None, failure.as_ref());
            page.with(&Note::new("warn", &text)).with_if(writes, &form)
        }
    };
    let related = lists::related(at, target.first).await;
    let mut page = match related {
        Some(related) => page.beside_if(true, &related),
        None => page,
    };
    if let Some(route) = target.delete.filter(|_| !matches!(stored, Stored::Missing)) {
        let form = deletion(at, route).closed().failed(failure.as_ref());
        page = page.with_if(route.allows(&rights, &path, &["delete"]), &form);
    }
    page.show(at.browser)
}

fn title<'a>(at: &'a At<'_>, route: &Route) -> &'a str {
    match route.parameter() {
        Some(_) => at.name(),
        None => at.rest,
    }
}

async fn delete(at: &At<'_>, target: &Target<'_>) -> Result<Reply, Failure> {
    let route = target.delete.ok_or_else(Failure::no_page)?;
    let body = action::delete(at, route).await?;
    finish(at, route, &body, &at.above(), "gone")
}

/// The form that adds an object to a list. `folder` is where its path begins.
pub(super) async fn new(at: &At<'_>, route: &Route, folder: &str) -> Result<Reply, Failure> {
    let field = route.parameter().unwrap_or("name");
    let mut failure = None;
    if at.browser.action() == "create" && !at.is_preview() {
        match correctable(add(at, route, folder, field).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let name = typed_name(at.browser, field).unwrap_or("NAME");
    let rest = format!("{folder}{name}");
    at.page("New")
        .under(at.rest.trim_end_matches('/'), &at.url(at.rest))
        .intro(&sentence(&route.summary))
        .with(&creation(at, route, &rest, Some(field), failure.as_ref()))
        .show(at.browser)
}

async fn add(at: &At<'_>, route: &Route, folder: &str, field: &str) -> Result<Reply, Failure> {
    let rest = format!("{folder}{}", typed_name(at.browser, field)?);
    // With a name such as `anna/password`, the request would do something else.
    let serving = at.mount.target(&rest).and_then(|target| target.object());
    if serving.is_none_or(|serving| serving.pattern != route.pattern) {
        let text = "cannot be used here; choose another one, without slashes";
        return Err(Failure::field(field, text));
    }
    let stored = load(at, route, &rest).await?;
    create(at, route, &rest, &stored).await
}

async fn create(at: &At<'_>, route: &Route, rest: &str, stored: &Stored) -> Result<Reply, Failure> {
    match stored {
        Stored::Found(_) => {
            let text = "exists already; open it to change it";
            Err(match route.parameter() {
                Some(field) => Failure::field(field, text),
                None => Failure::invalid(&format!("{rest} {text}")),
            })
        }
        Stored::Denied if !at.browser.form.has(REPLACE) => {
            let text = "you may not read it, so it is unknown whether it exists";
            Err(Failure::field(REPLACE, text))
        }
        _ => save(at, route, rest, &NOTHING).await,
    }
}

async fn save(at: &At<'_>, route: &Route, rest: &str, current: &Json) -> Result<Reply, Failure> {
    let (fields, form) = (fields(route, current), &at.browser.form);
    let mut body = fields.body(form)?;
    if !current.is_null() && fields.is_untouched(form)? {
        return done(&at.url(rest), "same");
    }
    if route.inputs().any(|field| field.name == CAS) && !at.browser.form.has(REPLACE) {
        let version = current["version"].as_u64().unwrap_or_default();
        body.insert(CAS.to_owned(), version.into());
    }
    let answer = at.client.write(&at.full(rest), body.into()).await?;
    let code = if current.is_null() { "made" } else { "stored" };
    finish(at, route, &answer, rest, code)
}

/// Goes to the next page, unless the response has a warning or a secret, which may not be shown again.
fn finish(
    at: &At<'_>,
    route: &Route,
    answer: &Json,
    next: &str,
    code: &str,
) -> Result<Reply, Failure> {
    let mut members = members_of(&answer["data"]);
    let is_secret = members.any(|(name, value)| {
        route.field(name).is_none_or(|field| field.secret) && has_secret(name, value)
    });
    if answer["warnings"][0].is_null() && !is_secret {
        return done(&at.url(next), code);
    }
    at.page("Done")
        .button_if(true, "Continue", &at.url(next))
        .with(&Facts::response("Response", answer))
        .show(at.browser)
}

/// Whether a value that no route declares looks like a secret, or contains one.
fn has_secret(name: &str, value: &Json) -> bool {
    match value {
        Json::String(text) => !text.is_empty() && is_secret_name(name),
        Json::Array(items) => items.iter().any(|item| has_secret(name, item)),
        Json::Object(members) => members.iter().any(|(name, value)| has_secret(name, value)),
        _ => false,
    }
}

/// `named` is the parameter for which the form asks.
fn creation<'a>(
    at: &At<'a>,
    route: &Route,
    rest: &str,
    named: Option<&str>,
    failure: Option<&Failure>,
) -> Editor<'a> {
    let mut editor = Editor::new(at.browser, "create", "Create");
    if let Some(field) = named {
        let help = sentence(route.parameter_help());
        editor = editor.input(Input::text(field, field).help(&help).required());
    }
    let fields = fields(route, &NOTHING);
    editor = fields.add_to(editor, false);
    let is_unknown = failure.is_some_and(|failure| failure.text().starts_with(REPLACE));
    if is_unknown || at.browser.form.has(REPLACE) {
        editor = editor.input(Input::check(REPLACE, "Overwrite it if it exists", false));
    }
    let draft = fields.draft(at.browser, "create");
    let command = fields.command(at.client.namespace, "write", &at.full(rest), &draft);
    editor.previewed(&command).failed(failure)
}

fn edit(
    at: &At<'_>,
    page: Page,
    route: &Route,
    current: &Json,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let fields = fields(route, current);
    let reveals = at.browser.action() == "reveal";
    let draft = fields.draft(at.browser, "edit");
    let command = fields.command(at.client.namespace, "write", &at.full(at.rest), &draft);
    let editor = fields.add_to(Editor::new(at.browser, "edit", "Save"), reveals);
    let reveal = Action::new(at.browser, "reveal", "Fill in the hidden values");
    page.button_if(true, "Cancel", &at.url(at.rest))
        .with_if(fields.has_hidden() && !at.browser.is_post, &reveal)
        .with(&editor.previewed(&command).failed(failure))
        .show(at.browser)
}

fn show(at: &At<'_>, page: Page, route: &Route, current: &Json) -> Page {
    let mut members = Map::new();
    for (name, value) in members_of(current) {
        match value.as_object() {
            Some(group)
                if route.field(name).is_none()
                    && group.keys().any(|name| route.field(name).is_some()) =>
            {
                members.extend(group.clone());
            }
            _ => drop(members.insert(name.clone(), value.clone())),
        }
    }
    let reveals = at.browser.action() == "reveal";
    let (mut facts, mut hides) = (Facts::new(""), false);
    for (name, value) in &members {
        let (text, is_secret) = match route.field(name) {
            Some(field) if field.inert && *value == field.default => continue,
            Some(field) => (shown(field, value), field.secret),
            None => (plain(value), route.payload || has_secret(name, value)),
        };
        let is_secret = is_secret && !text.is_empty() && !value.is_boolean() && !value.is_number();
        hides |= is_secret;
        facts = match (is_secret, reveals) {
            (true, true) => facts.secret(name, &text),
            (true, false) => facts.text(name, "••••••••••"),
            _ if text.len() > 30 => facts.copy(name, &text),
            _ => facts.text(name, &text),
        };
    }
    let reveal = Action::new(at.browser, "reveal", "Load the hidden values");
    page.with(&facts)
        .with_if(hides && !reveals, &reveal)
        .with(&Command::new(at.client.namespace, "read").path(&at.full(at.rest)))
}
