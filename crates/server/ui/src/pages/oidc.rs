//! Logins at an identity provider.
//!
//! The provider sends the browser back to the path that Vault's UI uses, so roles that allow it there work here. The API binds
//! each login to a nonce, which is derived from the visitor's cookie: nobody can be signed in with a login that another browser
//! has started.

use super::sign_in::logged_in;
use crate::api::{Failure, encoded};
use crate::browser::Browser;
use crate::frame::forward;
use crate::reply::{Reply, with_cookie};
use crate::session::Visitor;
use serde_json::json;

/// Starts a login: sends the browser to the provider.
pub(super) async fn start(
    browser: &Browser<'_>,
    mount: &str,
    namespace: &str,
) -> Result<Reply, Failure> {
    let redirect_uri =
        format!("{}/ui/vault/auth/{}/oidc/callback", browser.origin(), encoded(mount));
    let body = json!({
        "role": browser.form.trimmed("role"),
        "redirect_uri": redirect_uri,
        "client_nonce": browser.visitor.login_nonce(),
    });
    let path = format!("auth/{mount}/oidc/auth_url");
    let answer = browser.stranger(namespace).write(&path, body).await?;
    let url = answer["data"]["auth_url"].as_str().unwrap_or_default();
    if answer["data"]["state"].is_string() {
        return Err(Failure::invalid(
            "This role is for logins in a terminal: use `holdfast login --method oidc`.",
        ));
    }
    let Some(rest) = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")) else {
        let text = format!(
            "This role does not exist, or does not allow logins here. Its `allowed_redirect_uris` must contain {redirect_uri}"
        );
        return Err(Failure::invalid(&text));
    };
    let mut visitor = browser.visitor.clone();
    namespace.clone_into(&mut visitor.namespace);
    browser.form.get("next").clone_into(&mut visitor.next);
    // A page, not a redirect: browsers let forms lead only to this site.
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    let reply = forward(url, host);
    let cookie = browser.cookies.set(browser.cookies.visitor(), &visitor);
    Ok(match cookie {
        Some(cookie) => with_cookie(reply, &cookie),
        None => reply,
    })
}

/// Completes a login. `rest` is the path after `vault/`.
pub(crate) async fn callback(browser: &Browser<'_>, rest: &str) -> Result<Reply, Failure> {
    let mount = rest
        .strip_prefix("auth/")
        .and_then(|rest| rest.strip_suffix("/oidc/callback"))
        .ok_or(Failure { status: 404, ..Failure::invalid("There is no such page.") })?;
    let query = &browser.query;
    let body = json!({
        "state": query.get("state"),
        "code": query.get("code"),
        "error": query.get("error"),
        "client_nonce": browser.visitor.login_nonce(),
    });
    let Visitor { namespace, next, .. } = &browser.visitor;
    let path = format!("auth/{mount}/oidc/callback");
    let answer = browser.stranger(namespace).write(&path, body).await?;
    logged_in(browser, answer, namespace, "", next).await
}
