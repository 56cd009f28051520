//! Sends one call: tries addresses in turn, follows one redirect, limits the size of the answer.

use crate::client::Client;
use crate::envelope::Response;
use crate::error::{CallError, ServerRefusal};
use crate::once::new_key;
use crate::preview::intercept;
use crate::request::Request;
use crate::retry::{Tried, pause, worth_repeating};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use serde_json::Value as Json;
use std::error::Error as _;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use url::Url;

/// Maximum size in bytes of a response that a client accepts.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Minimum time that a client with a retry deadline allows for one attempt.
pub(crate) const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(500);

/// An answer of any status, read to its end.
pub(crate) struct Raw {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) bytes: Vec<u8>,
}

impl Raw {
    /// Whether the node says that it is sealed or not initialised.
    fn is_sealed(&self) -> bool {
        let says = |words: &[u8]| self.bytes.windows(words.len()).any(|part| part == words);
        self.status == 503
            && self.bytes.len() < 1024
            && (says(b"is sealed") || says(b"not initialized"))
    }
}

/// An attempt that has ended.
struct Ended {
    outcome: Result<Raw, reqwest::Error>,
    tried: Tried,
    /// The index of its address.
    at: usize,
}

impl Ended {
    fn new(outcome: Result<Raw, reqwest::Error>, at: usize) -> Self {
        let tried = match &outcome {
            Ok(raw) if raw.is_sealed() => Tried::Sealed,
            Ok(raw) => Tried::Status(raw.status, retry_after(&raw.headers)),
            Err(error) if error.is_connect() || expects_tls(error) => Tried::NotSent,
            Err(_) => Tried::Lost,
        };
        Self { outcome, tried, at }
    }
}

/// Whether the server speaks TLS and the client does not. Its answer is an alert then, and it has done nothing.
fn expects_tls(error: &reqwest::Error) -> bool {
    let mut cause = error.source();
    while let Some(next) = cause {
        if next.to_string().contains("invalid HTTP version") {
            return true;
        }
        cause = next.source();
    }
    false
}

pub(crate) async fn send(client: &Client, request: &Request) -> Result<Response, CallError> {
    let until = client.shared.deadline.map(|time| Instant::now() + time);
    let path = request.encoded_path()?;
    let mut headers = headers(client, request)?;
    let mut repeatable = request.repeatable;
    if request.once
        && let Some(key) = new_key(client).await
    {
        headers.insert(HeaderName::from_static("idempotency-key"), key);
        repeatable = true;
    }
    let addresses = client.shared.addresses();
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    let tries = client.shared.attempts.max(count);
    let first = client.shared.preferred.load(Ordering::Relaxed);
    let mut attempt = 0;
    // The last attempt that reached a node.
    let mut reached = None;
    loop {
        let at = first.wrapping_add(attempt as usize) % addresses.len();
        let exchange = Exchange {
            client,
            request,
            headers: &headers,
            // Another attempt would not be allowed, so this one may take its time.
            time: until
                .filter(|_| repeatable)
                .map(|until| attempt_time(client, until)),
        };
        let ended = Ended::new(exchange.with(&addresses[at], &path).await, at);
        let tried = ended.tried;
        attempt += 1;
        let wait = pause(tried, attempt, attempt < count);
        let may_repeat = match until {
            Some(until) => Instant::now() + wait < until,
            None => attempt < tries,
        };
        let untried = attempt < count || until.is_some();
        if may_repeat
            && worth_repeating(tried, repeatable, untried)
            && !(request.any_status && ended.outcome.is_ok())
        {
            if tried != Tried::NotSent {
                reached = Some(ended);
            }
            tokio::time::sleep(wait).await;
            continue;
        }
        // That others are down must not hide what a node answered, or that the request may have been carried out.
        let ended = match reached {
            Some(reached) if tried == Tried::NotSent => reached,
            _ => ended,
        };
        return match ended.outcome {
            Ok(raw) => {
                client.shared.preferred.store(ended.at, Ordering::Relaxed);
                parse(raw, request.any_status)
            }
            Err(source) => Err(failed(source, ended.tried, &addresses, ended.at)),
        };
    }
}

/// Time for one attempt of a call that ends at `until`: a node that does not answer leaves time for another one.
fn attempt_time(client: &Client, until: Instant) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    let part = client.shared.deadline.unwrap_or_default() / 3;
    left.min(part).max(ATTEMPT_TIME_MIN)
}

fn failed(source: reqwest::Error, tried: Tried, addresses: &[Url], at: usize) -> CallError {
    if tried == Tried::NotSent {
        let tried: Vec<&str> = addresses.iter().map(shown).collect();
        return CallError::Unreachable {
            addresses: tried.join(", "),
            source: source.without_url(),
        };
    }
    CallError::NoAnswer {
        address: shown(&addresses[at]).to_owned(),
        source: source.without_url(),
    }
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

pub(crate) fn headers(client: &Client, request: &Request) -> Result<HeaderMap, CallError> {
    let mut headers = (*client.inline_login).clone();
    for (name, value) in &client.shared.headers {
        let header = HeaderName::try_from(name).ok();
        let (name, value) =
            header
                .zip(HeaderValue::try_from(value).ok())
                .ok_or(CallError::InvalidRequest(
                    "a header has characters that are not allowed",
                ))?;
        headers.append(name, value);
    }
    headers.insert(
        HeaderName::from_static("x-vault-request"),
        HeaderValue::from_static("true"),
    );
    if let Some(token) = client.token.as_ref().filter(|token| !token.is_empty()) {
        let mut value = HeaderValue::from_str(token.expose()).map_err(|_| {
            CallError::InvalidRequest("the token has characters that are not allowed")
        })?;
        value.set_sensitive(true);
        headers.insert(HeaderName::from_static("x-vault-token"), value);
    }
    if !client.namespace.is_empty() {
        let value = HeaderValue::from_str(&client.namespace).map_err(|_| {
            CallError::InvalidRequest("the namespace has characters that are not allowed")
        })?;
        headers.insert(HeaderName::from_static("x-vault-namespace"), value);
    }
    for code in &client.mfa {
        let mut value = HeaderValue::from_str(code).map_err(|_| {
            CallError::InvalidRequest("an MFA code has characters that are not allowed")
        })?;
        value.set_sensitive(true);
        headers.append(HeaderName::from_static("x-vault-mfa"), value);
    }
    // Answers that a client needs for its next request are never wrapped.
    if !client.wrap_ttl.is_empty() && !request.path.starts_with("sys/internal/") {
        let value = HeaderValue::from_str(&client.wrap_ttl)
            .map_err(|_| CallError::InvalidRequest("the time to wrap answers for is malformed"))?;
        headers.insert(HeaderName::from_static("x-vault-wrap-ttl"), value);
    }
    if let Some(value) = request.consistency.unwrap_or(client.consistency).header() {
        let value = HeaderValue::from_str(&value)
            .map_err(|_| CallError::InvalidRequest("the consistency"))?;
        headers.insert(HeaderName::from_static("x-holdfast-consistency"), value);
    }
    // Every kind of request passes here before it is sent.
    intercept(client, request, &headers)?;
    Ok(headers)
}

/// A request with its headers.
pub(crate) struct Exchange<'a> {
    pub(crate) client: &'a Client,
    pub(crate) request: &'a Request,
    pub(crate) headers: &'a HeaderMap,
    /// Replaces the client's timeout.
    pub(crate) time: Option<Duration>,
}

/// Target of a redirect. `None` when it leads from TLS to plain HTTP, which would expose the token.
fn redirected(from: &Url, headers: &HeaderMap) -> Option<Url> {
    let mut to = from.join(headers.get(LOCATION)?.to_str().ok()?).ok()?;
    to.set_query(None);
    (to.scheme() == from.scheme() || to.scheme() == "https").then_some(to)
}

impl Exchange<'_> {
    /// Sends the request to an address, and to one other that it redirects to.
    pub(crate) async fn with(&self, address: &Url, path: &str) -> Result<Raw, reqwest::Error> {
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
        let http = &self.client.shared.http;
        let mut sent = http
            .request(request.method.clone(), url)
            .headers(self.headers.clone());
        if let Some(time) = self.time {
            sent = sent.timeout(time);
        }
        if let Some(body) = &request.body {
            let kind = if request.merge_patch {
                "application/merge-patch+json"
            } else {
                "application/json"
            };
            sent = sent
                .header(reqwest::header::CONTENT_TYPE, kind)
                .body(body.to_string());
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
    Ok(Raw {
        status: answer.status().as_u16(),
        headers: answer.headers().clone(),
        bytes,
    })
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    headers
        .get(RETRY_AFTER)?
        .to_str()
        .ok()?
        .trim()
        .parse()
        .ok()
        .map(Duration::from_secs)
}

pub(crate) fn parse(raw: Raw, any_status: bool) -> Result<Response, CallError> {
    if raw.bytes.len() > ANSWER_BYTES_MAX {
        return Err(CallError::Malformed("larger than 64 MiB"));
    }
    let json: Option<Json> = serde_json::from_slice(&raw.bytes).ok();
    if raw.status >= 400 && !any_status {
        return Err(CallError::Refused(Box::new(refusal(raw.status, json))));
    }
    let index = raw
        .headers
        .get("x-vault-index")
        .and_then(|value| value.to_str().ok())
        .map(str::to_owned);
    let text = match &json {
        None if !raw.bytes.is_empty() => Some(
            String::from_utf8(raw.bytes)
                .map_err(|_| CallError::Malformed("neither JSON nor text"))?,
        ),
        _ => None,
    };
    Ok(Response {
        status: raw.status,
        index,
        body: json,
        text,
    })
}

fn refusal(status: u16, body: Option<Json>) -> ServerRefusal {
    let texts = |name: &str| -> Vec<String> {
        let list = body
            .as_ref()
            .and_then(|body| body.get(name))
            .and_then(Json::as_array);
        list.into_iter()
            .flatten()
            .filter_map(Json::as_str)
            .map(|text| text.trim().to_owned())
            .collect()
    };
    ServerRefusal {
        status,
        errors: texts("errors"),
        warnings: texts("warnings"),
        body,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_never_leaves_tls() {
        let headers = |to: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(LOCATION, HeaderValue::from_str(to).unwrap());
            headers
        };
        let tls = Url::parse("https://a:8200/v1/x").unwrap();
        assert!(redirected(&tls, &headers("http://b:8200/v1/x")).is_none());
        assert_eq!(
            redirected(&tls, &headers("https://b:8200/v1/x?list=true"))
                .unwrap()
                .as_str(),
            "https://b:8200/v1/x"
        );
        assert_eq!(
            redirected(&tls, &headers("/v1/y")).unwrap().as_str(),
            "https://a:8200/v1/y"
        );
    }
}
