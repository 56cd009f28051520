//! Finds the page for a request.

use crate::api::{Api, Client, Failure, status_of};
use crate::browser::{Browser, FIELDS_MAX, INVITATION_LINK, comes_from_elsewhere};
use crate::frame::{Tab, forward, plain};
use crate::reply::{Reply, protected, redirect, with_cookie};
use crate::{ROOT, admin, api_pages, assets, pages, secrets};
use askama::Template;
use bytes::Bytes;
use holdfast_team::missing_capability;
use http::{Method, Request, Response, StatusCode};
use url::form_urlencoded;

/// Answers a request for `/`, `/ui` or a path below it. The headers `host` and `x-forwarded-proto` tell which address the
/// browser used.
pub async fn answer(api: &dyn Api, request: Request<Bytes>) -> Response<Bytes> {
    protected(serve(api, &request).await)
}

/// A page that says why a request was refused before it reached the UI.
#[must_use]
pub fn refuse(status: StatusCode, text: &str) -> Response<Bytes> {
    protected(plain(status, text, ""))
}

async fn serve(api: &dyn Api, request: &Request<Bytes>) -> Reply {
    let uri = request.uri();
    let Some(path) = uri.path().strip_prefix(ROOT) else {
        return redirect(ROOT);
    };
    if let Some(name) = path.strip_prefix("assets/") {
        return assets::get(name, uri.query().unwrap_or_default());
    }
    let (parts, body) = request.clone().into_parts();
    if ![Method::GET, Method::HEAD, Method::POST].contains(&parts.method) {
        return plain(
            StatusCode::METHOD_NOT_ALLOWED,
            "This page does not support the request.",
            "",
        );
    }
    let Some(mut browser) = Browser::read(api, &parts, path, &body) else {
        let text = format!(
            "The form has more than {FIELDS_MAX} fields, so nothing was changed. Use the CLI."
        );
        return plain(StatusCode::PAYLOAD_TOO_LARGE, &text, "");
    };
    // A page in between would lose the code of a one-time link, which is after `#`.
    let needs_cookies = !browser.is_post && !browser.is_link();
    if needs_cookies && browser.session.is_none() && comes_from_elsewhere(&parts.headers) {
        // The next request comes from this page, and thus with cookies.
        return forward(&browser.address, "Holdfast");
    }
    if browser.is_post && !browser.has_valid_form(&parts.headers) {
        return outdated(&browser);
    }
    browser.renew().await;
    let reply = match page(&browser).await {
        Ok(reply) => reply,
        Err(failure) => failed(&browser, failure).await,
    };
    browser.finish(reply)
}

async fn page(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let (first, rest) = browser.path.split_once('/').unwrap_or((&browser.path, ""));
    match first {
        "" => pages::overview::answer(browser).await,
        "sign-in" => pages::sign_in::answer(browser).await,
        "sign-out" => pages::sign_in::sign_out(browser).await,
        // Paths that Vault's UI has, so that settings for it work here.
        "vault" => match pages::authorize::provider(rest) {
            Some(provider) => pages::authorize::answer(browser, provider).await,
            None => pages::oidc::callback(browser, rest).await,
        },
        "secrets" => secrets::answer(browser, rest).await,
        "admin" => Box::pin(admin::answer(browser, rest)).await,
        "api" => Box::pin(api_pages::answer(browser, rest)).await,
        "search" => pages::search::answer(browser).await,
        "request" => Box::pin(pages::request::answer(browser)).await,
        "share" => pages::share::answer(browser).await,
        "open" => pages::share::open(browser).await,
        INVITATION_LINK | "password" => pages::password::answer(browser).await,
        "expiring" => pages::expiring::answer(browser).await,
        "access" => pages::access::answer(browser).await,
        "audit" => pages::audit::answer(browser).await,
        "cluster" => pages::cluster::answer(browser).await,
        "key-holders" if rest == "enroll" => pages::holders::enroll(browser).await,
        "key-holders" => pages::holders::answer(browser).await,
        _ => Err(Failure::no_page()),
    }
}

/// A form from an old page, or from another site. Nothing was done.
fn outdated(browser: &Browser<'_>) -> Reply {
    let text = "This page was out of date, so nothing was changed. Go back, reload it and try again. If that does not help, \
        allow cookies for this site.";
    browser.finish(plain(StatusCode::FORBIDDEN, text, &browser.address))
}

#[derive(Template)]
#[template(path = "failed.html")]
struct Failed<'a> {
    title: &'a str,
    text: String,
    advice: &'a str,
    address: &'a str,
    can_retry: bool,
    /// The page on which the user requests access; empty if there is no role for that.
    request: String,
}

/// What the user lacks for a denied request, and the page on which to request it.
async fn explain_denial(browser: &Browser<'_>, failure: &Failure) -> Option<(String, String)> {
    let (method, path) = failure.denied.as_deref()?;
    let is_elevated = browser.path.starts_with("secrets/");
    let client = if is_elevated { browser.elevated_client() } else { browser.client() }.ok()?;
    let (text, path) = match path.strip_prefix("sys/internal/ui/mounts/") {
        Some(path) => (
            format!("Nothing is enabled at {path}, or your policies allow nothing in its engine."),
            path,
        ),
        None => (missing_capability(&client, method, path).await?, path.as_str()),
    };
    Some((text, pages::request::address(browser, path).await))
}

async fn failed(browser: &Browser<'_>, failure: Failure) -> Reply {
    if failure.is_sealed() {
        return redirect("/ui/key-holders");
    }
    if failure.is_held() {
        return admin::approvals::held(browser, &failure.data);
    }
    let over = match browser.at_home() {
        Ok(client) => failure.is_denied() && is_over(client).await,
        Err(_) => failure.status == 401,
    };
    if over {
        let next = if browser.is_post { ROOT } else { &browser.address };
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("next", next);
        if browser.session.is_some() {
            query.append_pair("done", "session-over");
        }
        let cookies = browser.cookies;
        let reply = redirect(&format!("/ui/sign-in?{}", query.finish()));
        return match &browser.session {
            Some(_) => with_cookie(reply, &cookies.delete(cookies.session())),
            None => reply,
        };
    }
    failure_page(browser, &failure).await
}

async fn failure_page(browser: &Browser<'_>, failure: &Failure) -> Reply {
    let (title, advice) = match failure.status {
        400 | 413 => ("That did not work", "Go back to correct it."),
        403 => (
            "You may not do this",
            "Ask an administrator for a policy that allows it. The page “Access” shows which rule decides.",
        ),
        404 => ("Nothing here", "It may have been deleted or renamed. Try the search."),
        429 => ("Too many requests", "Wait a moment, then try again."),
        502 => (
            "Another system did not answer",
            "The cluster works, but a system that it needs for this does not.",
        ),
        503 => (
            "The cluster cannot answer now",
            "This usually takes a few seconds, while another leader is elected.",
        ),
        _ => ("Something went wrong", "The log of this node has the details."),
    };
    let (mut text, mut request) = (failure.text(), String::new());
    if let Some((missing, address)) = Box::pin(explain_denial(browser, failure)).await {
        (text, request) = (format!("{text}. {missing}"), address);
    }
    let page = Failed {
        title,
        text,
        advice: if request.is_empty() {
            advice
        } else {
            "You can request a role for a limited time."
        },
        request,
        address: &browser.address,
        can_retry: !browser.is_post && failure.status >= 429,
    };
    browser.page_with(status_of(failure), title, Tab::None, &page)
}

/// Whether the session's token is not valid any more. Tokens without the policy `default` may not look themselves up, but see
/// mounts.
async fn is_over(client: Client<'_>) -> bool {
    let own = client.read("auth/token/lookup-self").await;
    if !own.is_err_and(|failure| failure.is_denied()) {
        return false;
    }
    match client.read("sys/internal/ui/mounts").await {
        Ok(mounts) => mounts["secret"].as_object().is_none_or(serde_json::Map::is_empty),
        // In a namespace, the API refuses in place of returning an empty list.
        Err(failure) => failure.is_denied(),
    }
}
