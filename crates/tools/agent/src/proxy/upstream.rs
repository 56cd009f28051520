//! Sends requests to the cluster through the SDK, which retries them.

use crate::connection::Connection;
use crate::error::{Error, chain};
use bytes::Bytes;
use holdfast_client::{Client, ErrorKind};
use http::header::{
    CONNECTION, CONTENT_LENGTH, HOST, HeaderName, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use reqwest::Body;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time that the agent's API proxy retries a request. The last attempt must end before hvac gives up, after 30 s.
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);
/// Longest time without an answer from a node.
const ANSWER_TIME: Duration = Duration::from_secs(90);
/// Maximum size in bytes of a response body that the agent's API proxy buffers.
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Headers that concern one connection.
const OF_CONNECTION: [HeaderName; 6] = [CONNECTION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE, HOST];

/// A request to forward. It has no `Debug`, because it contains a token.
pub(super) struct Forward {
    pub(super) method: Method,
    /// Path and query.
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

/// A complete answer.
#[derive(Clone)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Answer {
    /// `None` unless it is an error.
    pub(super) fn kind(&self) -> Option<ErrorKind> {
        let status = self.status.as_u16();
        (status >= 400).then(|| ErrorKind::of_response(status, &self.body))
    }

    pub(super) fn response(self) -> Response<Body> {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }
}

/// No node answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unreachable {
    pub(super) was_sent: bool,
}

const LOST: Unreachable = Unreachable { was_sent: true };

pub(super) struct Upstream(pub(super) Client);

impl Upstream {
    pub(super) fn new(connection: &Connection) -> Result<Self, Error> {
        let builder = connection.builder(None)?;
        Ok(Self(match connection.retries {
            Some(_) => builder.build()?,
            None => builder.patience(RETRY_TIME_MAX).build()?,
        }))
    }

    pub(super) async fn send(&self, forward: &Forward) -> Result<reqwest::Response, Unreachable> {
        let mut request = http::Request::builder()
            .method(&forward.method)
            .uri(&forward.target)
            .body(forward.body.clone())
            .map_err(|_| Unreachable { was_sent: false })?;
        request.headers_mut().clone_from(&forward.headers);
        let response = timeout(ANSWER_TIME, self.0.forward(request)).await;
        response.or(Err(LOST))?.map_err(|error| {
            tracing::warn!(error = chain(&error), "cannot forward a request");
            Unreachable {
                was_sent: !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Config),
            }
        })
    }
}

pub(super) fn is_read(method: &Method) -> bool {
    method == Method::GET
        || method == Method::HEAD
        || method.as_str() == "LIST"
        || method.as_str() == "SCAN"
}

/// The headers that are meant for the other end.
pub(crate) fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in OF_CONNECTION.iter().chain(&named) {
        headers.remove(name);
    }
    // The length is set again with the body.
    headers.remove(CONTENT_LENGTH);
    headers
}

/// Passes an answer on while it arrives.
pub(super) fn streamed(response: reqwest::Response) -> Response<Body> {
    let mut response = Response::<Body>::from(response);
    *response.headers_mut() = end_to_end(response.headers());
    *response.version_mut() = http::Version::default();
    response
}

/// Reads an answer to its end.
pub(super) async fn whole(response: reqwest::Response) -> Result<Answer, Unreachable> {
    let status = response.status();
    let headers = end_to_end(response.headers());
    let body = Limited::new(Body::from(response), BODY_BYTES_MAX).collect();
    let Ok(Ok(body)) = timeout(ANSWER_TIME, body).await else {
        return Err(LOST);
    };
    Ok(Answer { status, headers, body: body.to_bytes() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn headers_of_the_connection_are_removed() {
        let mut headers = HeaderMap::new();
        for (name, value) in
            [("connection", "close, x-hop"), ("x-hop", "1"), ("host", "a"), ("x-vault-token", "t")]
        {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        let left = end_to_end(&headers);
        assert_eq!(left.keys().map(HeaderName::as_str).collect::<Vec<_>>(), ["x-vault-token"]);
    }
}
