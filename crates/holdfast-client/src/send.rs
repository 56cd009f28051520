//! Sends one call: builds its headers, follows one redirect, limits the size of the answer.

use crate::client::Client;
use crate::envelope::Response;
use crate::error::{CallError, ServerRefusal};
use crate::expiry::Moment;
use crate::failover::RetryPlan;
use crate::numbers::parse_json;
use crate::once::KeyUse;
use crate::preview::intercept;
use crate::request::{Replay, Request};
use crate::token::Token;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use serde_json::Value as Json;
use std::error::Error as _;
use std::iter::successors;
use std::time::Duration;
use url::Url;

/// Maximum size in bytes of a response that a client accepts.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// An answer of any status.
pub(crate) struct Raw {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) bytes: Vec<u8>,
    /// The response to pass on. If it is large or has no end, there are no bytes.
    pub(crate) unread: Option<Box<reqwest::Response>>,
    /// When its attempt began. The server granted any TTL in it after that.
    pub(crate) asked: Moment,
}

impl Raw {
    pub(crate) fn head(answer: &reqwest::Response) -> Self {
        Self {
            status: answer.status().as_u16(),
            headers: answer.headers().clone(),
            bytes: Vec::new(),
            unread: None,
            asked: Moment::now(),
        }
    }
}

fn has_cause(error: &reqwest::Error, words: &str) -> bool {
    successors(error.source(), |cause| (*cause).source())
        .any(|cause| cause.to_string().contains(words))
}

/// If the server speaks TLS and the client does not, the answer is an alert, and the server has done nothing.
pub(crate) fn is_unsent(error: &reqwest::Error) -> bool {
    error.is_connect() || has_cause(error, "invalid HTTP version") || is_refused_certificate(error)
}

/// With TLS 1.3 the client learns this only after it has sent its request, which the server has not read.
fn is_refused_certificate(error: &reqwest::Error) -> bool {
    let alerts = ["Certificate", "BadCertificate", "UnsupportedCertificate", "UnknownCA"];
    alerts.iter().any(|name| has_cause(error, &format!("received fatal alert: {name}")))
}

/// Whether an unsent request failed because of the scheme, a certificate or the proxy's password.
pub(crate) fn is_mismatch(error: &reqwest::Error) -> bool {
    let causes = [
        "invalid HTTP version",
        "invalid peer certificate",
        "corrupt message",
        "proxy authorization required",
    ];
    causes.iter().any(|words| has_cause(error, words)) || is_refused_certificate(error)
}

pub(crate) async fn send(
    client: &Client,
    request: &Request,
    token: Option<&Token>,
) -> Result<Raw, CallError> {
    let path = &request.encoded_path()?;
    // All attempts have one token, because an idempotency key is scoped to it.
    let headers = headers(client, request, token)?;
    let is_health = path == "/v1/sys/health";
    let plan = RetryPlan {
        avoided: request.avoided(),
        shows_health: path != "/v1/sys/leader",
        is_answer: &|status| request.any_status || is_health && status == 429,
        key: KeyUse::of(client, &request.method, request.replay, request.once, &headers),
        ..RetryPlan::of(client, request.replay)
    };
    let attempt = |address: Url, headers, time| {
        Some(async move {
            Exchange { client, request, headers: &headers, time }.with(&address, path).await
        })
    };
    Ok(plan.run(client, headers, attempt).await?.0)
}

pub(crate) fn failed(source: reqwest::Error, addresses: &[Url], at: usize) -> CallError {
    if is_unsent(&source) {
        let tried: Vec<&str> = addresses.iter().map(shown).collect();
        return CallError::Unreachable {
            addresses: tried.join(", "),
            source: source.without_url(),
        };
    }
    CallError::NoAnswer { address: shown(&addresses[at]).to_owned(), source: source.without_url() }
}

/// The URL of a path. A Unix socket has no name, so its requests are for `localhost`.
pub(crate) fn url(address: &Url, path: &str) -> Url {
    let mut url = match address.scheme() {
        "unix" => Url::parse("http://localhost").expect("a valid URL"),
        _ => address.clone(),
    };
    url.set_path(path);
    url
}

pub(crate) fn shown(address: &Url) -> &str {
    address.as_str().trim_end_matches('/')
}

/// The headers that even health checks have.
pub(crate) fn own_headers(client: &Client) -> Result<HeaderMap, CallError> {
    let mut headers = HeaderMap::new();
    for (name, value) in &client.shared.headers {
        let header = HeaderName::try_from(name).ok();
        let (name, value) = header
            .zip(HeaderValue::from_bytes(value.as_bytes()).ok())
            .ok_or(CallError::InvalidRequest("a header has characters that are not allowed"))?;
        headers.append(name, value);
    }
    headers.insert(HeaderName::from_static("x-vault-request"), HeaderValue::from_static("true"));
    Ok(headers)
}

pub(crate) fn headers(
    client: &Client,
    request: &Request,
    token: Option<&Token>,
) -> Result<HeaderMap, CallError> {
    let mut headers = own_headers(client)?;
    if request.refuses_lockout {
        headers.insert("x-holdfast-refuse-lockout", HeaderValue::from_static("true"));
    }
    headers.extend((*client.inline_login).clone());
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        let mut value = HeaderValue::from_bytes(token.expose().as_bytes()).map_err(|_| {
            CallError::InvalidRequest("the token has characters that are not allowed")
        })?;
        value.set_sensitive(true);
        headers.insert(HeaderName::from_static("x-vault-token"), value);
    }
    if !client.namespace.is_empty() {
        let value = HeaderValue::from_bytes(client.namespace.as_bytes()).map_err(|_| {
            CallError::InvalidRequest("the namespace has characters that are not allowed")
        })?;
        headers.insert(HeaderName::from_static("x-vault-namespace"), value);
    }
    for code in &client.mfa {
        let mut value = HeaderValue::from_bytes(code.as_bytes()).map_err(|_| {
            CallError::InvalidRequest("an MFA code has characters that are not allowed")
        })?;
        value.set_sensitive(true);
        headers.append(HeaderName::from_static("x-vault-mfa"), value);
    }
    // Answers that a client needs for its next request are never wrapped.
    if !client.wrap_ttl.is_empty() && !request.path.starts_with("sys/internal/") {
        let value = HeaderValue::from_bytes(client.wrap_ttl.as_bytes())
            .map_err(|_| CallError::InvalidRequest("the time to wrap answers for is malformed"))?;
        headers.insert(HeaderName::from_static("x-vault-wrap-ttl"), value);
    }
    if let Some(value) = request.consistency.unwrap_or(client.consistency).header() {
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| CallError::InvalidRequest("the consistency"))?;
        headers.insert(HeaderName::from_static("x-holdfast-consistency"), value);
    }
    // Every kind of request passes here before it is sent.
    intercept(client, request, &headers)?;
    Ok(headers)
}

/// A request with its headers.
struct Exchange<'a> {
    client: &'a Client,
    request: &'a Request,
    headers: &'a HeaderMap,
    /// Replaces the client's timeout.
    time: Option<Duration>,
}

/// Target of a redirect. `None` when it leads from TLS to plain HTTP, which would expose the token.
fn redirected(from: &Url, headers: &HeaderMap) -> Option<Url> {
    let mut to = from.join(headers.get(LOCATION)?.to_str().ok()?).ok()?;
    to.set_query(None);
    (to.scheme() == from.scheme() || to.scheme() == "https").then_some(to)
}

impl Exchange<'_> {
    /// Sends the request to an address, and to one other that it redirects to.
    async fn with(&self, address: &Url, path: &str) -> Result<Raw, reqwest::Error> {
        let url = url(address, path);
        let raw = self.send(url.clone()).await?;
        match redirected(&url, &raw.headers) {
            Some(to) if matches!(raw.status, 307 | 308) => self.send(to).await,
            _ => Ok(raw),
        }
    }

    async fn send(&self, mut url: Url) -> Result<Raw, reqwest::Error> {
        let request = self.request;
        if !request.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&request.query);
        }
        let pools = &self.client.pools;
        // An unanswered ping would close the shared connection.
        let own = (request.replay == Replay::Irreplaceable && pools.settings.pings)
            .then(|| pools.http1());
        let http = own.and_then(Result::ok).unwrap_or_else(|| pools.http());
        let mut sent = http.request(request.method.clone(), url).headers(self.headers.clone());
        if let Some(time) = self.time {
            sent = sent.timeout(time);
        }
        if let Some(body) = &request.body {
            let kind = if request.merge_patch {
                "application/merge-patch+json"
            } else {
                "application/json"
            };
            sent = sent.header(reqwest::header::CONTENT_TYPE, kind).body(body.to_string());
        }
        read(sent.send().await?).await
    }
}

/// Reads an answer to its end, or until it is larger than accepted.
pub(crate) async fn read(mut answer: reqwest::Response) -> Result<Raw, reqwest::Error> {
    let mut bytes = Vec::new();
    while let Some(chunk) = answer.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > ANSWER_BYTES_MAX {
            break;
        }
    }
    Ok(Raw { bytes, ..Raw::head(&answer) })
}

pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers
        .get(RETRY_AFTER)?
        .to_str()
        .ok()?
        .trim()
        .parse()
        .ok()
        .map(|seconds: u32| Duration::from_secs(seconds.into()))
}

/// Turns an error status into an error.
pub(crate) fn accept(raw: Raw, any_status: bool) -> Result<Raw, CallError> {
    if raw.bytes.len() > ANSWER_BYTES_MAX {
        return Err(CallError::Malformed("larger than 64 MiB"));
    }
    if raw.status >= 400 && !any_status {
        return Err(CallError::Refused(Box::new(refusal(
            raw.status,
            serde_json::from_slice(&raw.bytes).ok(),
        ))));
    }
    Ok(raw)
}

pub(crate) fn parse(raw: Raw) -> Result<Response, CallError> {
    let json = parse_json(&raw.bytes)?;
    let index =
        raw.headers.get("x-vault-index").and_then(|value| value.to_str().ok()).map(str::to_owned);
    let text = match &json {
        None if !raw.bytes.is_empty() => Some(
            String::from_utf8(raw.bytes)
                .map_err(|_| CallError::Malformed("neither JSON nor text"))?,
        ),
        _ => None,
    };
    Ok(Response { status: raw.status, index, body: json, text })
}

pub(crate) fn refusal(status: u16, body: Option<Json>) -> ServerRefusal {
    let texts = |name: &str| -> Vec<String> {
        let list = body.as_ref().and_then(|body| body.get(name)).and_then(Json::as_array);
        list.into_iter()
            .flatten()
            .filter_map(Json::as_str)
            .map(|text| text.trim().to_owned())
            .collect()
    };
    ServerRefusal { status, errors: texts("errors"), warnings: texts("warnings"), body }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_can_have_text_that_is_not_ascii() {
        let client =
            Client::builder().addr("http://127.0.0.1:1").header("x-team", "café").build().unwrap();
        let sent = headers(&client.with_namespace("équipe"), &Request::get("a"), None).unwrap();
        assert_eq!(sent["x-vault-namespace"].as_bytes(), "équipe".as_bytes());
        assert_eq!(sent["x-team"].as_bytes(), "café".as_bytes());
    }

    #[test]
    fn redirect_never_leaves_tls() {
        let headers = |to: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(LOCATION, HeaderValue::from_bytes(to.as_bytes()).unwrap());
            headers
        };
        let tls = Url::parse("https://a:8200/v1/x").unwrap();
        assert!(redirected(&tls, &headers("http://b:8200/v1/x")).is_none());
        assert_eq!(
            redirected(&tls, &headers("https://b:8200/v1/x?list=true")).unwrap().as_str(),
            "https://b:8200/v1/x"
        );
        assert_eq!(redirected(&tls, &headers("/v1/y")).unwrap().as_str(), "https://a:8200/v1/y");
    }
}
