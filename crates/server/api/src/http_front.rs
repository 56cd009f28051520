//! HTTP `/v1`: builds an [`Incoming`] from a request, and a response from the answer.

use crate::body::{BodyBudget, BodyClass};
use crate::dispatch::{Dispatch, Origin, is_reserved, is_upload};
use crate::events::{self, Handshake};
use crate::inline_auth::{self, InlineLogin};
use crate::verb::{self, Action, RequestLine};
use crate::{headers, help, render, transfer};
use axum::body::{Body, HttpBody as _};
use holdfast_contract::{Effect, Incoming, Operation, Refusal};
use holdfast_request::Answer;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use serde_json::Map;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Tells that the login within a request failed, not the request.
const INLINE_AUTH_FAILED: &str = "x-vault-inline-auth-failed";

/// Answers HTTP requests.
#[derive(Clone)]
pub(crate) struct HttpFront {
    pub(crate) dispatch: Arc<Dispatch>,
    pub(crate) bodies: Arc<BodyBudget>,
    pub(crate) request_time: Duration,
}

impl HttpFront {
    /// Answers any request that is not gRPC.
    pub(crate) async fn answer(&self, request: Request<Body>, origin: Origin) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let method = parts.method.clone();
        let served = self.serve(parts, body, origin).await;
        let mut response =
            served.unwrap_or_else(|refusal| render::refusal(refusal).map(Body::from));
        if method == Method::HEAD {
            if let Some(length) = response.body().size_hint().exact() {
                let length = HeaderValue::from(length);
                response.headers_mut().insert(CONTENT_LENGTH, length);
            }
            return response.map(|_| Body::empty());
        }
        response
    }

    async fn serve(
        &self,
        mut parts: Parts,
        body: Body,
        mut origin: Origin,
    ) -> Result<Response<Body>, Refusal> {
        let handshake = Handshake::of(&mut parts);
        let deadline = Instant::now() + self.request_time;
        let RequestLine { action, path, query } = verb::read(&parts.method, &parts.uri)?;
        let namespace = headers::namespace(&parts.headers)?;
        if let Action::Do(operation) = action
            && let Err(refusal) = self.dispatch.admit(operation, &namespace, path.as_str(), &origin)
        {
            // Also for HTTP/2, where many reset streams can end the connection.
            self.bodies.skip(body).await;
            return Err(refusal);
        }
        let mut incoming = Incoming {
            request_id: request_id(),
            operation: Operation::Read,
            path,
            namespace,
            token: headers::token(&parts.headers)?,
            body: Map::new(),
            query,
            client: headers::client(headers::with_url(&parts, &origin), &origin),
            freshness: headers::freshness(&parts.headers)?,
        };
        incoming.query.extend(headers::basic(&parts.headers));
        incoming.client.is_head = parts.method == Method::HEAD;
        incoming.client.has_unnormalized_path = verb::is_unnormalized(&parts.uri);
        incoming.client.wrap_ttl = headers::wrap_ttl(&parts.headers)?;
        let Action::Do(operation) = action else {
            let answer = Box::pin(help::answer(&self.dispatch, incoming, &origin)).await;
            return Ok(render::response(answer).map(Body::from));
        };
        incoming.operation = operation;
        if let Some(login) = InlineLogin::of(&parts.headers)? {
            let done =
                Box::pin(inline_auth::log_in(&self.dispatch, login, &mut incoming, &origin)).await;
            if let Err(refusal) = done {
                let mut response = render::refusal(refusal).map(Body::from);
                let failed = HeaderValue::from_static("true");
                response.headers_mut().insert(INLINE_AUTH_FAILED, failed);
                return Ok(response);
            }
        }
        self.read_body(body, &parts.headers, &mut incoming, &mut origin, deadline).await?;
        let answer = self.dispatch.answer(incoming, &origin).await;
        respond(answer, operation, handshake, &origin)
    }

    async fn read_body(
        &self,
        body: Body,
        headers: &HeaderMap,
        incoming: &mut Incoming,
        origin: &mut Origin,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let operation = incoming.operation;
        if operation == Operation::Patch {
            headers::require_merge_patch(headers)?;
        }
        if is_upload(operation, incoming.path.as_str()) {
            incoming.client.upload = Some(transfer::receive(body));
        } else if operation.usual_effect() == Effect::Write {
            let class = if is_reserved(incoming.path.as_str()) {
                BodyClass::Reserved
            } else {
                BodyClass::of_token(incoming.token.as_deref())
            };
            let whole = self.bodies.read(body, class, origin.source(), deadline).await?;
            let ocsp = whole.ocsp_request(incoming.path.as_str());
            incoming.body = ocsp.map_or_else(|| whole.object(headers), Ok)?;
            origin.body = whole.memory;
        } else {
            // With HTTP/2, this frees the part of an unused body that has arrived.
            drop(body);
        }
        Ok(())
    }
}

/// Renders the pipeline's answer, which can be a stream.
fn respond(
    mut answer: Answer,
    operation: Operation,
    handshake: Option<Handshake>,
    origin: &Origin,
) -> Result<Response<Body>, Refusal> {
    if operation == Operation::Patch && matches!(answer.result, Err(Refusal::NotFound)) {
        // Vault sends no body here.
        return Ok(render::response(answer).map(|_| Body::empty()));
    }
    let mut reply = answer.result.as_mut().ok();
    if let Some(notices) = reply.as_mut().and_then(|reply| reply.notices.take()) {
        return events::begin(notices, handshake, origin);
    }
    let parts = reply.and_then(|reply| reply.parts.take());
    let response = render::response(answer);
    Ok(match parts {
        Some(parts) => response.map(|_| transfer::send(parts, origin)),
        None => response.map(Body::from),
    })
}

/// A random UUID for a request. It is only for logs, so it may be zero when the system gives no random bytes.
pub(crate) fn request_id() -> String {
    thread_local! {
        /// Random bytes for the next ids, so that most cost no system call.
        static UNUSED: RefCell<Vec<[u8; 16]>> = const { RefCell::new(Vec::new()) };
    }
    let bytes = UNUSED.with_borrow_mut(|unused| {
        if unused.is_empty() {
            unused.resize(32, [0; 16]);
            if getrandom::fill(unused.as_flattened_mut()).is_err() {
                unused.clear();
            }
        }
        unused.pop().unwrap_or_default()
    });
    holdfast_types::uuid_v4(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_are_random_uuids() {
        let many: std::collections::BTreeSet<String> = (0..100).map(|_| request_id()).collect();
        assert_eq!(many.len(), 100);
        let one = request_id();
        let parts: Vec<usize> = one.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12]);
        assert_eq!(one.as_bytes()[14], b'4');
        assert!(b"89ab".contains(&one.as_bytes()[19]), "{one}");
    }
}
