//! HTTP requests to other systems.
//!
//! ```text
//! let answer = Request::post("https://hook.example/events").bearer(token).json(&event).send().await?;
//! ```
//! - Every request has a time limit, which includes its redirects and retries, and a size limit for the answer.
//! - Status 429 and 5xx are retried as `retry.rs` says.
//! - Redirects are followed only if asked for, and never from TLS to plain HTTP.
//! - With own CA certificates, only these are trusted; otherwise those of the operating system.
//! - [`outbound`] judges every address and chooses the proxy, also after a redirect. Requests with the same TLS settings,
//!   filter and proxy share connections.
//! - Requests that may change something pass the [`gate`] before each attempt. Connecting takes at most five seconds after it.
//! - Errors name the host. They contain no path, query, header or body. Only [`Response::accepted`] adds the reason that a
//!   cloud gives.

mod retry;

use crate::gate;
use crate::outbound::{self, Filter, HostPort, Proxy};
use crate::tls::{self, Verify};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use holdfast_keys::Hash;
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LOCATION,
};
use reqwest::redirect::Policy;
use reqwest::{Method, Url};
use retry::{Repeat, Retries};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::error::Error as _;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use url::{Host, form_urlencoded};
use zeroize::Zeroizing;

/// Default time limit.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a connection, so that a dead address leaves time for the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The lowest rate at which a body is expected to be sent.
const SLOW_BYTES_PER_S: u64 = 64 * 1024;
/// Maximum size in bytes of the response to an outbound HTTP request, unless the integration sets
/// its own limit.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Maximum length of a cloud API's error message in characters. Longer ones are truncated.
const REASON_MAX: usize = 300;
/// Maximum number of redirects per outbound HTTP request, for integrations that follow them.
const REDIRECTS_MAX: usize = 5;
/// Maximum number of outbound HTTP connection pools per node, one for each combination of TLS
/// settings, outbound rules and proxy. The least recently used one is closed.
const CLIENTS_MAX: usize = 64;

/// Clients with their settings; the last one was used most recently.
static CLIENTS: Mutex<Vec<(Settings, reqwest::Client)>> = Mutex::new(Vec::new());

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The address is not a URL with a host and the scheme `https` or `http`.
    #[error("not a URL of the form https://HOST")]
    Url,
    /// The CA certificates are not PEM.
    #[error("the CA certificates are not valid PEM certificates")]
    Authority,
    /// A header contains characters that are not allowed.
    #[error("a header has characters that are not allowed")]
    Header,
    /// The asker may not connect there.
    #[error(transparent)]
    Outbound(#[from] outbound::Error),
    /// No complete answer.
    #[error("request to {host} failed: {why}")]
    Failed {
        /// The host.
        host: String,
        /// The cause, such as an invalid certificate.
        why: String,
    },
    /// The answer exceeds the limit.
    #[error("the answer of {host} is larger than {limit} bytes")]
    TooLarge {
        /// The host.
        host: String,
        /// The limit.
        limit: usize,
    },
    /// The status is not one of success.
    #[error("{host} answered with status {status}")]
    Status {
        /// The host.
        host: String,
        /// The HTTP status.
        status: u16,
    },
    /// The same, with the reason that a cloud gave.
    #[error("{host} answered with status {status}: {why}")]
    Refused {
        /// The host.
        host: String,
        /// The HTTP status.
        status: u16,
        /// The first line of the reason.
        why: String,
    },
    /// The answer is not the expected JSON.
    #[error("{host} answered with unexpected data")]
    Malformed {
        /// The host.
        host: String,
    },
}

/// What requests must have in common to share connections.
#[derive(PartialEq, Eq)]
struct Settings {
    /// Trusted CA certificates; empty for those of the operating system.
    ca_pem: String,
    filter: Filter,
    proxy: Option<Proxy>,
    /// The request has a `Host` header of its own. HTTP/2 would send the URL's host beside it.
    http1_only: bool,
}

/// A request. Has no `Debug`, because it may contain secrets.
pub struct Request {
    method: Method,
    url: String,
    headers: Vec<(HeaderName, Zeroizing<String>)>,
    body: Option<Zeroizing<Vec<u8>>>,
    ca_pem: String,
    redirects: bool,
    repeat: Repeat,
    timeout: Duration,
    silence_max: Option<Duration>,
    answer_bytes_max: usize,
}

/// An answer of any status. Has no `Debug`, because it may contain secrets.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Zeroizing<Vec<u8>>,
    host: String,
}

impl Request {
    /// A request with any method.
    #[must_use]
    pub fn new(method: Method, url: impl Into<String>) -> Self {
        let repeat = if method.is_idempotent() { Repeat::IfTemporary } else { Repeat::IfNotDone };
        Self {
            method,
            url: url.into(),
            headers: Vec::new(),
            body: None,
            ca_pem: String::new(),
            redirects: false,
            repeat,
            timeout: TIMEOUT,
            silence_max: None,
            answer_bytes_max: ANSWER_BYTES_MAX,
        }
    }

    /// GET.
    #[must_use]
    pub fn get(url: impl Into<String>) -> Self {
        Self::new(Method::GET, url)
    }

    /// POST.
    #[must_use]
    pub fn post(url: impl Into<String>) -> Self {
        Self::new(Method::POST, url)
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: impl Into<String>) -> Self {
        self.headers.push((name, Zeroizing::new(value.into())));
        self
    }

    /// Authenticates with a token.
    #[must_use]
    pub fn bearer(self, token: &str) -> Self {
        self.header(AUTHORIZATION, format!("Bearer {token}"))
    }

    /// Authenticates with a name and a password.
    #[must_use]
    pub fn basic(self, name: &str, password: &str) -> Self {
        let pair = Zeroizing::new(format!("{name}:{password}"));
        let encoded = Zeroizing::new(STANDARD.encode(pair.as_bytes()));
        self.header(AUTHORIZATION, format!("Basic {}", *encoded))
    }

    /// Sends JSON.
    #[must_use]
    pub fn json(mut self, body: &Json) -> Self {
        self.body = Some(Zeroizing::new(body.to_string().into_bytes()));
        self.header(CONTENT_TYPE, "application/json")
    }

    /// Sends JSON if there is a body.
    pub(crate) fn optional_json(self, body: Option<&Json>) -> Self {
        body.into_iter().fold(self, Self::json)
    }

    /// Signs the body with HMAC-SHA-256, so that the receiver can verify who sent it.
    #[must_use]
    pub fn signed(self, key: &str) -> Self {
        let body = self.body.as_ref().map_or(&[][..], |body| body);
        let signature = HEXLOWER.encode(&Hash::Sha256.hmac(key.as_bytes(), body));
        let name = HeaderName::from_static("x-holdfast-signature");
        self.header(name, format!("sha256={signature}"))
    }

    /// Sends a form.
    #[must_use]
    pub fn form(mut self, fields: &[(&str, &str)]) -> Self {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(fields);
        self.body = Some(Zeroizing::new(form.finish().into_bytes()));
        self.header(CONTENT_TYPE, "application/x-www-form-urlencoded")
    }

    /// Sends any body.
    #[must_use]
    pub fn body(mut self, kind: &str, body: Vec<u8>) -> Self {
        self.body = Some(Zeroizing::new(body));
        self.header(CONTENT_TYPE, kind)
    }

    /// Trusts only these CA certificates. An empty text means those of the operating system.
    #[must_use]
    pub fn trust(mut self, ca_pem: &str) -> Self {
        self.ca_pem = ca_pem.trim().to_owned();
        self
    }

    /// Follows redirects of a GET or HEAD request. Its headers are sent only to its own origin.
    #[must_use]
    pub const fn follow_redirects(mut self) -> Self {
        self.redirects = true;
        self
    }

    /// Declares that a second execution does no harm, although the method is POST or PATCH. The request is then also
    /// repeated after a status that leaves its outcome open, such as 500.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.repeat = Repeat::IfTemporary;
        self
    }

    /// Never repeats the request. For callers that have another server or a cached answer, or a setting for retries.
    #[must_use]
    pub const fn without_retries(mut self) -> Self {
        self.repeat = Repeat::Never;
        self
    }

    /// Sets the time limit; 10 s by default.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Gives up earlier if the answer does not begin or pauses for this time. Sending the body may take longer.
    #[must_use]
    pub(crate) const fn silence_max(mut self, time: Duration) -> Self {
        self.silence_max = Some(time);
        self
    }

    /// Sets the size limit of the answer; 1 MiB by default.
    #[must_use]
    pub const fn answer_bytes_max(mut self, limit: usize) -> Self {
        self.answer_bytes_max = limit;
        self
    }

    /// Sends the request. Any status is an answer; after retries, it is the last one.
    ///
    /// # Errors
    /// When the request is not valid, or there is no complete answer within the limits.
    pub async fn send(self) -> Result<Response, Error> {
        let url = Url::parse(&self.url).ok().filter(is_web).ok_or(Error::Url)?;
        let started = Instant::now();
        let mut retries = Retries::new(self.repeat, self.timeout);
        loop {
            let answer = Box::pin(self.follow(&url, started)).await?;
            let (host, status) = (answer.host.as_str(), answer.status);
            let Some(wait) = retries.wait(status, &answer.headers, started.elapsed()) else {
                return Ok(answer);
            };
            tracing::debug!(host, status, ?wait, "repeating an outgoing request");
            sleep(wait).await;
        }
    }

    /// One attempt, with its redirects. The library cannot follow them, because choosing the proxy needs DNS.
    async fn follow(&self, first: &Url, started: Instant) -> Result<Response, Error> {
        let follows = self.redirects && self.method.is_safe();
        let mut url = first.clone();
        let mut count = 0;
        loop {
            let is_own = url.origin() == first.origin();
            let given = if is_own { &self.headers[..] } else { &[] };
            let answer = self.exchange(&url, headers(given)?, started).await?;
            let Some(location) = answer.location().filter(|_| follows) else {
                return Ok(answer);
            };
            let failed =
                |why: &str| Error::Failed { host: answer.host.clone(), why: why.to_owned() };
            let next = url
                .join(location)
                .ok()
                .filter(is_web)
                .ok_or_else(|| failed("redirect to an invalid URL"))?;
            if url.scheme() == "https" && next.scheme() != "https" {
                return Err(failed("redirect from TLS to plain HTTP"));
            }
            if count == REDIRECTS_MAX {
                return Err(failed("too many redirects"));
            }
            count += 1;
            url = next;
        }
    }

    async fn exchange(
        &self,
        url: &Url,
        headers: HeaderMap,
        started: Instant,
    ) -> Result<Response, Error> {
        let host = url.host_str().unwrap_or_default().to_owned();
        let filter = Filter::current()?;
        let proxy = filter.proxy(url).await?;
        for hop in [url.as_str(), proxy.as_ref().map_or("", |proxy| &proxy.url)] {
            if let Err(why) = outbound::check_blocked(|| HostPort::of(hop)).await {
                let why = why.to_string();
                return Err(Error::Failed { host, why });
            }
        }
        let route = proxy.as_ref().map_or("", |_| " (through the proxy)");
        let failed = |why: reqwest::Error| match refusal(&why) {
            Some(refusal) => refusal.into(),
            None => Error::Failed { host: host.clone(), why: chain(why) + route },
        };
        let settings = Settings {
            ca_pem: self.ca_pem.clone(),
            http1_only: headers.contains_key("host"),
            filter,
            proxy,
        };
        let client = client(settings, &host)?;
        if !self.method.is_safe() {
            gate::pass().await;
        }
        if let Err(why) = outbound::check_descriptors() {
            let why = why.to_string();
            return Err(Error::Failed { host, why });
        }
        let mut request = client
            .request(self.method.clone(), url.clone())
            .timeout(self.timeout.saturating_sub(started.elapsed()))
            .headers(headers);
        if let Some(body) = &self.body {
            request = request.body(body.to_vec());
        }
        let silent = |_| Error::Failed { host: host.clone(), why: "timed out".to_owned() };
        // Without a limit of its own, the request's time limit comes first.
        let silence = self.silence_max.unwrap_or(Duration::MAX);
        let sent = self.body.as_ref().map_or(0, |body| body.len() as u64);
        let limit = silence.saturating_add(Duration::from_secs(sent / SLOW_BYTES_PER_S));
        let mut answer = timeout(limit, request.send()).await.map_err(silent)?.map_err(failed)?;
        let mut body = Zeroizing::new(Vec::new());
        while let Some(chunk) =
            timeout(silence, answer.chunk()).await.map_err(silent)?.map_err(failed)?
        {
            if body.len() + chunk.len() > self.answer_bytes_max {
                let limit = self.answer_bytes_max;
                return Err(Error::TooLarge { host, limit });
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response {
            status: answer.status().as_u16(),
            headers: answer.headers().clone(),
            body,
            host,
        })
    }
}

impl Response {
    /// The answer, if its status is 200 to 299.
    ///
    /// # Errors
    /// [`Error::Status`] otherwise.
    pub fn successful(self) -> Result<Self, Error> {
        if (200..300).contains(&self.status) {
            return Ok(self);
        }
        Err(Error::Status { host: self.host, status: self.status })
    }

    /// Like [`Self::successful`]; the error contains the reason in the answer. Only for the APIs of clouds, which never
    /// repeat credentials there.
    ///
    /// # Errors
    /// [`Error::Refused`], or [`Error::Status`] if there is no reason.
    pub fn accepted(self) -> Result<Self, Error> {
        let why = (self.status >= 400).then(|| self.reason()).flatten();
        match (self.successful(), why) {
            (Err(Error::Status { host, status }), Some(why)) => {
                Err(Error::Refused { host, status, why })
            }
            (result, _) => result,
        }
    }

    /// The first line of the error message, in the forms of OAuth and of the APIs of Google and Microsoft.
    pub(crate) fn reason(&self) -> Option<String> {
        let body = self.json::<Json>().ok()?;
        let error = &body["error"];
        let texts = [&error["message"], &body["error_description"], error];
        let text = texts.into_iter().find_map(Json::as_str)?;
        let line = text.lines().next()?.chars().filter(|c| !c.is_control()).take(REASON_MAX);
        Some(outbound::quote(line.collect()))
    }

    /// The target, if this is a redirect.
    fn location(&self) -> Option<&str> {
        let target = self.headers.get(LOCATION)?.to_str().ok()?;
        matches!(self.status, 301..=303 | 307 | 308).then_some(target)
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// [`Error::Malformed`] when it is not JSON of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|_| Error::Malformed { host: self.host.clone() })
    }
}

/// Whether a URL uses TLS, or its host is a loopback address. Credentials are sent only to such addresses.
#[must_use]
pub fn is_protected(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else {
        return false;
    };
    match (url.scheme(), url.host()) {
        ("https", Some(_)) => true,
        ("http", Some(Host::Ipv4(address))) => address.is_loopback(),
        ("http", Some(Host::Ipv6(address))) => address.is_loopback(),
        ("http", Some(Host::Domain(name))) => name == "localhost",
        _ => false,
    }
}

/// The scheme and host of a web address; `None` for other texts.
#[must_use]
pub fn origin(url: &str) -> Option<String> {
    let url = Url::parse(url).ok().filter(is_web)?;
    Some(url.origin().ascii_serialization())
}

fn is_web(url: &Url) -> bool {
    url.has_host() && matches!(url.scheme(), "https" | "http")
}

fn headers(given: &[(HeaderName, Zeroizing<String>)]) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    for (name, value) in given {
        let mut value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| Error::Header)?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

/// Whether a text contains only valid PEM certificates, at least one.
#[must_use]
pub fn is_ca_pem(text: &str) -> bool {
    reqwest::Certificate::from_pem_bundle(holdfast_keys::pem_normalized(text).as_bytes())
        .is_ok_and(|found| !found.is_empty())
}

/// Each pool closes when its running requests have ended.
pub(crate) fn close_idle_connections() {
    CLIENTS.lock().clear();
}

/// The client with these settings.
fn client(settings: Settings, host: &str) -> Result<reqwest::Client, Error> {
    let mut clients = CLIENTS.lock();
    let known = clients.iter().position(|(other, _)| *other == settings);
    let client = match known {
        Some(at) => clients.remove(at).1,
        None => build(&settings, host)?,
    };
    if clients.len() == CLIENTS_MAX {
        clients.remove(0);
    }
    clients.push((settings, client.clone()));
    Ok(client)
}

fn build(settings: &Settings, host: &str) -> Result<reqwest::Client, Error> {
    tls::install_provider();
    let mut builder = reqwest::Client::builder()
        .tls_backend_rustls()
        .tls_version_min(reqwest::tls::Version::TLS_1_2)
        .redirect(Policy::none())
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(64)
        .pool_idle_timeout(Duration::from_secs(60))
        .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")));
    builder = match &settings.proxy {
        // This client connects only to the proxy, whose address is the operator's choice.
        Some(proxy) => builder.proxy(for_all_requests(proxy)?),
        None => builder.dns_resolver(settings.filter.clone()),
    };
    if settings.http1_only {
        builder = builder.http1_only();
    }
    if !settings.ca_pem.is_empty() {
        let mut tls = tls::client(&settings.ca_pem, "", rustls::DEFAULT_VERSIONS, Verify::Full)
            .filter(|_| is_ca_pem(&settings.ca_pem))
            .ok_or(Error::Authority)?;
        tls.alpn_protocols.extend((!settings.http1_only).then(|| b"h2".to_vec()));
        tls.alpn_protocols.push(b"http/1.1".to_vec());
        builder = builder.tls_backend_preconfigured(tls);
    }
    builder.build().map_err(|why| match settings.ca_pem.as_str() {
        "" => Error::Failed { host: host.to_owned(), why: chain(why) },
        _ => Error::Authority,
    })
}

fn for_all_requests(proxy: &Proxy) -> Result<reqwest::Proxy, Error> {
    let all = reqwest::Proxy::all(proxy.url.as_str()).map_err(|_| Error::Url)?;
    let Some(authorization) = &proxy.authorization else {
        return Ok(all);
    };
    let mut value = HeaderValue::from_bytes(authorization.as_bytes()).map_err(|_| Error::Header)?;
    value.set_sensitive(true);
    Ok(all.custom_http_auth(value))
}

/// The client may finish a connection in another task, so it has the filter itself.
impl Resolve for Filter {
    fn resolve(&self, name: Name) -> Resolving {
        let filter = self.clone();
        Box::pin(async move {
            // With port 0, that of the URL is used.
            let found = filter.addresses(name.as_str(), 0).await?;
            Ok(Box::new(found.into_iter()) as Addrs)
        })
    }
}

/// The refusal of the filter among the causes of an error.
fn refusal(error: &reqwest::Error) -> Option<outbound::Error> {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let found = causes.find_map(|cause| cause.downcast_ref::<outbound::Error>())?;
    // That one is temporary, like other failures.
    (!matches!(found, outbound::Error::Unresolved(_))).then(|| found.clone())
}

/// The innermost cause, which names the problem: "connection refused", "invalid peer certificate: UnknownIssuer".
fn chain(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "timed out".to_owned();
    }
    let error = error.without_url();
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text = next.to_string();
        cause = next.source();
    }
    if text == "tunnel error: unsuccessful" {
        return "CONNECT was refused, or the host cannot be reached".to_owned();
    }
    outbound::without_certificate_names(text)
}

#[cfg(test)]
mod tests;
