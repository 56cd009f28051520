//! People choose their password: with the link of an invitation, or with the current one. Neither needs a session.

use crate::api::Failure;
use crate::browser::{Browser, INVITATION_LINK};
use crate::frame::Tab;
use crate::kit::url;
use crate::reply::Reply;
use crate::text::{elements, plain};
use askama::Template;
use http::StatusCode;
use qrcode::{Color, QrCode};
use serde_json::{Value as Json, json};
use std::fmt::Write as _;

#[derive(Template)]
#[template(path = "password.html")]
struct PasswordForm<'a> {
    is_invitation: bool,
    user: &'a str,
    mount: &'a str,
    namespace: &'a str,
    /// The code of the invitation, after a mistake: the address no longer has it.
    code: &'a str,
    error: String,
    form_token: String,
}

#[derive(Template)]
#[template(path = "password_set.html")]
struct PasswordSet {
    keys: Vec<TotpKey>,
    sign_in: String,
}

struct TotpKey {
    url: String,
    /// The size of the QR code with its margin, and its dark modules as an SVG path.
    size: usize,
    modules: String,
}

fn totp_key(key: &Json) -> TotpKey {
    const MARGIN: usize = 4;
    let mut shown = TotpKey { url: plain(&key["url"]), size: 0, modules: String::new() };
    if let Ok(code) = QrCode::new(&shown.url) {
        let width = code.width();
        shown.size = width + 2 * MARGIN;
        for (at, _) in code.into_colors().iter().enumerate().filter(|(_, it)| **it == Color::Dark) {
            let (x, y) = (at % width + MARGIN, at / width + MARGIN);
            let _infallible = write!(shown.modules, "M{x} {y}h1v1h-1z");
        }
    }
    shown
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let given = if browser.is_post { &browser.form } else { &browser.query };
    let is_invitation = browser.path == INVITATION_LINK;
    let mut form = PasswordForm {
        is_invitation,
        user: given.trimmed("user"),
        mount: Some(given.trimmed("mount")).filter(|mount| !mount.is_empty()).unwrap_or("userpass"),
        namespace: given.trimmed("in"),
        // Somebody may have pasted the whole link.
        code: browser.form.trimmed("code").rsplit('#').next().unwrap_or_default(),
        error: String::new(),
        form_token: browser.form_token(),
    };
    let title = if is_invitation { "Welcome" } else { "Change your password" };
    if !browser.is_post {
        return browser.page(title, Tab::Alone, &form);
    }
    match set(browser, &form).await {
        Ok(answer) => {
            let query =
                [("method", "userpass"), ("username", form.user), ("namespace", form.namespace)];
            let mount = if form.mount == "userpass" { "" } else { form.mount };
            let page = PasswordSet {
                keys: elements(&answer["data"]["totp_keys"]).iter().map(totp_key).collect(),
                sign_in: url(&url("/ui/sign-in", &query), &[("mount", mount)]),
            };
            browser.page("Your password is set", Tab::Alone, &page)
        }
        Err(failure) if failure.status < 500 && failure.status != 429 => {
            form.error = explained(&failure, is_invitation);
            Ok(browser.page_with(StatusCode::BAD_REQUEST, title, Tab::Alone, &form))
        }
        Err(failure) => Err(failure),
    }
}

async fn set(browser: &Browser<'_>, form: &PasswordForm<'_>) -> Result<Json, Failure> {
    let sent = &browser.form;
    if sent.get("new_password") != sent.get("again") {
        return Err(Failure::invalid("The two passwords differ."));
    }
    if holdfast_team::is_too_short(sent.get("new_password")) {
        return Err(Failure::invalid("The new password must have at least 8 characters."));
    }
    let body = json!({
        "password": if form.is_invitation { form.code } else { sent.get("password") },
        "new_password": sent.get("new_password"),
        "passcode": sent.trimmed("passcode"),
    });
    let path = format!("auth/{}/password/{}", form.mount, form.user);
    browser.stranger(form.namespace).write(&path, body).await
}

fn explained(failure: &Failure, is_invitation: bool) -> String {
    let text = failure.text();
    if let Some(rule) = text.strip_prefix("new_password: ") {
        return format!("The new password {rule}.");
    }
    let general = match (text.starts_with("invalid") || text == "permission denied", is_invitation)
    {
        (false, _) => return text,
        (true, true) => {
            "This invitation was used before, has expired, or is incomplete. Ask for a new one. If you did not use it yourself, say so."
        }
        (true, false) => {
            "The name or the current password is wrong, or the user is locked out for some minutes."
        }
    };
    general.to_owned()
}
