//! HTTP: adds a credential to requests for one API, and hides it in the responses.

use super::listener::Listener;
use super::{BrokerOptions, LOGIN_TIME, is_equal};
use crate::connection::Connection;
use crate::error::{Error, chain};
use crate::proxy::upstream::end_to_end;
use crate::proxy::{is_of_page, refusal};
use crate::run::Variable;
use crate::socket::Stream;
use crate::sources::{Query, Sources, fields};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use holdfast_scan::Masker;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, HeaderName, HeaderValue, LOCATION, RANGE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper::body::{Body as HttpBody, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::{Body, Url};
use serde_json::Value as Json;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::watch;
use zeroize::Zeroizing;

/// Minimum length in bytes of a credential that the HTTP proxy masks in responses. Shorter values
/// could match unrelated text.
const HIDDEN_BYTES_MIN: usize = 8;

/// What is added to requests.
pub enum Credential {
    /// `Authorization: Bearer …`, with one key of a secret. The name is that of the header.
    Bearer(Variable),
    /// A header with one key of a secret.
    Header(Variable),
    /// Basic authentication with the keys `username` and `password` of the secret at this path.
    Basic(String),
}

/// What all requests use.
pub(super) struct Api {
    http: reqwest::Client,
    /// Ends with a slash.
    base_url: Url,
    credential: Credential,
    sources: Arc<Sources>,
    /// Password that applications need.
    password: Option<Zeroizing<String>>,
    /// Whether the listener is a port of this machine.
    has_port: bool,
}

/// The header, and what must not appear in responses.
struct Secret {
    name: HeaderName,
    value: HeaderValue,
    hidden: Vec<Zeroizing<String>>,
}

/// A client of the user's API, which is not the cluster.
fn api_client(options: &BrokerOptions) -> Result<reqwest::Client, Error> {
    let mut builder = reqwest::Client::builder()
        .tls_backend_rustls()
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .connect_timeout(Duration::from_secs(5))
        .pool_idle_timeout(Duration::from_secs(60));
    let invalid = |error| Error::invalid(format!("cannot set up TLS with this CA: {error}"));
    let trust = Connection { authority: options.to_ca.clone(), ..Connection::default() };
    if let Some(pem) = trust.authority_pem()? {
        builder =
            builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(&pem).map_err(invalid)?);
    }
    builder.build().map_err(invalid)
}

impl Api {
    pub(super) fn new(
        options: &BrokerOptions,
        credential: Credential,
        sources: Arc<Sources>,
        listener: &Listener,
    ) -> Result<Self, Error> {
        let invalid = || Error::invalid("--to is not an address such as https://api.example.com");
        let mut base_url: Url = options.to.parse().map_err(|_| invalid())?;
        let is_plain = base_url.scheme() == "http";
        let has_more = base_url.query().is_some() || base_url.fragment().is_some();
        let has_user = !base_url.username().is_empty() || base_url.password().is_some();
        if !(is_plain || base_url.scheme() == "https") || has_more || has_user {
            return Err(invalid());
        }
        // Other users of this machine can listen at the port of a local API while it is down.
        if is_plain && !options.no_tls {
            return Err(Error::invalid(
                "without TLS, others on the network or this machine can read the credential: use https://, or --no-tls if you \
                 trust them",
            ));
        }
        if !base_url.path().ends_with('/') {
            base_url.set_path(&format!("{}/", base_url.path()));
        }
        Ok(Self {
            http: api_client(options)?,
            base_url,
            credential,
            sources,
            password: listener.password.clone(),
            has_port: listener.has_port(),
        })
    }

    /// Reads the credential as it is now.
    async fn secret(&self) -> Result<Secret, Error> {
        let path = match &self.credential {
            Credential::Bearer(variable) | Credential::Header(variable) => &variable.path,
            Credential::Basic(path) => path,
        };
        let body = self.sources.get(&Query::Read(path.clone())).await?;
        let text = |key: &str| {
            let value = fields(&body).and_then(|fields| fields.get(key)).and_then(Json::as_str);
            let value = value.map(|value| Zeroizing::new(value.trim().to_owned()));
            value.ok_or_else(|| Error::invalid(format!("{path} has no key {key} with a text")))
        };
        let (name, value, secret) = match &self.credential {
            Credential::Bearer(variable) => {
                let secret = text(&variable.key)?;
                (variable.name.as_str(), format!("Bearer {}", *secret), secret)
            }
            Credential::Header(variable) => {
                let secret = text(&variable.key)?;
                (variable.name.as_str(), secret.to_string(), secret)
            }
            Credential::Basic(_) => {
                let secret = text("password")?;
                let pair = Zeroizing::new(format!("{}:{}", *text("username")?, *secret));
                let value = format!("Basic {}", BASE64_STANDARD.encode(pair.as_bytes()));
                ("authorization", value, secret)
            }
        };
        let value = Zeroizing::new(value);
        let (Ok(name), Ok(mut header)) = (name.parse(), HeaderValue::from_bytes(value.as_bytes()))
        else {
            let text = format!("the value at {path} or the name {name} cannot be a header");
            return Err(Error::invalid(text));
        };
        header.set_sensitive(true);
        // APIs may repeat it without "Basic" or "Bearer".
        let word = value.rsplit(' ').next().unwrap_or_default();
        let word = Zeroizing::new(word.to_owned());
        let hidden = [value, word, secret].into_iter();
        Ok(Secret {
            name,
            value: header,
            hidden: hidden.filter(|text| text.len() >= HIDDEN_BYTES_MIN).collect(),
        })
    }

    /// Reports now what would fail at the first request.
    pub(super) async fn check(&self) -> Result<(), Error> {
        self.secret().await.map(drop)
    }

    /// Serves the requests of one connection. It ends after the present request when the proxy stops.
    pub(super) async fn serve(self: Arc<Self>, stream: Stream, mut stop: watch::Receiver<bool>) {
        let service = service_fn(move |request: Request<Incoming>| {
            let api = Arc::clone(&self);
            async move {
                let has_body = !request.body().is_end_stream();
                let mut response = api.answer(request).await;
                // The API, too, can refuse a request before it has read the body.
                if has_body && response.status().as_u16() >= 400 {
                    crate::proxy::announce_close(&mut response);
                }
                Ok::<_, Infallible>(response)
            }
        });
        let mut connection = pin!(
            http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(LOGIN_TIME)
                .serve_connection(TokioIo::new(stream), service)
        );
        let stopped = async { drop(stop.wait_for(|stops| *stops).await) };
        let done = tokio::select! {
            done = &mut connection => done,
            () = stopped => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = done {
            tracing::debug!(%error, "connection failed");
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        if let Err(why) = holdfast_sanitize::check_host(&request) {
            return refusal(StatusCode::BAD_REQUEST, why);
        }
        let (parts, body) = request.into_parts();
        if is_of_page(&parts.headers, self.has_port) {
            return refusal(StatusCode::FORBIDDEN, "web pages cannot use this proxy");
        }
        if !self.has_password(&parts.headers) {
            let text = "the name and password in HOLDFAST_PROXY_URL are needed";
            return refusal(StatusCode::UNAUTHORIZED, text);
        }
        // TRACE would return the credential.
        let Some(target) = self
            .target(&parts.uri)
            .filter(|_| ![Method::CONNECT, Method::TRACE].contains(&parts.method))
        else {
            let text = format!("this proxy serves only {}", self.base_url);
            return refusal(StatusCode::FORBIDDEN, &text);
        };
        let secret = match self.secret().await {
            Ok(secret) => secret,
            Err(error) => {
                tracing::warn!(error = chain(&error), "cannot get the API credential");
                let text = "there is no credential: see the log of the proxy";
                return refusal(StatusCode::BAD_GATEWAY, text);
            }
        };
        let mut headers = end_to_end(&parts.headers);
        if self.password.is_some() {
            headers.remove(AUTHORIZATION);
        }
        headers.insert(secret.name.clone(), secret.value.clone());
        // The credential could not be found in compressed responses, nor in parts of them.
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        headers.remove(RANGE);
        let sent = self.http.request(parts.method, target).headers(headers);
        match sent.body(Body::wrap(body)).send().await {
            Ok(response) => self.response(response, &secret),
            Err(error) => {
                tracing::warn!(
                    error = chain(&error.without_url()),
                    address = %self.base_url,
                    "upstream API is unreachable"
                );
                let text = format!("the API cannot be reached at {}", self.base_url);
                refusal(StatusCode::BAD_GATEWAY, &text)
            }
        }
    }

    fn has_password(&self, headers: &HeaderMap) -> bool {
        let Some(password) = &self.password else {
            return true;
        };
        let given = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok())
            .and_then(|value| value.strip_prefix("Basic "))
            .and_then(|value| BASE64_STANDARD.decode(value).ok())
            .unwrap_or_default();
        let given = given.split(|byte| *byte == b':').nth(1);
        is_equal(given.unwrap_or_default(), password.as_bytes())
    }

    /// The address for a request. `None` if it is for another server, or leaves the path of the API.
    fn target(&self, uri: &Uri) -> Option<Url> {
        let path = uri.path().strip_prefix('/')?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target: Url = format!("{}{path}{query}", self.base_url).parse().ok()?;
        let is_inside =
            uri.authority().is_none() && target.path().starts_with(self.base_url.path());
        (is_inside && !has_hidden_parent(target.path())).then_some(target)
    }

    /// Hides the credential, and leads redirections within the API back to the proxy.
    fn response(&self, response: reqwest::Response, secret: &Secret) -> Response<Body> {
        let encoding = response.headers().get(CONTENT_ENCODING);
        if encoding.is_some_and(|encoding| encoding != "identity") {
            let text =
                "the API compressed its response, so the proxy cannot hide the credential in it";
            return refusal(StatusCode::BAD_GATEWAY, text);
        }
        let address = response.url().clone();
        let mut response = Response::<Body>::from(response);
        let mut masker = Masker::default();
        masker.add(secret.hidden.iter().map(|hidden| hidden.as_str()));
        let mut headers = HeaderMap::new();
        for (name, value) in &end_to_end(response.headers()) {
            let shown = [masker.push(value.as_bytes()), masker.finish()].concat();
            if shown == value.as_bytes() {
                headers.append(name, value.clone());
            }
        }
        let location = headers
            .get(LOCATION)
            .and_then(|value| value.to_str().ok())
            .and_then(|text| address.join(text).ok());
        if let Some(location) = location.and_then(|to| self.location(&to)) {
            headers.insert(LOCATION, location);
        }
        *response.headers_mut() = headers;
        *response.version_mut() = http::Version::default();
        // The text after the status code is an extension, and can repeat the credential too.
        response.extensions_mut().clear();
        response.map(|body| Body::wrap(Masked { body, masker, has_ended: false }))
    }

    /// Where a redirection leads, as the application has to see it.
    fn location(&self, to: &Url) -> Option<HeaderValue> {
        let inside = to.as_str().strip_prefix(self.base_url.as_str());
        // A path with two slashes at its beginning is another server.
        let inside = inside.filter(|path| !path.starts_with('/'));
        let shown = inside.map_or_else(|| to.to_string(), |path| format!("/{path}"));
        HeaderValue::from_bytes(shown.as_bytes()).ok()
    }
}

/// Whether servers that decode `%2F`, or ignore what follows `;`, would read `..` in a path.
fn has_hidden_parent(path: &str) -> bool {
    let path =
        path.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/").replace("%5c", "/");
    path.split('/').any(|part| part == ".." || part.starts_with("..;"))
}

/// A body without the credential.
struct Masked {
    body: Body,
    masker: Masker,
    has_ended: bool,
}

impl HttpBody for Masked {
    type Data = Bytes;
    type Error = reqwest::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, reqwest::Error>>> {
        while !self.has_ended {
            let shown = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.masker.push(&data),
                    // Trailers have no use without the connection that they belong to.
                    Err(_) => continue,
                },
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => {
                    self.has_ended = true;
                    self.masker.finish()
                }
            };
            if !shown.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(Bytes::from(shown)))));
            }
        }
        Poll::Ready(None)
    }
}
