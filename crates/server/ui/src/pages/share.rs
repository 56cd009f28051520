//! One-time links: their content can be read once.
//!
//! The API stores the content and returns a token for it. The link has this token after `#`, which browsers do not send, so it
//! is in no log. Opening the link shows a page that reveals the content after a click, because previews of links in chats must
//! not use it up.

use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, Form};
use crate::frame::Tab;
use crate::reply::Reply;
use crate::text::span;
use askama::Template;
use http::StatusCode;
use serde_json::{Value as Json, json};

/// For how long a link can be opened: seconds, and the text in the form.
pub(crate) static LIFETIMES: [(&str, &str); 4] =
    [("3600", "1 hour"), ("86400", "1 day"), ("604800", "7 days"), ("300", "5 min")];

/// The lifetime that a form asks for.
pub(crate) fn lifetime(form: &Form) -> &'static str {
    let asked = form.get("lifetime");
    LIFETIMES.iter().find(|(seconds, _)| *seconds == asked).unwrap_or(&LIFETIMES[0]).0
}

#[derive(Template)]
#[template(path = "share.html")]
struct Share<'a> {
    error: &'a str,
    form_token: String,
}

#[derive(Template)]
#[template(path = "shared.html")]
struct Shared<'a> {
    link: String,
    lifetime: String,
    back: &'a str,
}

/// Shares a text.
pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let client = browser.client()?;
    let text = browser.form.get("text").replace("\r\n", "\n");
    if browser.is_post && !text.is_empty() {
        return values(browser, client, json!({ "text": text }), "/ui/share").await;
    }
    let error = if browser.is_post { "Enter the text to share." } else { "" };
    let page = Share { error, form_token: browser.form_token() };
    browser.page("Share", Tab::Share, &page)
}

/// Stores the members of an object for one reader, and shows the link.
pub(crate) async fn values(
    browser: &Browser<'_>,
    client: Client<'_>,
    values: Json,
    back: &str,
) -> Result<Reply, Failure> {
    let ask = Ask::new("POST", "sys/wrapping/wrap").body(values);
    link(browser, &client.send(ask.wrapped(lifetime(&browser.form))).await?, back)
}

/// Shows the link to a wrapped response.
pub(crate) fn link(browser: &Browser<'_>, answer: &Json, back: &str) -> Result<Reply, Failure> {
    let wrap = &answer["wrap_info"];
    let token = wrap["token"]
        .as_str()
        .ok_or_else(|| Failure::invalid("The content could not be shared."))?;
    let page = Shared {
        link: format!("{}/ui/open#{token}", browser.origin()),
        lifetime: span(wrap["ttl"].as_u64().unwrap_or_default()),
        back,
    };
    browser.page("One-time link", Tab::Share, &page)
}

#[derive(Template)]
#[template(path = "open.html")]
struct Open<'a> {
    error: &'a str,
    form_token: String,
}

#[derive(Template)]
#[template(path = "opened.html")]
struct Opened {
    values: Vec<(String, String)>,
}

/// The page behind a link. Anyone can open it.
pub(crate) async fn open(browser: &Browser<'_>) -> Result<Reply, Failure> {
    if !browser.is_post {
        return ask(browser, "");
    }
    let code = browser.form.trimmed("code");
    // Somebody may have pasted the whole link.
    let token = code.rsplit('#').next().unwrap_or_default();
    if token.is_empty() {
        return ask(browser, "Enter the part of the link after “#”.");
    }
    let client = Client { api: browser.api, token, namespace: "" };
    match client.write("sys/wrapping/unwrap", json!({})).await {
        Ok(answer) => {
            let opened = Opened { values: content(&answer) };
            browser.page("Opened", Tab::Alone, &opened)
        }
        Err(failure) if failure.status < 500 && failure.status != 429 => ask(
            browser,
            "This link was opened before, has expired, or is incomplete. If you did not open it yourself, somebody else may have: \
             tell the sender, so that the secret is changed.",
        ),
        Err(failure) => Err(failure),
    }
}

fn ask(browser: &Browser<'_>, error: &str) -> Result<Reply, Failure> {
    let page = Open { error, form_token: browser.form_token() };
    let status = if error.is_empty() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok(browser.page_with(status, "One-time link", Tab::Alone, &page))
}

/// What was shared, as names and texts. It is a version of a secret, another response with data, or a login.
fn content(answer: &Json) -> Vec<(String, String)> {
    let data = &answer["data"];
    let versioned = data["data"].is_object() && data["metadata"].is_object();
    let values = if versioned { &data["data"] } else { data };
    let shown = |value: &Json| match value {
        Json::String(text) => text.clone(),
        other => serde_json::to_string_pretty(other).unwrap_or_default(),
    };
    let mut values: Vec<(String, String)> = values
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), shown(value)))
        .collect();
    if let Some(token) = answer["auth"]["client_token"].as_str() {
        values.push(("token".to_owned(), token.to_owned()));
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_content_is_found_in_every_form() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let secret = json!({ "data": { "data": { "a": "1" }, "metadata": { "version": 1 } } });
        assert_eq!(content(&secret), [pair("a", "1")]);
        assert_eq!(
            content(&json!({ "data": { "text": "x", "n": 2 } })),
            [pair("text", "x"), pair("n", "2")]
        );
        assert_eq!(
            content(&json!({ "data": null, "auth": { "client_token": "t" } })),
            [pair("token", "t")]
        );
    }
}
