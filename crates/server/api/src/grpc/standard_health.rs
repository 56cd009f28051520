//! `grpc.health.v1`, which probes and load balancers call.

use super::call::{Call, Caller, execute, split};
use super::failure::status_of;
use super::reflection;
use super::relay::{Messages, relay};
use crate::dispatch::Dispatch;
use futures::stream::{self, StreamExt as _};
use holdfast_contract::{Operation, Refusal};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};

/// How often a watch checks the node's health.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct StandardHealth(pub(super) Arc<Dispatch>);

#[tonic::async_trait]
impl health_server::Health for StandardHealth {
    type WatchStream = Messages<HealthCheckResponse>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let (caller, wanted) = split(request);
        if !is_known(&wanted.service) {
            return Err(status_of(&Refusal::NotFound));
        }
        probe(&self.0, &caller).await.map(Response::new)
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (mut caller, wanted) = split(request);
        let origin = caller.origin.clone();
        if !is_known(&wanted.service) {
            let status = ServingStatus::ServiceUnknown.into();
            let only = stream::iter([Ok(HealthCheckResponse { status })]).chain(stream::pending());
            return Ok(Response::new(relay(only.boxed(), origin)));
        }
        // A watch must neither keep memory that unsealing needs, nor protect its place by using it.
        (caller.origin.body, caller.origin.place) = (Arc::default(), None);
        let start = (Arc::clone(&self.0), caller, None);
        let changes = stream::try_unfold(start, |(dispatch, caller, last)| async move {
            loop {
                let now = probe(&dispatch, &caller).await?;
                if last != Some(now) {
                    return Ok(Some((now, (dispatch, caller, Some(now)))));
                }
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
        });
        Ok(Response::new(relay(changes.boxed(), origin)))
    }
}

fn is_known(service: &str) -> bool {
    service.is_empty() || reflection::services().any(|name| name == service)
}

async fn probe(dispatch: &Dispatch, caller: &Caller) -> Result<HealthCheckResponse, Status> {
    let call = Call::new(Operation::Read, "sys/health").query("standbyok", "true");
    let status = match execute(dispatch, caller, call).await?.reply()?.status {
        None | Some(200) => ServingStatus::Serving.into(),
        Some(_) => ServingStatus::NotServing.into(),
    };
    Ok(HealthCheckResponse { status })
}
