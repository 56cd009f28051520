//! Signing in with a token, a password or an identity provider, and signing out.

use super::oidc;
use crate::ROOT;
use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, now_s};
use crate::frame::Tab;
use crate::reply::{Reply, redirect, with_cookie};
use crate::session::Session;
use crate::text::members_of;
use askama::Template;
use http::StatusCode;
use serde_json::{Map, Value as Json, json};

/// Maximum length in bytes of a field that the sign-in page echoes; longer values are dropped. The
/// page is unauthenticated and much longer than its request.
const REPEATED_BYTES_MAX: usize = 1024;
/// Maximum length in bytes of the URL to return to after sign-in; a longer one is dropped. Other
/// applications send long ones, and it must fit into a cookie.
const NEXT_BYTES_MAX: usize = 2048;

/// A way to sign in.
struct Way {
    kind: &'static str,
    label: &'static str,
}

static WAYS: [Way; 5] = [
    Way { kind: "token", label: "Token" },
    Way { kind: "userpass", label: "Password" },
    Way { kind: "ldap", label: "LDAP" },
    Way { kind: "oidc", label: "Single sign-on" },
    Way { kind: "github", label: "GitHub" },
];

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignIn<'a> {
    ways: &'a [Way],
    kind: &'a str,
    /// Mounts that anyone may see, with their descriptions.
    mounts: Vec<(String, String)>,
    mount: &'a str,
    namespace: &'a str,
    username: &'a str,
    role: &'a str,
    next: &'a str,
    form_token: String,
    error: &'a str,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    if !browser.is_post {
        if is_closed(browser).await {
            return Ok(redirect("/ui/key-holders"));
        }
        return show(browser, "").await;
    }
    let form = &browser.form;
    let namespace = match form.trimmed("namespace").trim_matches('/') {
        "root" => "",
        namespace => namespace,
    };
    if form.has("mfa_request_id") {
        return second_factor(browser, namespace).await;
    }
    let done = match form.get("method") {
        "token" => by_token(browser, namespace).await,
        "oidc" => oidc::start(browser, &mount(browser), namespace).await,
        "github" => by_github(browser, namespace).await,
        _ => by_password(browser, namespace).await,
    };
    match done {
        // The page explains what is wrong, and keeps what was typed except for secrets.
        Err(failure) if failure.status < 500 && failure.status != 429 => {
            let text = match failure.status {
                403 => "This token is not valid. It may have expired or been revoked.".to_owned(),
                404 => "There is no such login method. Check the mount path below “More options”."
                    .to_owned(),
                _ => failure.text(),
            };
            show(browser, &text).await
        }
        done => done,
    }
}

/// Whether nobody can sign in, because the cluster is not initialized or this node is sealed.
async fn is_closed(browser: &Browser<'_>) -> bool {
    let status = browser.stranger("").send(Ask::new("GET", "sys/seal-status")).await;
    status.is_ok_and(|status| status["sealed"] == true || status["initialized"] == false)
}

/// The path of the chosen auth method. By default that of its type.
fn mount(browser: &Browser<'_>) -> String {
    let typed = browser.form.trimmed("mount").trim_matches('/');
    let typed = typed.strip_prefix("auth/").unwrap_or(typed);
    let path = if typed.is_empty() { browser.form.get("method") } else { typed };
    path.to_owned()
}

async fn show(browser: &Browser<'_>, error: &str) -> Result<Reply, Failure> {
    let given = if browser.is_post { &browser.form } else { &browser.query };
    let up_to = |most: usize, name: &str| {
        let text = given.trimmed(name);
        if text.len() <= most { text } else { "" }
    };
    let repeated = |name: &str| up_to(REPEATED_BYTES_MAX, name);
    let namespace = repeated("namespace");
    let wanted = given.get("method");
    let way = WAYS.iter().find(|way| way.kind == wanted).unwrap_or(&WAYS[0]);
    let ask = Ask::new("GET", "sys/internal/ui/mounts").stale();
    let visible = browser.stranger(namespace).send(ask).await.unwrap_or_default();
    let visible =
        members_of(&visible["data"]["auth"]).filter(|(_, mount)| mount["type"] == way.kind);
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    let page = SignIn {
        ways: &WAYS,
        kind: way.kind,
        mounts: visible
            .map(|(path, mount)| {
                (path.trim_end_matches('/').to_owned(), text(&mount["description"]))
            })
            .collect(),
        mount: repeated("mount"),
        namespace,
        username: repeated("username"),
        role: repeated("role"),
        next: up_to(NEXT_BYTES_MAX, "next"),
        form_token: browser.form_token(),
        error,
    };
    let status = if error.is_empty() { StatusCode::OK } else { StatusCode::BAD_REQUEST };
    Ok(browser.page_with(status, "Sign in", Tab::Alone, &page))
}

async fn by_token(browser: &Browser<'_>, namespace: &str) -> Result<Reply, Failure> {
    let token = browser.form.trimmed("token");
    if token.is_empty() {
        return Err(Failure::invalid("Enter a token."));
    }
    let client = Client { api: browser.api, token, namespace };
    let name = match client.read("auth/token/lookup-self").await {
        Ok(own) => own["display_name"].as_str().unwrap_or("token").to_owned(),
        // Tokens without the policy `default` may not look themselves up.
        Err(failure) if failure.is_denied() => {
            let mounts = client.read("sys/internal/ui/mounts").await?;
            if mounts["secret"].as_object().is_none_or(Map::is_empty) {
                return Err(failure);
            }
            "token".to_owned()
        }
        Err(failure) => return Err(failure),
    };
    let session = Session {
        token: token.to_owned(),
        namespace: namespace.to_owned(),
        name,
        by_login: false,
        renew_at_s: 0,
        sees_audit: false,
        home: None,
        requested: None,
        elevated: None,
    };
    begin(browser, session, browser.form.get("next")).await
}

async fn by_password(browser: &Browser<'_>, namespace: &str) -> Result<Reply, Failure> {
    let username = browser.form.trimmed("username");
    let password = browser.form.get("password");
    if username.is_empty() || password.is_empty() {
        return Err(Failure::invalid("Enter your name and your password."));
    }
    let path = format!("auth/{}/login/{username}", mount(browser));
    let client = browser.stranger(namespace);
    let answer = client.write(&path, json!({ "password": password })).await?;
    logged_in(browser, answer, namespace, username, browser.form.get("next")).await
}

async fn by_github(browser: &Browser<'_>, namespace: &str) -> Result<Reply, Failure> {
    let token = browser.form.trimmed("token");
    if token.is_empty() {
        return Err(Failure::invalid("Enter a GitHub token."));
    }
    let path = format!("auth/{}/login", mount(browser));
    let client = browser.stranger(namespace);
    let answer = client.write(&path, json!({ "token": token })).await?;
    let name = answer["auth"]["metadata"]["username"].as_str().unwrap_or("GitHub user").to_owned();
    logged_in(browser, answer, namespace, &name, browser.form.get("next")).await
}

/// A second factor that the login needs.
struct Factor {
    id: String,
    label: String,
    uses_passcode: bool,
}

#[derive(Template)]
#[template(path = "second_factor.html")]
struct SecondFactor<'a> {
    factors: Vec<Factor>,
    request_id: &'a str,
    namespace: &'a str,
    username: &'a str,
    next: &'a str,
    form_token: String,
}

/// Continues after the API has accepted a login: with the session, or with a second factor.
pub(super) async fn logged_in(
    browser: &Browser<'_>,
    answer: Json,
    namespace: &str,
    name: &str,
    next: &str,
) -> Result<Reply, Failure> {
    let auth = &answer["auth"];
    let required = &auth["mfa_requirement"];
    if let Some(request_id) = required["mfa_request_id"].as_str() {
        let constraints = members_of(&required["mfa_constraints"]);
        let page = SecondFactor {
            factors: constraints.filter_map(|(_, any)| factor(&any["any"][0])).collect(),
            request_id,
            namespace,
            username: name,
            next,
            form_token: browser.form_token(),
        };
        return browser.page("Second factor", Tab::Alone, &page);
    }
    let token = auth["client_token"].as_str().unwrap_or_default();
    if token.is_empty() {
        return Err(Failure::invalid("This login does not create a token."));
    }
    let client = Client { api: browser.api, token, namespace };
    let name = if name.is_empty() {
        let own = client.read("auth/token/lookup-self").await.unwrap_or_default();
        own["display_name"].as_str().unwrap_or("user").to_owned()
    } else {
        name.to_owned()
    };
    let left_s = auth["lease_duration"].as_u64().unwrap_or_default();
    let renews = auth["renewable"] == true && left_s > 0;
    let session = Session {
        token: token.to_owned(),
        namespace: namespace.to_owned(),
        name,
        by_login: true,
        renew_at_s: if renews { now_s() + left_s / 2 } else { 0 },
        sees_audit: false,
        home: None,
        requested: None,
        elevated: None,
    };
    begin(browser, session, next).await
}

fn factor(factor: &Json) -> Option<Factor> {
    let text = |name: &str| factor[name].as_str().unwrap_or_default().to_owned();
    let label = [text("name"), text("type")].into_iter().find(|label| !label.is_empty());
    Some(Factor {
        id: factor["id"].as_str()?.to_owned(),
        label: label.unwrap_or_else(|| "code".to_owned()),
        uses_passcode: factor["uses_passcode"] == true,
    })
}

async fn second_factor(browser: &Browser<'_>, namespace: &str) -> Result<Reply, Failure> {
    let form = &browser.form;
    let codes: Map<String, Json> =
        form.below("code.").map(|(id, code)| (id.to_owned(), json!([code.trim()]))).collect();
    let body = json!({ "mfa_request_id": form.get("mfa_request_id"), "mfa_payload": codes });
    match browser.stranger(namespace).write("sys/mfa/validate", body).await {
        Ok(answer) => {
            logged_in(browser, answer, namespace, form.get("username"), form.get("next")).await
        }
        Err(failure) if failure.status < 500 => {
            show(browser, &format!("Sign in again: {}", failure.text())).await
        }
        Err(failure) => Err(failure),
    }
}

/// Starts a session and continues to the page that the user wanted.
pub(crate) async fn begin(
    browser: &Browser<'_>,
    mut session: Session,
    next: &str,
) -> Result<Reply, Failure> {
    let client = Client { api: browser.api, token: &session.token, namespace: &session.namespace };
    session.sees_audit = super::audit::is_allowed(client).await;
    let cookies = browser.cookies;
    let Some(cookie) = cookies.set(cookies.session(), &session) else {
        return Err(Failure::invalid(
            "This token is too long for a browser. Use one of the type “service”.",
        ));
    };
    Ok(with_cookie(redirect(local(next)), &cookie))
}

/// The page to continue with, if it is one of ours.
pub(super) fn local(next: &str) -> &str {
    let is_page = next.starts_with(ROOT)
        && !next.starts_with("/ui/sign-")
        && !next.contains(['\\', '\r', '\n']);
    if is_page { next } else { ROOT }
}

/// Ends the session. A token that the user has brought stays valid, because it may be in use elsewhere.
pub(crate) async fn sign_out(browser: &Browser<'_>) -> Result<Reply, Failure> {
    if !browser.is_post {
        return Ok(redirect(ROOT));
    }
    super::request::revoke(browser).await?;
    if let Some(session) = browser.session.as_ref().filter(|session| session.by_login) {
        let client = Client {
            api: browser.api,
            token: &session.token,
            namespace: session.home.as_deref().unwrap_or(&session.namespace),
        };
        match client.write("auth/token/revoke-self", json!({})).await {
            // It has ended already.
            Err(failure) if !failure.is_denied() => return Err(failure),
            _ => {}
        }
    }
    let cookies = browser.cookies;
    let reply = redirect("/ui/sign-in?done=signed-out");
    Ok(with_cookie(reply, &cookies.delete(cookies.session())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_continues_only_to_own_pages() {
        assert_eq!(local("/ui/secrets/a?version=2"), "/ui/secrets/a?version=2");
        for other in [
            "",
            "https://evil.example",
            "//evil.example",
            "/ui/\\evil",
            "/v1/sys/seal",
            "/ui/sign-out",
        ] {
            assert_eq!(local(other), ROOT, "{other}");
        }
    }
}
