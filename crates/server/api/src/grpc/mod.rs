//! gRPC services over the same pipeline as HTTP. The contracts are in `proto/holdfast/v1`.

mod call;
mod events;
mod failure;
mod generic;
mod health;
mod kv_v2;
mod reflection;
mod relay;
mod seal;
mod standard_health;

pub(crate) use failure::CallFailure;

use crate::body::{BodyBudget, BodyClass};
use crate::dispatch::Origin;
use crate::headers;
use crate::http_front::HttpFront;
use crate::limits::Limits;
use axum::body::Body;
use holdfast_contract::Refusal;
use holdfast_proto::v1::api_server::ApiServer;
use holdfast_proto::v1::events_server::EventsServer;
use holdfast_proto::v1::health_server::HealthServer;
use holdfast_proto::v1::kv_v2_server::KvV2Server;
use holdfast_proto::v1::seal_server::SealServer;
use holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX;
use http::{Request, Response, Uri};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer as StandardHealthServer;
use tonic_reflection::pb::v1::server_reflection_server::ServerReflectionServer;
use tower::ServiceExt as _;

/// Maximum size of a gRPC request to `KvV2` in bytes: one full record and its envelope.
const MESSAGE_BYTES_MAX: usize = 2 * RECORD_PLAINTEXT_BYTES_MAX;
/// Services that show a node's state, as path prefixes.
const RESERVED: [&str; 3] =
    ["/grpc.health.v1.Health/", "/holdfast.v1.Health/", "/holdfast.v1.Seal/"];

/// Answers gRPC calls.
pub(crate) struct GrpcFront {
    services: axum::Router,
    bodies: Arc<BodyBudget>,
    request_time: Duration,
}

impl GrpcFront {
    pub(crate) fn new(http: &HttpFront, limits: &Limits) -> Self {
        let (dispatch, request_time) = (&http.dispatch, limits.request_time);
        let generic =
            generic::GenericApi { http: http.clone(), head_bytes: limits.head_bytes as usize };
        let health = standard_health::StandardHealth(Arc::clone(dispatch));
        let reflection = ServerReflectionServer::new(reflection::Reflection { request_time })
            .max_decoding_message_size(limits.tiny_body_bytes);
        let kv_v2 = KvV2Server::new(kv_v2::KvV2(Arc::clone(dispatch)))
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let services = Routes::new(kv_v2)
            .add_service(HealthServer::new(health::Health(Arc::clone(dispatch))))
            .add_service(EventsServer::new(events::Events(Arc::clone(dispatch))))
            .add_service(SealServer::new(seal::Seal(Arc::clone(dispatch))))
            .add_service(ApiServer::new(generic).max_decoding_message_size(limits.body_bytes))
            .add_service(StandardHealthServer::new(health))
            .add_service(reflection)
            .prepare()
            .into_axum_router();
        Self { services, bodies: Arc::clone(&http.bodies), request_time }
    }

    pub(crate) async fn answer(&self, request: Request<Body>, origin: Origin) -> Response<Body> {
        match self.read_whole(request, origin).await {
            Ok(request) => {
                let Ok(response) = self.services.clone().oneshot(request).await;
                response
            }
            Err(refusal) => failure::status_of(&refusal).into_http(),
        }
    }

    /// Reads the body before the call begins, within the limits for all bodies. Only reflection takes a stream.
    async fn read_whole(
        &self,
        request: Request<Body>,
        mut origin: Origin,
    ) -> Result<Request<Body>, Refusal> {
        let (mut parts, body) = request.into_parts();
        let path = parts.uri.path();
        if [reflection::METHOD, reflection::ALPHA_METHOD].contains(&path) {
            parts.uri = Uri::from_static(reflection::METHOD);
            parts.extensions.insert(origin);
            return Ok(Request::from_parts(parts, body));
        }
        if path.starts_with("/holdfast.v1.Api/") {
            parts.headers = headers::with_url(&parts, &origin);
        }
        let class = if RESERVED.iter().any(|service| path.starts_with(service)) {
            BodyClass::Reserved
        } else {
            BodyClass::of_token(headers::token(&parts.headers)?.as_deref())
        };
        let deadline = Instant::now() + self.request_time;
        let whole = self.bodies.read(body, class, origin.source(), deadline).await?;
        // The decoder would allocate the length that a message claims.
        if let Some(([_, length @ ..], message)) = whole.bytes.split_first_chunk::<5>()
            && u32::from_be_bytes(*length) as usize != message.len()
        {
            let text = "the body must be one complete gRPC message";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        origin.body = whole.memory;
        parts.extensions.insert(origin);
        Ok(Request::from_parts(parts, Body::from(whole.bytes)))
    }
}
