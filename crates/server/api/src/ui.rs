//! `/ui`: the web UI, which calls this node's HTTP API as if the browser did.
//!
//! Its calls go through [`HttpFront`] with the address, the certificates and the headers of the browser's request. So limits,
//! quotas, policies and audit see the same as for a client of `/v1`, which never accepts the UI's cookies.

use crate::body::BodyClass;
use crate::dispatch::Origin;
use crate::http_front::HttpFront;
use crate::{form_file, headers, status, transfer};
use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_contract::Refusal;
use holdfast_request::UiHeaders;
use holdfast_ui::{Download, Upload};
use http::header::{CONNECTION, HeaderName};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// The page with which key holders unseal the cluster. Its forms have memory of their own while they arrive.
const RESERVED: &str = "/ui/key-holders";
/// Headers of the browser that say nothing about its user or are wrong for another request.
const DROPPED: [&str; 12] = [
    "accept",
    "accept-encoding",
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "cookie",
    "expect",
    "proxy-authorization",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Whether the UI answers requests for this path.
pub(crate) fn is_page(path: &str) -> bool {
    matches!(path, "/" | "/ui") || path.starts_with(holdfast_ui::ROOT)
}

/// Answers a request of a browser.
pub(crate) async fn answer(
    front: &HttpFront,
    request: Request<Body>,
    origin: Origin,
) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let is_head = parts.method == Method::HEAD;
    let mut memory = None;
    let mut bytes = Bytes::new();
    let mut file = None;
    let is_post = parts.method == Method::POST;
    if let Some(delimiter) = form_file::delimiter(&parts.headers).filter(|_| is_post) {
        match form_file::split(body, &delimiter).await {
            Ok((fields, content)) => (bytes, file) = (fields, Some(content)),
            Err(refusal) => return refused(&refusal, parts.version),
        }
    } else if is_post {
        // Forms are small, also those of users who are signed in.
        let class = match parts.uri.path() {
            RESERVED => BodyClass::Reserved,
            _ => BodyClass::WithoutToken,
        };
        let deadline = Instant::now() + front.request_time;
        match front.bodies.read(body, class, origin.source(), deadline).await {
            Ok(whole) => {
                bytes = whole.bytes;
                // Requests that wait for a quorum must not occupy what unsealing needs. These forms are as small as headers.
                memory = (class != BodyClass::Reserved).then_some(whole.memory);
            }
            Err(refusal) => return refused(&refusal, parts.version),
        }
    }
    parts.headers = headers::with_url(&parts, &origin);
    let has_file = file.is_some();
    let api = Inside {
        front,
        headers: passed_on(&parts.headers),
        origin,
        upload: Mutex::new(file),
        download: Mutex::new(None),
    };
    let answering = Box::pin(holdfast_ui::answer(&api, Request::from_parts(parts, bytes)));
    // Changes that have begun are completed. The API has its own, longer limit for an upload.
    let answered =
        if has_file { Ok(answering.await) } else { timeout(front.request_time, answering).await };
    drop(memory);
    // A browser shows the response only if the file that it is still sending is read.
    drop(api.upload.into_inner().map(transfer::receive));
    let response = answered.unwrap_or_else(|_| {
        let text = "The cluster took too long. Reload the page to see what was done.";
        holdfast_ui::refuse(StatusCode::SERVICE_UNAVAILABLE, text)
    });
    if is_head {
        return response.map(|_| Body::empty());
    }
    match api.download.into_inner() {
        Some(file) if response.extensions().get::<Download>().is_some() => response.map(|_| file),
        _ => response.map(Body::from),
    }
}

/// The page for a form that was not read to its end.
fn refused(refusal: &Refusal, version: Version) -> Response<Body> {
    let code = StatusCode::from_u16(status::of(refusal).http).unwrap_or_default();
    let mut response = holdfast_ui::refuse(code, &refusal.to_string());
    if version < Version::HTTP_2 {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    response.map(Body::from)
}

/// Adds the headers of `sys/config/ui/headers`, without replacing any of the UI's own.
pub(crate) fn append_headers(headers: &mut HeaderMap, custom: &UiHeaders) {
    for (name, value) in custom.sent() {
        // Both were validated when they were written.
        if let (Ok(name), Ok(value)) =
            (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    }
}

fn passed_on(headers: &HeaderMap) -> HeaderMap {
    let is_passed = |name: &HeaderName| {
        let name = name.as_str();
        let sets = ["x-vault-", "x-holdfast-", "sec-"];
        !DROPPED.contains(&name) && !sets.iter().any(|prefix| name.starts_with(prefix))
    };
    let passed = headers.iter().filter(|(name, _)| is_passed(name));
    passed.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// The API for one request of a browser.
struct Inside<'a> {
    front: &'a HttpFront,
    headers: HeaderMap,
    origin: Origin,
    /// The file in the browser's form, until a call takes it.
    upload: Mutex<Option<Body>>,
    /// The file that a call has returned.
    download: Mutex<Option<Body>>,
}

impl holdfast_ui::Api for Inside<'_> {
    fn call(&self, mut request: Request<Bytes>) -> BoxFuture<'_, Response<Bytes>> {
        for (name, value) in &self.headers {
            request.headers_mut().entry(name).or_insert(value.clone());
        }
        let wants_file = request.extensions().get::<Download>().is_some();
        let request = if request.extensions().get::<Upload>().is_some() {
            request.map(|_| self.upload.lock().take().unwrap_or_default())
        } else {
            request.map(Body::from)
        };
        Box::pin(async move {
            let response = self.front.answer(request, self.origin.clone()).await;
            let (mut parts, body) = response.into_parts();
            let is_json = headers::media_type(&parts.headers) == Some("application/json");
            let is_file = parts.status.is_success() && !is_json && !body.is_end_stream();
            if wants_file && is_file {
                *self.download.lock() = Some(body);
                parts.extensions.insert(Download);
                return Response::from_parts(parts, Bytes::new());
            }
            let Ok(whole) = body.collect().await else {
                parts.status = StatusCode::BAD_GATEWAY;
                return Response::from_parts(parts, Bytes::new());
            };
            Response::from_parts(parts, whole.to_bytes())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_not_passed_on() {
        let mut headers = HeaderMap::new();
        for name in [
            "cookie",
            "authorization",
            "x-vault-token",
            "x-vault-wrap-ttl",
            "x-holdfast-consistency",
            "user-agent",
            "x-forwarded-for",
            "host",
        ] {
            headers.insert(name, HeaderValue::from_static("x"));
        }
        let passed = passed_on(&headers);
        let mut names: Vec<&str> = passed.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        assert_eq!(names, ["host", "user-agent", "x-forwarded-for"]);
    }

    #[test]
    fn only_own_paths_are_pages() {
        for page in ["/", "/ui", "/ui/", "/ui/secrets/a"] {
            assert!(is_page(page), "{page}");
        }
        for other in ["/v1/ui/", "/uix", "//ui/", "/v1/sys/health"] {
            assert!(!is_page(other), "{other}");
        }
    }
}
