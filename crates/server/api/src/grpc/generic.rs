//! The generic call. It hands an HTTP request to the HTTP front, so that the two protocols cannot differ in parsing,
//! limits or access.

use super::call::{malformed, split};
use super::failure::{CallFailure, status_of};
use super::relay::Messages;
use crate::dispatch::Origin;
use crate::headers::media_type;
use crate::http_front::HttpFront;
use axum::body::{Body, HttpBody as _};
use futures::stream::{self, StreamExt as _};
use holdfast_contract::Refusal;
use holdfast_core::index;
use holdfast_proto::v1::{CallRequest, CallResponse, api_server, call_request, call_response};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::response::Parts;
use http::{HeaderMap, Method};
use http_body_util::BodyExt as _;
use std::collections::HashMap;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

pub(super) struct GenericApi {
    pub(super) http: HttpFront,
    /// The limit of an HTTP request's head applies to the fields that stand for it.
    pub(super) head_bytes: usize,
}

#[tonic::async_trait]
impl api_server::Api for GenericApi {
    type DownloadStream = Messages<CallResponse>;

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let (caller, wanted) = split(request);
        let (parts, body) = self.answer(wanted, caller.headers, caller.origin).await?;
        if body.size_hint().exact().is_none() {
            return Err(status_of(&Refusal::Precondition {
                reason: "STREAMED_RESPONSE",
                text: "this path sends its response in parts; use Api.Download",
            }));
        }
        let bytes = Vec::from(body.collect().await.map_err(|_| malformed())?.to_bytes());
        let is_json = media_type(&parts.headers).is_some_and(|kind| kind.ends_with("json"));
        let body = match String::from_utf8(bytes) {
            Ok(text) if text.is_empty() => None,
            Ok(text) if is_json => Some(call_response::Body::BodyJson(text)),
            Ok(text) => Some(call_response::Body::BodyBytes(text.into_bytes())),
            Err(binary) => Some(call_response::Body::BodyBytes(binary.into_bytes())),
        };
        Ok(Response::new(CallResponse { body, ..head(&parts) }))
    }

    async fn download(
        &self,
        request: Request<CallRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let (caller, wanted) = split(request);
        let (parts, body) = self.answer(wanted, caller.headers, caller.origin).await?;
        let rest = body.into_data_stream().map(|part| match part {
            Ok(bytes) => Ok(CallResponse {
                body: Some(call_response::Body::BodyBytes(bytes.into())),
                ..CallResponse::default()
            }),
            Err(why) => Err(status_of(&Refusal::Unavailable(why.to_string()))),
        });
        let first = stream::iter([Ok(head(&parts))]);
        Ok(Response::new(first.chain(rest).boxed()))
    }
}

impl GenericApi {
    async fn answer(
        &self,
        wanted: CallRequest,
        headers: HeaderMap,
        origin: Origin,
    ) -> Result<(Parts, Body), Status> {
        let request = self.request(wanted, headers).map_err(|refusal| status_of(&refusal))?;
        let (mut parts, body) = self.http.answer(request, origin).await.into_parts();
        let Some(failure) = parts.extensions.remove::<CallFailure>() else {
            return Ok((parts, body));
        };
        let trailers = (parts.headers.iter())
            .filter(|(name, _)| *name == RETRY_AFTER || name.as_str().starts_with("x-"))
            .map(|(name, value)| (name.clone(), value.clone()));
        let mut status = Status::from(failure);
        *status.metadata_mut() = MetadataMap::from_headers(trailers.collect());
        Err(status)
    }

    fn request(
        &self,
        wanted: CallRequest,
        mut headers: HeaderMap,
    ) -> Result<http::Request<Body>, Refusal> {
        let most = self.head_bytes;
        if wanted.method.len() + wanted.path.len() + wanted.content_type.len() > most {
            let text = format!("method, path and content_type are longer than {most} bytes");
            return Err(Refusal::TooLarge(text));
        }
        let method = Method::from_bytes(wanted.method.as_bytes())
            .map_err(|_| Refusal::field("method", "must be an HTTP method, such as GET"))?;
        // The parser would drop a fragment, and the request would go to another path.
        let uri = (format!("/v1/{}", wanted.path).parse().ok())
            .filter(|_| !wanted.path.is_empty() && !wanted.path.contains('#'))
            .ok_or_else(|| Refusal::field("path", "must be the percent-encoded URL after /v1/"))?;
        let content_type = match wanted.content_type.as_str() {
            "" if method == Method::PATCH => "application/merge-patch+json",
            "" => "application/json",
            given => given,
        }
        .parse()
        .map_err(|_| Refusal::field("content_type", "must be a media type"))?;
        headers.insert(CONTENT_TYPE, content_type);
        headers.remove(CONTENT_LENGTH);
        let mut request = http::Request::new(match wanted.body {
            Some(call_request::Body::BodyJson(text)) => Body::from(text),
            Some(call_request::Body::BodyBytes(bytes)) => Body::from(bytes),
            None => Body::empty(),
        });
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        Ok(request)
    }
}

/// A response without its body.
fn head(parts: &Parts) -> CallResponse {
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let headers: HashMap<_, _> =
        (parts.headers.iter()).map(|(name, value)| (name.to_string(), text(value))).collect();
    let encoded = headers.get("x-vault-index");
    CallResponse {
        status: parts.status.as_u16().into(),
        index: encoded.and_then(|text| index::decode(text)).unwrap_or(0),
        headers,
        body: None,
    }
}
