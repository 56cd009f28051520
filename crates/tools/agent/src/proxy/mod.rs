//! The local proxy for Vault clients: forwards their requests, adds the agent's token, and caches answers.
//!
//! # What is cached
//! - Answers with a lease, until the lease ends. The proxy renews it.
//! - KV secrets, only for an outage of the cluster, if `outage_time` is set.
//!
//! An answer is given only to the token that got it. During an outage, nobody can ask the cluster: a token that it has not
//! refused gets answers for `outage_time`. The header
//! `X-Cache` says where an answer comes from: `MISS`, `HIT`, or `STALE` during an outage.

mod cache;
pub(crate) mod upstream;

use crate::config::{Address, Config, HttpSettings, TokenUse};
use crate::connection::Connection;
use crate::error::Error;
use crate::login::Login;
use crate::socket::{Socket, Stream};
use bytes::Bytes;
use cache::{Answers, Found};
use futures::future::join_all;
use holdfast_client::Token;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, UPGRADE};
use http::uri::Authority;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::Body;
use serde_json::json;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use upstream::{Answer, Forward, Unreachable, Upstream};

/// Maximum size in bytes of a request body to the agent's API proxy, as on the server.
const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum number of concurrent WebSocket connections through the agent's API proxy.
const WEBSOCKETS_MAX: usize = 256;
/// How long a client may take to send a body.
const BODY_TIME: Duration = Duration::from_secs(60);
/// How long a client may take for the head of a request.
const HEAD_TIME: Duration = Duration::from_secs(60);
const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
/// A key belongs to a token. The SDK recognizes the words at the end.
const OTHER_TOKEN: &str = "the outcome of the write is unknown: the agent may have had another token, so it cannot be repeated";

/// The proxy with its open sockets.
pub(crate) struct Proxy {
    sockets: Vec<(Socket, Rules)>,
    shared: Arc<Shared>,
}

/// What all requests share.
struct Shared {
    upstream: Arc<Upstream>,
    login: Login,
    token_use: TokenUse,
    answers: Option<Arc<Answers>>,
    quit: Notify,
    /// Places for WebSockets.
    websockets: Arc<Semaphore>,
}

/// What a listener allows.
struct Rules {
    http: HttpSettings,
    requires_header: bool,
    can_quit: bool,
    /// Whether only this machine can connect, without TLS.
    is_local: bool,
}

impl Proxy {
    /// Opens all listeners; `None` if there are none.
    pub(crate) async fn open(
        config: &mut Config,
        connection: &Connection,
        login: Login,
    ) -> Result<Option<Self>, Error> {
        if config.listeners.is_empty() {
            return Ok(None);
        }
        let upstream = Arc::new(Upstream::new(connection)?);
        let answers = config
            .cache
            .as_ref()
            .map(|cache| Arc::new(Answers::new(cache, Arc::clone(&upstream), login.clone())));
        let mut sockets = Vec::new();
        for listener in std::mem::take(&mut config.listeners) {
            let rules = Rules {
                http: listener.http,
                requires_header: listener.requires_header,
                can_quit: listener.can_quit,
                is_local: matches!(
                    &listener.address,
                    Address::Tcp { address, tls: None } if address.ip().is_loopback()
                ),
            };
            sockets.push((Socket::open(listener.address, "the proxy").await?, rules));
        }
        let shared = Shared {
            upstream,
            login,
            token_use: config.token_use,
            answers,
            quit: Notify::new(),
            websockets: Arc::new(Semaphore::new(WEBSOCKETS_MAX)),
        };
        Ok(Some(Self { sockets, shared: Arc::new(shared) }))
    }

    /// Serves until a client stops the agent.
    pub(crate) async fn serve(self) -> Result<(), Error> {
        let Self { sockets, shared } = self;
        let mut tasks = JoinSet::new();
        if let Some(answers) = &shared.answers {
            tasks.spawn(Arc::clone(answers).watch_contact());
        }
        let sockets = sockets.into_iter().map(|(socket, rules)| {
            let (shared, rules) = (Arc::clone(&shared), Arc::new(rules));
            socket.serve(move |stream| requests(stream, Arc::clone(&shared), Arc::clone(&rules)))
        });
        tokio::select! {
            _ = join_all(sockets) => {}
            () = shared.quit.notified() => tracing::info!("shutdown requested by a client"),
        }
        Ok(())
    }
}

/// Serves the requests of one connection. Failures are the client's. HTTP/2 is not offered, because its idle
/// connections would stay open.
async fn requests(stream: Stream, shared: Arc<Shared>, rules: Arc<Rules>) {
    let head_time = rules.http.head_time.unwrap_or(HEAD_TIME);
    let service = service_fn(move |request: Request<Incoming>| {
        let (shared, rules) = (Arc::clone(&shared), Arc::clone(&rules));
        async move {
            let time = rules.http.response_time.unwrap_or(Duration::MAX);
            let late = "max_request_duration or http_write_timeout has passed; the request may have taken effect";
            let mut is_read = request.body().is_end_stream();
            let mut response = timeout(time, shared.answer(request, &rules, &mut is_read))
                .await
                .unwrap_or_else(|_| refusal(StatusCode::GATEWAY_TIMEOUT, late));
            if !is_read {
                announce_close(&mut response);
            }
            rules.http.add_headers(response.status(), response.headers_mut());
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(head_time)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    if let Err(error) = connection.await {
        tracing::debug!(%error, "connection failed");
    }
}

/// For a response before the end of the request's body. The next request would begin after that, so the connection ends.
pub(crate) fn announce_close(response: &mut Response<Body>) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
}

impl Shared {
    /// Answers one request. Sets `is_read` when its body has ended.
    async fn answer(
        &self,
        mut request: Request<Incoming>,
        rules: &Rules,
        is_read: &mut bool,
    ) -> Response<Body> {
        if let Err(why) = holdfast_sanitize::check_host(&request) {
            return refusal(StatusCode::BAD_REQUEST, why);
        }
        let protocol = request.headers().get(UPGRADE);
        let is_websocket =
            protocol.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket"));
        let upgrade = is_websocket.then(|| hyper::upgrade::on(&mut request));
        let (parts, body) = request.into_parts();
        let has_header = parts.headers.get("x-vault-request").is_some_and(|value| value == "true");
        if rules.requires_header && !has_header {
            return refusal(
                StatusCode::PRECONDITION_FAILED,
                "missing the header X-Vault-Request: true",
            );
        }
        if rules.http.requires_forwarded_for && !parts.headers.contains_key("x-forwarded-for") {
            return refusal(StatusCode::BAD_REQUEST, "missing the header X-Forwarded-For");
        }
        let tokens = [TOKEN, http::header::AUTHORIZATION].map(|name| parts.headers.get_all(name));
        let longest = tokens.into_iter().flatten().map(HeaderValue::len).max();
        if rules.http.token_bytes.is_some() && longest > rules.http.token_bytes {
            let text = "the token is longer than max_token_header_size";
            return refusal(StatusCode::BAD_REQUEST, text);
        }
        let is_of_page = is_of_page(&parts.headers, rules.is_local);
        let path = parts.uri.path();
        if let Some(own) =
            path.strip_prefix("/agent/v1/").or_else(|| path.strip_prefix("/proxy/v1/"))
        {
            let can_quit = rules.can_quit && !is_of_page;
            return self.own(&parts.method, own, can_quit);
        }
        let bytes_max = BODY_BYTES_MAX.min(rules.http.body_bytes.unwrap_or(usize::MAX));
        let time = rules.http.body_time.unwrap_or(BODY_TIME);
        let body = timeout(time, Limited::new(body, bytes_max).collect()).await;
        let Ok(Ok(body)) = body else {
            return refusal(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the body is larger than 32 MiB or max_request_size, or incomplete",
            );
        };
        *is_read = true;
        let mut forward = Forward {
            method: parts.method,
            target: parts.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            headers: upstream::end_to_end(&parts.headers),
            body: body.to_bytes(),
        };
        let token = match self.wants_token(&forward.headers, is_of_page) {
            true => self.login.token().await,
            false => None,
        };
        self.with_token(&mut forward, token, upgrade).await
    }

    /// Sends a request with the agent's token, if it is given, and again with a new one if that was revoked.
    async fn with_token(
        &self,
        forward: &mut Forward,
        token: Option<Token>,
        mut upgrade: Option<OnUpgrade>,
    ) -> Response<Body> {
        let Some(token) = token else {
            return self.send(forward, &mut upgrade).await;
        };
        if forward.headers.get("x-holdfast-attempt").is_some_and(|attempt| attempt == "repeated") {
            return refusal(StatusCode::SERVICE_UNAVAILABLE, OTHER_TOKEN);
        }
        set_token(&mut forward.headers, &token);
        let response = self.send(forward, &mut upgrade).await;
        // The SDK reports 403 only if no attempt has taken effect.
        if response.status() == StatusCode::FORBIDDEN
            && let Some(token) = self.login.replace_token(&token).await
        {
            set_token(&mut forward.headers, &token);
            return self.send(forward, &mut upgrade).await;
        }
        response
    }

    async fn send(&self, forward: &mut Forward, upgrade: &mut Option<OnUpgrade>) -> Response<Body> {
        let response = match &self.answers {
            _ if upgrade.is_some() => self.websocket(forward, upgrade).await,
            Some(answers) if cache::is_eligible(forward) => {
                answers.get(forward).await.map(Found::response)
            }
            Some(answers) => answers.pass(forward).await,
            None => self.upstream.send(forward).await.map(upstream::streamed),
        };
        response.unwrap_or_else(unreachable_cluster)
    }

    /// Requests of web pages do not get the agent's token: a page could use them to reach secrets.
    fn wants_token(&self, headers: &HeaderMap, is_of_page: bool) -> bool {
        let is_credential = |name: &HeaderName| {
            let name = name.as_str();
            ["x-vault-token", "authorization"].contains(&name)
                || name.starts_with("x-vault-inline-auth-")
        };
        let is_wanted = match self.token_use {
            TokenUse::Never => false,
            // As in Vault Agent, an empty header is no token.
            TokenUse::Missing => {
                !headers.iter().any(|(name, value)| is_credential(name) && !value.is_empty())
            }
            TokenUse::Always => true,
        };
        if is_wanted && is_of_page {
            tracing::info!("auto-auth token withheld from a possible browser request");
        }
        is_wanted && !is_of_page
    }

    /// Connects a client with a node, for `holdfast watch`.
    async fn websocket(
        &self,
        forward: &mut Forward,
        upgrade: &mut Option<OnUpgrade>,
    ) -> Result<Response<Body>, Unreachable> {
        let Ok(place) = Arc::clone(&self.websockets).try_acquire_owned() else {
            let text = "too many WebSockets are open";
            return Ok(refusal(StatusCode::SERVICE_UNAVAILABLE, text));
        };
        for (name, value) in [(CONNECTION, "upgrade"), (UPGRADE, "websocket")] {
            let value = HeaderValue::from_static(value);
            forward.headers.insert(name, value);
        }
        let answer = self.upstream.send(forward).await?;
        let Some(client) = upgrade.take_if(|_| answer.status() == StatusCode::SWITCHING_PROTOCOLS)
        else {
            return Ok(upstream::streamed(answer));
        };
        let mut response = Response::new(Body::from(""));
        *response.status_mut() = answer.status();
        response.headers_mut().clone_from(answer.headers());
        tokio::spawn(async move {
            let _place = place;
            if let (Ok(client), Ok(mut node)) = tokio::join!(client, answer.upgrade()) {
                let copied = copy_bidirectional(&mut TokioIo::new(client), &mut node).await;
                drop(copied);
            }
        });
        Ok(response)
    }

    /// The agent's own API.
    fn own(&self, method: &Method, path: &str, can_quit: bool) -> Response<Body> {
        match path {
            "quit" if can_quit && method == Method::POST => {
                self.quit.notify_one();
                Response::new(Body::from(""))
            }
            // Removing more than asked for is harmless.
            "cache-clear" if method == Method::POST || method == Method::PUT => {
                if let Some(answers) = &self.answers {
                    answers.clear();
                }
                Response::new(Body::from(""))
            }
            _ => refusal(
                StatusCode::NOT_FOUND,
                "the agent has no such path, or its listener does not allow it",
            ),
        }
    }
}

/// Whether a web page may have sent the request. A page whose own name leads to this machine sends no `Origin`, but its
/// name is in `Host`, which can be checked if only this machine can connect.
pub(crate) fn is_of_page(headers: &HeaderMap, is_local: bool) -> bool {
    let is_marked = headers.contains_key("origin") || headers.contains_key("sec-fetch-site");
    let host = headers.get(HOST).filter(|_| is_local);
    is_marked || host.is_some_and(|host| !is_local_host(host))
}

/// Whether a `Host` is `localhost` or an IP address.
fn is_local_host(host: &HeaderValue) -> bool {
    let host = host.to_str().ok();
    let host = host.and_then(|host| host.parse::<Authority>().ok());
    host.is_some_and(|host| {
        let name = host.host();
        let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
        address.is_ok() || name.eq_ignore_ascii_case("localhost")
    })
}

fn set_token(headers: &mut HeaderMap, token: &Token) {
    if let Ok(mut token) = HeaderValue::from_bytes(token.expose().as_bytes()) {
        token.set_sensitive(true);
        headers.remove("authorization");
        headers.insert(TOKEN, token);
    }
}

fn unreachable_cluster(why: Unreachable) -> Response<Body> {
    let text = match why.was_sent {
        true => {
            "the agent cannot reach the cluster; the request may or may not have been carried out"
        }
        false => "the agent cannot reach the cluster, and has sent nothing; its log has the cause",
    };
    refusal(StatusCode::BAD_GATEWAY, text)
}

pub(crate) fn refusal(status: StatusCode, error: &str) -> Response<Body> {
    let body = json!({ "errors": [error] }).to_string();
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let answer = Answer { status, headers, body: Bytes::from(body) };
    answer.response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn web_pages_are_recognised() {
        for (name, value, expected) in [
            ("host", "127.0.0.1:8100", false),
            ("host", "[::1]:8100", false),
            ("host", "localhost:8100", false),
            ("host", "page.example:8100", true),
            ("origin", "https://page.example", true),
            ("sec-fetch-site", "cross-site", true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            assert_eq!(is_of_page(&headers, true), expected, "{value}");
        }
    }
}
