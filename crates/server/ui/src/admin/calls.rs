//! Calls of the API that the pages about policies, people, tokens and leases share.

use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Page, Rights, done};
use crate::reply::Reply;
use crate::text::{When, elements};
use futures::future::join_all;
use serde_json::{Value as Json, json};

/// Requests that a page sends at the same time.
const AT_ONCE: usize = 10;

/// A text in a response; empty if it is something else.
pub(super) fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn time(value: &Json) -> Option<When> {
    When::parse(text(value))
}

/// `None` for what does not exist, or may not be read.
pub(crate) fn optional<T>(outcome: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match outcome {
        Ok(found) => Ok(Some(found)),
        Err(failure) if matches!(failure.status, 400 | 403 | 404) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// `data` of the response to a lookup by one field.
pub(crate) async fn look_up(
    client: Client<'_>,
    path: &str,
    field: &str,
    value: &str,
) -> Result<Json, Failure> {
    Ok(client.write(path, json!({ field: value })).await?["data"].take())
}

/// Turns the 400 with which a lookup reports an unknown object into a 404 page with this text.
pub(super) fn or_gone(found: Result<Json, Failure>, text: &str) -> Result<Json, Failure> {
    found.map_err(|failure| match failure.status {
        400 => Failure { status: 404, ..Failure::invalid(text) },
        _ => failure,
    })
}

/// The details of a list's entries, null where they are [`optional`]. With a `field`, each is looked up at `path`;
/// otherwise it is read below it.
pub(crate) async fn details(
    client: Client<'_>,
    path: &str,
    field: Option<&str>,
    names: &[String],
) -> Result<Vec<Json>, Failure> {
    let mut all = Vec::new();
    for batch in names.chunks(AT_ONCE) {
        let mut calls = Vec::new();
        for name in batch {
            calls.push(detail(client, path, field, name));
        }
        for found in join_all(calls).await {
            all.push(optional(found)?.unwrap_or_default());
        }
    }
    Ok(all)
}

async fn detail(
    client: Client<'_>,
    path: &str,
    field: Option<&str>,
    name: &str,
) -> Result<Json, Failure> {
    match field {
        Some(field) => look_up(client, path, field, name).await,
        None => client.read(&format!("{path}/{name}")).await,
    }
}

/// Whether to offer a form that creates something below a path. Rights on some of the names there count too, because a
/// policy can limit the names.
pub(super) async fn may_create(client: Client<'_>, below: &str, names: &[String]) -> bool {
    let mut paths = vec![format!("{below}/+")];
    for name in names {
        paths.push(format!("{below}/{}", name.trim_end_matches('/')));
    }
    let rights = Rights::ask(client, &paths).await;
    paths.iter().any(|path| rights.may_write(path))
}

/// Checks that a write to the path that `field` names would replace nothing. The API has one route for both.
pub(crate) async fn check_new(client: Client<'_>, path: &str, field: &str) -> Result<(), Failure> {
    match client.read(path).await {
        Ok(_) => Err(Failure::field(field, "is already in use")),
        Err(failure) if failure.is_missing() => Ok(()),
        Err(failure) if failure.is_denied() => {
            if Rights::ask(client, &[path]).await.may(path, "update") {
                let text = format!("may be in use: to find out, you need \"read\" on {path}");
                return Err(Failure::field(field, &text));
            }
            Ok(())
        }
        Err(failure) => Err(failure),
    }
}

/// A name that is one component of a path. With a slash, it would choose another route.
pub(super) fn component(name: &str) -> Result<&str, Failure> {
    if name.is_empty() {
        return Err(Failure::field("name", "is required"));
    }
    if name.contains('/') {
        return Err(Failure::field("name", "must not contain a slash"));
    }
    Ok(name)
}

/// Like [`done`], but first shows the warnings of the response, which a redirect would lose.
pub(super) fn finish(
    browser: &Browser<'_>,
    answer: &Json,
    next: &str,
    code: &str,
) -> Result<Reply, Failure> {
    finish_as(browser, answer, next, (code, "Done, with warnings"))
}

/// [`finish`] with another title for the page of warnings.
pub(super) fn finish_as(
    browser: &Browser<'_>,
    answer: &Json,
    next: &str,
    (code, title): (&str, &str),
) -> Result<Reply, Failure> {
    if elements(&answer["warnings"]).is_empty() {
        return done(next, code);
    }
    Page::new(title).button_if(true, "Continue", next).with_warnings(answer).show(browser)
}
