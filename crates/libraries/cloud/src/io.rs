//! The files and connections through which the chains reach the sources of credentials.
//!
//! Metadata services are never reached through a proxy, which would see the credentials or answer
//! with those of its own machine. Redirects are not followed.

use bytes::Bytes;
use http::{HeaderName, Method, Request};
use reqsign_core::{Error, FileRead};
use reqwest::redirect::Policy;
use serde_json::Value as Json;
use std::error::Error as _;
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;
use url::Url;
use zeroize::Zeroizing;

/// Short, because outside a cloud nothing answers at the address of its metadata service.
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size in bytes of a response from a source of cloud credentials.
const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// Maximum length in characters of the reason that a source of cloud credentials gives for an
/// error. Longer ones are truncated.
const REASON_MAX: usize = 300;

/// A request. Has no `Debug`, because it contains secrets.
#[derive(Clone)]
pub struct Call {
    /// The method.
    pub method: Method,
    /// The URL.
    pub url: String,
    /// The headers. A request with a body has a `Content-Type`.
    pub headers: Vec<(HeaderName, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// The status and the body of a response, or why there is none.
pub type Sent = Pin<Box<dyn Future<Output = Result<(u16, Vec<u8>), String>> + Send>>;
/// Sends a request that is not for a metadata service. It may be repeated.
pub type Client = fn(Call) -> Sent;

impl Call {
    /// A GET request with one header.
    pub(crate) fn get(url: String, name: &'static str, value: &str) -> Self {
        Self {
            method: Method::GET,
            url,
            headers: vec![(HeaderName::from_static(name), value.to_owned())],
            body: Vec::new(),
        }
    }

    /// A request of the libraries.
    pub(crate) fn of(request: Request<Bytes>) -> Self {
        let (head, body) = request.into_parts();
        let mut headers = Vec::new();
        for (name, value) in &head.headers {
            headers.push((name.clone(), value.to_str().unwrap_or_default().to_owned()));
        }
        Self { method: head.method, url: head.uri.to_string(), headers, body: body.to_vec() }
    }
}

#[derive(Debug)]
pub(crate) struct Files;

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let text = read(Path::new(path)).map_err(Error::config_invalid)?;
        Ok(text.as_bytes().to_vec())
    }
}

pub(crate) fn read(path: &Path) -> Result<Zeroizing<String>, String> {
    holdfast_text::read(path).map_err(|why| format!("cannot read {}: {why}", path.display()))
}

/// Whether credentials may travel to and from a URL: with TLS, on this machine, or to one of these hosts.
pub(crate) fn is_protected(url: &str, hosts: &[&str]) -> bool {
    let Ok(url) = Url::parse(url) else {
        return false;
    };
    let host = url.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    url.scheme() == "https"
        || host == "localhost"
        || hosts.contains(&host)
        || address.is_ok_and(|address| address.is_loopback())
}

/// The [`Client`] that follows `HTTPS_PROXY`.
pub(crate) fn usual_client(call: Call) -> Sent {
    Box::pin(send(call, false))
}

/// Sends a request to an endpoint that issues tokens.
pub(crate) async fn ask_cloud(client: Client, call: Call) -> Result<(u16, Vec<u8>), String> {
    if !is_protected(&call.url, &[]) {
        return Err("the endpoint must use HTTPS".to_owned());
    }
    client(call).await
}

/// Sends a request to a metadata service.
pub(crate) async fn ask_metadata(call: Call) -> Result<(u16, Vec<u8>), String> {
    Box::pin(send(call, true)).await
}

/// The body of a successful response. Otherwise the status, and the first line of the reason in the
/// forms of OAuth and of the APIs of Google and Microsoft.
pub(crate) fn accepted((status, body): (u16, Vec<u8>)) -> Result<Vec<u8>, String> {
    if status == 200 {
        return Ok(body);
    }
    let body: Json = serde_json::from_slice(&body).unwrap_or_default();
    let error = &body["error"];
    let texts = [&error["message"], &body["error_description"], &body["message"], error];
    let text = texts.into_iter().find_map(Json::as_str);
    match text.and_then(|text| text.lines().next()) {
        Some(line) => Err(format!("status {status}: {}", shortened(line))),
        None => Err(format!("status {status}")),
    }
}

/// The reason that a source gives, as an error may contain it.
pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().filter(|c| !c.is_control()).take(REASON_MAX).collect()
}

async fn send(call: Call, is_metadata: bool) -> Result<(u16, Vec<u8>), String> {
    let client = client(call.url.starts_with("https:"), is_metadata).map_err(cause)?;
    let mut request = client.request(call.method, call.url).body(call.body);
    for (name, value) in call.headers {
        request = request.header(name, value.as_bytes());
    }
    let mut answer = request.send().await.map_err(cause)?;
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(cause)? {
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            return Err(format!("the response is larger than {ANSWER_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((answer.status().as_u16(), body))
}

/// Credentials last for an hour or more, so no client is kept.
fn client(has_tls: bool, is_metadata: bool) -> reqwest::Result<reqwest::Client> {
    // Fails only when a provider is already installed, which is then used.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let mut builder =
        reqwest::Client::builder().tls_backend_rustls().redirect(Policy::none()).timeout(TIMEOUT);
    if !has_tls {
        // Otherwise the client needs the system's CA certificates, which a container may lack.
        builder = builder.tls_certs_only(Vec::<reqwest::Certificate>::new());
    }
    if is_metadata || !has_tls {
        builder =
            builder.no_proxy().connect_timeout(METADATA_CONNECT_TIMEOUT).timeout(METADATA_TIMEOUT);
    }
    builder.build()
}

/// The innermost cause, which names the problem. The URL is left out: its path or query can be a secret.
fn cause(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "timed out".to_owned();
    }
    let error = error.without_url();
    let innermost = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    innermost.map_or_else(|| error.to_string(), ToString::to_string)
}
