//! gRPC services over the same pipeline as HTTP. The contracts are in `proto/holdfast/v1`.

mod call;
mod events;
mod health;
mod kv_v2;
mod seal;

use crate::body::{BodyBudget, BodyClass};
use crate::dispatch::{Dispatch, Origin};
use crate::headers;
use axum::body::Body;
use holdfast_contract::Refusal;
use holdfast_proto::v1::events_server::EventsServer;
use holdfast_proto::v1::health_server::HealthServer;
use holdfast_proto::v1::kv_v2_server::KvV2Server;
use holdfast_proto::v1::seal_server::SealServer;
use holdfast_types::limits::RECORD_PLAINTEXT_BYTES_MAX;
use http::{Request, Response};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::service::Routes;
use tower::ServiceExt as _;

/// Maximum size of a gRPC request in bytes: one full record and its envelope.
const MESSAGE_BYTES_MAX: usize = 2 * RECORD_PLAINTEXT_BYTES_MAX;
/// Services that show a node's state, as path prefixes.
const RESERVED: [&str; 2] = ["/holdfast.v1.Health/", "/holdfast.v1.Seal/"];

/// Answers gRPC calls.
pub(crate) struct GrpcFront {
    services: axum::Router,
    bodies: Arc<BodyBudget>,
    request_time: Duration,
}

impl GrpcFront {
    pub(crate) fn new(
        dispatch: &Arc<Dispatch>,
        bodies: Arc<BodyBudget>,
        request_time: Duration,
    ) -> Self {
        let kv_v2 = KvV2Server::new(kv_v2::KvV2(Arc::clone(dispatch)))
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let services = Routes::new(kv_v2)
            .add_service(HealthServer::new(health::Health(Arc::clone(dispatch))))
            .add_service(EventsServer::new(events::Events(Arc::clone(dispatch))))
            .add_service(SealServer::new(seal::Seal(Arc::clone(dispatch))))
            .prepare()
            .into_axum_router();
        Self {
            services,
            bodies,
            request_time,
        }
    }

    pub(crate) async fn answer(&self, request: Request<Body>, origin: Origin) -> Response<Body> {
        match self.read_whole(request, origin).await {
            Ok(request) => {
                let Ok(response) = self.services.clone().oneshot(request).await;
                response
            }
            Err(refusal) => call::status_of(&refusal).into_http(),
        }
    }

    /// Reads the body before the call begins, within the limits for all bodies. No method takes a stream.
    async fn read_whole(
        &self,
        request: Request<Body>,
        mut origin: Origin,
    ) -> Result<Request<Body>, Refusal> {
        let (mut parts, body) = request.into_parts();
        let path = parts.uri.path();
        let class = if RESERVED.iter().any(|service| path.starts_with(service)) {
            BodyClass::Reserved
        } else {
            BodyClass::of_token(headers::token(&parts.headers)?.as_deref())
        };
        let deadline = Instant::now() + self.request_time;
        let whole = self
            .bodies
            .read(body, class, origin.source(), deadline)
            .await?;
        origin.body = whole.memory;
        parts.extensions.insert(origin);
        Ok(Request::from_parts(parts, Body::from(whole.bytes)))
    }
}
