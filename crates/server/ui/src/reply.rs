//! Responses to the browser.

use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName,
    LOCATION, REFERRER_POLICY, SET_COOKIE, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{HeaderValue, Response, StatusCode};
use serde_json::Value as Json;

/// A response to the browser.
pub(crate) type Reply = Response<Bytes>;

/// Scripts and styles come from this origin only, and none are inside of pages.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of all responses. Handlers can set another `Cache-Control`.
const PROTECTION: [(HeaderName, &str); 7] = [
    (CACHE_CONTROL, "no-store"),
    (CONTENT_SECURITY_POLICY, CONTENT_POLICY),
    (REFERRER_POLICY, "no-referrer"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// Adds the headers that protect a page.
pub(crate) fn protected(mut reply: Reply) -> Reply {
    for (name, value) in PROTECTION {
        let value = HeaderValue::from_static(value);
        reply.headers_mut().entry(name).or_insert(value);
    }
    reply
}

pub(crate) fn of_type(kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(body.into());
    let kind = HeaderValue::from_static(kind);
    reply.headers_mut().insert(CONTENT_TYPE, kind);
    reply
}

/// A file to save. `name` has only letters, digits and `-_.`.
pub(crate) fn attachment(name: &str, body: impl Into<Bytes>) -> Reply {
    let mut reply = of_type("application/octet-stream", body);
    let saved = HeaderValue::from_bytes(format!("attachment; filename=\"{name}\"").as_bytes())
        .unwrap_or(HeaderValue::from_static("attachment"));
    reply.headers_mut().insert(CONTENT_DISPOSITION, saved);
    reply
}

pub(crate) fn html(status: StatusCode, text: String) -> Reply {
    let mut reply = of_type("text/html; charset=utf-8", text);
    *reply.status_mut() = status;
    reply
}

pub(crate) fn json(value: &Json) -> Reply {
    of_type("application/json", value.to_string())
}

/// Sends the browser to another page with GET.
pub(crate) fn redirect(to: &str) -> Reply {
    let mut reply = Response::new(Bytes::new());
    *reply.status_mut() = StatusCode::SEE_OTHER;
    let to =
        HeaderValue::from_bytes(to.as_bytes()).unwrap_or(HeaderValue::from_static(crate::ROOT));
    reply.headers_mut().insert(LOCATION, to);
    reply
}

/// Adds a cookie. One that is no valid header is left out, and the browser is then not signed in.
pub(crate) fn with_cookie(mut reply: Reply, cookie: &str) -> Reply {
    if let Ok(cookie) = HeaderValue::from_bytes(cookie.as_bytes()) {
        reply.headers_mut().append(SET_COOKIE, cookie);
    }
    reply
}
