//! Paths that do something, or return something once. They are called only for a POST.

use super::form::Fields;
use super::routes::{Effect, Field, Place, Route, Target};
use super::{At, lists, sentence};
use crate::api::{Answer, Ask, Failure};
use crate::kit::{Command, Editor, Facts, Input, Note, Rights, confirmed, correctable};
use crate::reply::Reply;
use crate::text::plain;
use serde_json::{Map, Value as Json};

/// A write cannot be undone if its pattern has one of these words.
const FINAL_WORDS: [&str; 17] = [
    "delete", "demote", "destroy", "down", "finish", "force", "lock", "merge", "recover", "reject",
    "remove", "restore", "revoke", "rotate", "seal", "tidy", "trim",
];
static NOTHING: Json = Json::Null;

pub(super) async fn answer(at: &At<'_>, target: &Target<'_>) -> Result<Reply, Failure> {
    let outcome = match (at.browser.action(), target.read, target.write, target.delete) {
        _ if at.is_preview() => None,
        ("read" | "generate", Some(route), _, _) => Some(read(at, route).await),
        ("write", _, Some(route), _) => Some(write(at, route).await.map(Answer::Json)),
        ("delete", _, _, Some(route)) => Some(delete(at, route).await.map(Answer::Json)),
        _ => None,
    };
    let mut page = at.page(at.rest).intro(&sentence(&target.first.summary));
    let mut failure = None;
    match outcome.map(correctable).transpose()? {
        Some(Ok(Answer::File(reply))) => return Ok(reply),
        Some(Ok(Answer::Json(Json::Null))) => page = page.with(&Note::new("good", "Done.")),
        Some(Ok(Answer::Json(body))) => page = page.with(&Facts::response("Response", &body)),
        Some(Err(failed)) => failure = Some(failed),
        None => {}
    }
    let (path, folder) = (at.full(at.rest), at.full(&format!("{}/", at.rest)));
    let paths = [path.clone(), folder.clone()];
    let rights = Rights::ask(at.client, &paths).await;
    let related = lists::related(at, target.first).await;
    let read = target.read.filter(|route| route.allows(&rights, &path, &["read"]));
    // Routes that generate something take a read or a write for it.
    let generates = read.is_some_and(|route| route.read == Some(Effect::Writes));
    let writes = |route: &&Route| !generates && route.allows(&rights, &path, &["create", "update"]);
    let delete = target.delete.filter(|route| route.allows(&rights, &path, &["delete"]));
    let forms = [
        read.map(|route| reading(at, route)),
        target.write.filter(writes).map(|route| writing(at, route)),
        delete.map(|route| deletion(at, route)),
    ];
    let lists = target.first.list.is_some() && target.first.allows(&rights, &folder, &["list"]);
    let denied = Note::new("warn", &format!("Your policies allow nothing on {path}."));
    page = page
        .button_if(lists, "List", &at.url(&format!("{}/", at.rest)))
        .with_if(!lists && forms.iter().all(Option::is_none), &denied);
    for form in forms.into_iter().flatten() {
        page = page.with(&form.failed(failure.as_ref()));
    }
    if let Some(related) = related {
        page = page.beside_if(true, &related);
    }
    page.show(at.browser)
}

/// The fields for a read or a deletion. Those of a route that also stores something are for the write.
fn query_fields(route: &Route) -> Fields<'_> {
    let is_shared = route.write.is_none() || route.read == Some(Effect::Writes);
    let is_asked = |field: &&Field| {
        let is_paging = route.list.is_some() && matches!(field.name.as_str(), "after" | "limit");
        !is_paging && (is_shared || field.place == Place::Query)
    };
    Fields::new(route.inputs().filter(is_asked), &NOTHING)
}

/// Operations of the node share their fields between writes and deletions.
fn delete_fields(route: &Route) -> Fields<'_> {
    match route.delete {
        Some(Effect::Node) => write_fields(route),
        _ if route.read.is_none() => Fields::new(route.inputs(), &NOTHING),
        _ => query_fields(route),
    }
}

fn write_fields(route: &Route) -> Fields<'_> {
    let is_paging = |field: &&Field| matches!(field.name.as_str(), "after" | "limit");
    let all = route.inputs().filter(|field| route.list.is_none() || !is_paging(field));
    Fields { payload: route.payload, ..Fields::new(all, &NOTHING) }
}

/// A request with the members of a form in its query or its body, as the route takes them.
fn request<'a>(
    method: &'static str,
    path: &'a str,
    route: &'a Route,
    mut members: Map<String, Json>,
) -> Ask<'a> {
    let mut ask = Ask::new(method, path);
    for field in route.inputs() {
        if (method == "GET" || field.place == Place::Query)
            && let Some(value) = members.shift_remove(&field.name)
        {
            match value {
                Json::Array(items) => {
                    for item in &items {
                        ask = ask.query(&field.name, plain(item));
                    }
                }
                value => ask = ask.query(&field.name, plain(&value)),
            }
        }
    }
    if method == "GET" {
        return ask;
    }
    ask.body(members.into())
}

async fn read(at: &At<'_>, route: &Route) -> Result<Answer, Failure> {
    let members = query_fields(route).body(&at.browser.form)?;
    let path = at.full(at.rest);
    let file = path.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let ask = request("GET", &path, route, members);
    at.client.fetch(ask, &file).await
}

fn is_final(route: &Route) -> bool {
    let mut words = route.pattern.split(['/', '-']);
    route.write == Some(Effect::Upload) || words.any(|word| FINAL_WORDS.contains(&word))
}

async fn write(at: &At<'_>, route: &Route) -> Result<Json, Failure> {
    if is_final(route) {
        confirmed(at.browser, at.name())?;
    }
    let path = at.full(at.rest);
    if route.write == Some(Effect::Upload) {
        return at.client.send(Ask::new("POST", &path).upload()).await;
    }
    let members = write_fields(route).body(&at.browser.form)?;
    at.client.send(request("POST", &path, route, members)).await
}

pub(super) async fn delete(at: &At<'_>, route: &Route) -> Result<Json, Failure> {
    confirmed(at.browser, at.name())?;
    let members = delete_fields(route).body(&at.browser.form)?;
    let path = at.full(at.rest);
    let ask = request("DELETE", &path, route, members);
    at.client.send(ask).await
}

/// Adds the fields and the command to a form.
fn completed<'a>(
    at: &At<'_>,
    editor: Editor<'a>,
    fields: &Fields<'_>,
    verb: &'static str,
) -> Editor<'a> {
    let draft = fields.draft(at.browser, editor.id());
    let command = fields.command(at.client.namespace, verb, &at.full(at.rest), &draft);
    let editor = fields.add_to(editor, false);
    if fields.all.iter().all(|field| field.inert) {
        editor.command(&command)
    } else {
        editor.previewed(&command)
    }
}

fn reading<'a>(at: &At<'a>, route: &Route) -> Editor<'a> {
    let editor = match route.read {
        Some(Effect::Writes) => Editor::new(at.browser, "generate", "Generate"),
        _ => Editor::new(at.browser, "read", "Read"),
    };
    completed(at, editor, &query_fields(route), "read")
}

fn writing<'a>(at: &At<'a>, route: &Route) -> Editor<'a> {
    let mut editor = Editor::new(at.browser, "write", "Send");
    editor = if route.write == Some(Effect::Upload) {
        let command = match at.name() {
            "snapshot" => Command::new(at.client.namespace, "operator snapshot restore FILE"),
            _ => Command::new(at.client.namespace, "path-help").path(&at.full(at.rest)),
        };
        editor.input(Input::file("file", "File")).command(&command)
    } else {
        completed(at, editor, &write_fields(route), "write")
    };
    if is_final(route) {
        return editor.confirm(at.name());
    }
    editor
}

pub(super) fn deletion<'a>(at: &At<'a>, route: &Route) -> Editor<'a> {
    let editor =
        Editor::new(at.browser, "delete", "Delete").title("Delete").intro("This cannot be undone.");
    completed(at, editor, &delete_fields(route), "delete").confirm(at.name())
}
