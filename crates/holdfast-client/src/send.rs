//! Sends one call: tries addresses in turn, follows one redirect, limits the size of the answer.

use crate::client::Client;
use crate::envelope::Response;
use crate::error::{CallError, ServerRefusal};
use crate::numbers::parse_json;
use crate::once::new_key;
use crate::preview::intercept;
use crate::request::{Replay, Request};
use crate::retry::{Tried, half_random, pause, worth_repeating};
use crate::token::Token;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use serde_json::Value as Json;
use std::error::Error as _;
use std::iter::successors;
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

/// Maximum size in bytes of a response that a client accepts.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Minimum time that a client with a retry deadline allows for one attempt.
pub(crate) const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(500);
/// Longest `Retry-After` that a client without a retry deadline waits for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5);

/// An answer of any status, read to its end.
pub(crate) struct Raw {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) bytes: Vec<u8>,
}

impl Raw {
    fn says(&self, words: &[u8]) -> bool {
        self.bytes.len() < 1024 && self.bytes.windows(words.len()).any(|part| part == words)
    }

    fn tried(&self) -> Tried {
        match self.status {
            503 if self.says(b"is sealed") || self.says(b"not initialized") => Tried::Sealed,
            // A standby of Vault during an election.
            500 if self.says(b"active cluster node not found") => Tried::Sealed,
            // A load balancer's own error page.
            502 | 504 if !self.bytes.starts_with(b"{") => Tried::Lost,
            status => Tried::Status(status, retry_after(&self.headers)),
        }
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
            Ok(raw) => raw.tried(),
            Err(error) if !is_unsent(error) => Tried::Lost,
            Err(error) if is_mismatch(error) => Tried::Mismatched,
            Err(_) => Tried::NotSent,
        };
        Self { outcome, tried, at }
    }

    /// The attempt to report. That other nodes are down must not hide an answer, and no refusal that precedes the
    /// evaluation must hide that a write may have been carried out.
    fn or(self, earlier: Option<Self>, writes: bool) -> Self {
        let is_replay = |raw: &Raw| raw.says(br#"challenge\": was used before"#);
        match (earlier, self.tried) {
            // The earlier attempt has used up a key holder's challenge, and has the cause.
            (Some(earlier), Tried::Status(400, _))
                if self.outcome.as_ref().is_ok_and(is_replay) =>
            {
                earlier
            }
            (_, Tried::Status(..=400, _)) => self,
            (Some(earlier), _) if writes && earlier.tried.is_uncertain() => earlier,
            (Some(earlier), Tried::NotSent | Tried::Mismatched)
                if earlier.tried != Tried::NotSent =>
            {
                earlier
            }
            _ => self,
        }
    }
}

fn has_cause(error: &reqwest::Error, words: &str) -> bool {
    successors(error.source(), |cause| (*cause).source())
        .any(|cause| cause.to_string().contains(words))
}

/// If the server speaks TLS and the client does not, the answer is an alert, and the server has done nothing.
pub(crate) fn is_unsent(error: &reqwest::Error) -> bool {
    error.is_connect() || has_cause(error, "invalid HTTP version")
}

/// Whether an unsent request failed because of the scheme, the server's certificate or the proxy's password.
pub(crate) fn is_mismatch(error: &reqwest::Error) -> bool {
    let causes = [
        "invalid HTTP version",
        "invalid peer certificate",
        "corrupt message",
        "proxy authorization required",
    ];
    causes.iter().any(|words| has_cause(error, words))
}

pub(crate) async fn send(
    client: &Client,
    request: &Request,
    token: Option<&Token>,
) -> Result<Raw, CallError> {
    let until = client.shared.deadline.map(|time| Instant::now() + time);
    let path = request.encoded_path()?;
    // All attempts have one token, because an idempotency key is scoped to it.
    let mut headers = headers(client, request, token)?;
    let mut replay = request.replay;
    if request.once
        && let Some(key) = new_key(client).await
    {
        headers.insert(HeaderName::from_static("idempotency-key"), key);
        replay = Replay::Safe;
    }
    let nodes = client.shared.nodes();
    let count = u32::try_from(nodes.addresses.len()).unwrap_or(u32::MAX);
    let mut not_before = vec![Instant::now(); nodes.addresses.len()];
    let (mut at, mut attempt, mut earlier) = (nodes.preferred(), 0, None);
    loop {
        // If another attempt is not allowed, this one may take its time.
        let time = until
            .filter(|_| replay == Replay::Safe)
            .map(|until| attempt_time(client, until, count));
        if replay != Replay::Safe {
            at = nodes.checked(client, at, request.avoided()).await;
        }
        let exchange = Exchange {
            client,
            request,
            headers: &headers,
            time,
        };
        let sent = exchange.with(&nodes.addresses[at], &path);
        let ended = Ended::new(nodes.guard(client, at, replay.gives_up(), sent).await, at);
        let tried = ended.tried;
        // For `sys/health`, 429 means a standby.
        let is_final = ended.outcome.is_ok() && request.any_status
            || matches!(tried, Tried::Status(429, _)) && path == "/v1/sys/health";
        attempt += 1;
        if let Tried::Status(_, Some(asked)) = tried {
            not_before[at] = Instant::now() + asked + half_random(asked / 4);
        }
        // Quotas are not evaded on other nodes.
        let stays =
            is_final || matches!(tried, Tried::Status(status, _) if !matches!(status, 412 | 503));
        match stays {
            true => nodes.answered(at),
            false => at = nodes.leave(at),
        }
        let untried = attempt < count && !stays;
        let next = (Instant::now() + pause(attempt, untried)).max(not_before[at]);
        let may_repeat = match until {
            Some(until) => next < until,
            None => {
                attempt < client.shared.attempts.max(count)
                    && next < Instant::now() + RETRY_AFTER_MAX * 5 / 4
            }
        };
        let ended = ended.or(earlier, request.once);
        // The failure to report decides, so that one misconfigured node does not end a call that waits for others.
        let tried = if tried == Tried::Mismatched {
            ended.tried
        } else {
            tried
        };
        if is_final
            || !may_repeat
            || !worth_repeating(tried, replay == Replay::Safe, untried, until.is_some())
        {
            return (ended.outcome).map_err(|source| failed(source, &nodes.addresses, ended.at));
        }
        earlier = Some(ended);
        tokio::time::sleep_until(next).await;
    }
}

/// Time for one attempt of a call that ends at `until`. A single address may be a load balancer, whose next choice is better.
fn attempt_time(client: &Client, until: Instant, addresses: u32) -> Duration {
    let left = until.saturating_duration_since(Instant::now());
    let part = client
        .shared
        .deadline
        .filter(|_| addresses == 1)
        .map_or(left, |time| time / 3);
    left.min(part)
        .min(client.pools.settings.timeout)
        .max(ATTEMPT_TIME_MIN)
}

pub(crate) fn failed(source: reqwest::Error, addresses: &[Url], at: usize) -> CallError {
    if is_unsent(&source) {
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

/// The headers that even health checks have.
pub(crate) fn own_headers(client: &Client) -> Result<HeaderMap, CallError> {
    let mut headers = HeaderMap::new();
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
    Ok(headers)
}

pub(crate) fn headers(
    client: &Client,
    request: &Request,
    token: Option<&Token>,
) -> Result<HeaderMap, CallError> {
    let mut headers = own_headers(client)?;
    if request.refuses_lockout {
        headers.insert(
            "x-holdfast-refuse-lockout",
            HeaderValue::from_static("true"),
        );
    }
    headers.extend((*client.inline_login).clone());
    if let Some(token) = token.filter(|token| !token.is_empty()) {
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
