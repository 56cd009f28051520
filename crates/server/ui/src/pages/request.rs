//! Just-in-time access: the user requests a token role, and the pages of secrets then use its token.

use super::sign_in::local;
use crate::admin::approvals::address as approval_address;
use crate::admin::calls::{look_up, optional};
use crate::api::{Client, Failure};
use crate::browser::{Browser, now_s};
use crate::frame::Tab;
use crate::kit::{Action, Editor, Facts, Input, Note, Page, correctable, url};
use crate::reply::{Reply, redirect, with_cookie};
use crate::session::{Elevation, RoleRequest, Session};
use crate::text::plain;
use holdfast_team::{elevation_request, requestable_roles};
use serde_json::{Value as Json, json};

const PAGE: &str = "/ui/request";
const TITLE: &str = "Request access";
const TTLS: [(&str, &str); 3] = [("1h", "1 hour"), ("15m", "15 minutes"), ("4h", "4 hours")];

/// The page on which the user requests a role for a path. Empty if the user may request none.
pub(crate) async fn address(browser: &Browser<'_>, path: &str) -> String {
    let Ok(client) = browser.client() else { return String::new() };
    match &requestable_roles(&client, path).await[..] {
        [] => String::new(),
        [role] => url(PAGE, &[("role", role), ("next", &browser.here())]),
        _ => url(PAGE, &[("next", &browser.here())]),
    }
}

/// Revokes the token of the session's role, if it has one.
pub(super) async fn revoke(browser: &Browser<'_>) -> Result<(), Failure> {
    let Some(elevated) = browser.session.as_ref().and_then(|session| session.elevated.as_ref())
    else {
        return Ok(());
    };
    let client =
        Client { api: browser.api, token: &elevated.token, namespace: &elevated.namespace };
    match client.write("auth/token/revoke-self", json!({})).await {
        // A valid token that may not revoke itself can still ask for this.
        Err(failure)
            if !failure.is_denied() || client.read("sys/internal/ui/types").await.is_ok() =>
        {
            Err(failure)
        }
        _ => Ok(()),
    }
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let (client, session) =
        (browser.client()?, browser.session.clone().ok_or_else(Failure::no_page)?);
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, session.clone()).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let mut page = Page::in_tab(TITLE, Tab::Secrets);
    if let Some(requested) = &session.requested {
        let status = look_up(
            browser.at_home()?,
            "sys/control-group/request",
            "accessor",
            &requested.accessor,
        );
        match optional(status.await)? {
            Some(status) => return waiting(browser, requested, &status, failure.as_ref()),
            None => {
                let text =
                    format!("Your request for {} was rejected, or has expired.", requested.role);
                page = page.with(&Note::new("warn", &text));
            }
        }
    }
    let roles = requestable_roles(&client, "").await;
    let chosen = Some(browser.query.get("role")).filter(|role| !role.is_empty());
    let Some(chosen) = chosen.or(roles.first().map(String::as_str)) else {
        return page
            .with(&Note::new("warn", "Your policies name no role that you may request."))
            .show(browser);
    };
    let options: Vec<_> = roles.iter().map(|role| (role, role)).collect();
    let form = Editor::new(browser, "request", "Request")
        .intro("You get the role for a limited time. Its policy decides who must approve.")
        .input(Input::choice("role", "Role", &options).value(chosen))
        .input(
            Input::text("reason", "Reason").help("Approvers and the audit log see it.").required(),
        )
        .input(Input::choice("ttl", "For", &TTLS))
        .failed(failure.as_ref());
    let reply = page.with(&form).show(browser)?;
    if session.requested.is_some() {
        with_session(browser, reply, &Session { requested: None, ..session })
    } else {
        Ok(reply)
    }
}

fn waiting(
    browser: &Browser<'_>,
    requested: &RoleRequest,
    status: &Json,
    failure: Option<&Failure>,
) -> Result<Reply, Failure> {
    let is_approved = status["approved"] == true;
    let facts = Facts::new("")
        .text("Role", &requested.role)
        .text("Still needs", &plain(&status["missing"]))
        .copy(
            "Link for approvers",
            &format!("{}{}", browser.origin(), approval_address(&requested.accessor)),
        );
    let start =
        Editor::new(browser, "start", "Use the role").intro("Its time begins now.").failed(failure);
    Page::in_tab(TITLE, Tab::Secrets)
        .tag(if is_approved { "approved" } else { "waiting" })
        .intro("Approvers see the request on their overview. Stay signed in, or it is withdrawn.")
        .button_if(!is_approved, "Check again", &browser.here())
        .with(&facts)
        .with_if(is_approved, &start)
        .with(&Action::new(browser, "withdraw", "Withdraw the request"))
        .show(browser)
}

async fn act(browser: &Browser<'_>, mut session: Session) -> Result<Reply, Failure> {
    let (form, home) = (&browser.form, browser.at_home()?);
    let next = local(browser.query.get("next"));
    let to = match (browser.action(), session.requested.take()) {
        ("request", _) => {
            let (role, namespace) = (form.get("role").to_owned(), session.namespace.clone());
            if form.trimmed("reason").is_empty() {
                return Err(Failure::field("reason", "is required"));
            }
            let body = elevation_request(form.trimmed("reason"), form.get("ttl"));
            match browser.client()?.write(&format!("auth/token/create/{role}"), body).await {
                Err(held) if held.is_held() => {
                    let (accessor, wrapping_token) =
                        (plain(&held.data["accessor"]), plain(&held.data["token"]));
                    session.requested =
                        Some(RoleRequest { role, namespace, accessor, wrapping_token });
                    browser.here()
                }
                made => {
                    session.elevated = Some(replace(browser, role, namespace, &made?).await?);
                    next.to_owned()
                }
            }
        }
        ("start", Some(RoleRequest { role, namespace, wrapping_token, .. })) => {
            let made =
                home.write("sys/wrapping/unwrap", json!({ "token": wrapping_token })).await?;
            session.elevated = Some(replace(browser, role, namespace, &made).await?);
            next.to_owned()
        }
        ("withdraw", Some(requested)) => {
            home.write("sys/control-group/reject", json!({ "accessor": requested.accessor }))
                .await?;
            url(next, &[("done", "withdrawn")])
        }
        ("end", requested) => {
            revoke(browser).await?;
            (session.requested, session.elevated) = (requested, None);
            url(next, &[("done", "role-ended")])
        }
        _ => return Err(Failure::no_page()),
    };
    with_session(browser, redirect(&to), &session)
}

/// The new token of the session. An earlier one is revoked.
async fn replace(
    browser: &Browser<'_>,
    role: String,
    namespace: String,
    made: &Json,
) -> Result<Elevation, Failure> {
    let (Some(token), Some(ttl_s)) =
        (made["auth"]["client_token"].as_str(), made["auth"]["lease_duration"].as_u64())
    else {
        return Err(Failure::invalid("The response has no token."));
    };
    revoke(browser).await?;
    Ok(Elevation {
        role,
        namespace,
        token: token.to_owned(),
        expires_s: now_s().saturating_add(ttl_s),
    })
}

fn with_session(browser: &Browser<'_>, reply: Reply, session: &Session) -> Result<Reply, Failure> {
    let cookie = browser.cookies.set(browser.cookies.session(), session);
    let cookie = cookie.ok_or_else(|| {
        Failure::invalid("The tokens are too long for a cookie. Use `holdfast elevate`.")
    })?;
    Ok(with_cookie(reply, &cookie))
}
