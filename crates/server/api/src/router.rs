//! Tells gRPC from HTTP by the content type, and the web UI by the path. All use the same limits and the same pipeline.

use crate::body::BodyBudget;
use crate::dispatch::{Dispatch, Origin, Pipeline};
use crate::grpc::GrpcFront;
use crate::http_front::HttpFront;
use crate::limits::Limits;
use crate::{cors, render, ui};
use axum::body::Body;
use holdfast_contract::Refusal;
use holdfast_sanitize::check_host;
use http::header::{CONTENT_TYPE, ORIGIN};
use http::{Request, Response};
use std::sync::Arc;

/// Names the only node that may answer, so that a client can find it behind a load balancer.
const NODE_HEADER: http::HeaderName = http::HeaderName::from_static("x-holdfast-node");

/// Answers every request of a listener.
pub(crate) struct Router {
    grpc: GrpcFront,
    http: HttpFront,
    pipeline: Arc<dyn Pipeline>,
}

impl Router {
    pub(crate) fn new(pipeline: Arc<dyn Pipeline>, limits: &Limits) -> Self {
        let http = HttpFront {
            dispatch: Arc::new(Dispatch::new(Arc::clone(&pipeline), limits)),
            bodies: Arc::new(BodyBudget::new(limits)),
            request_time: limits.request_time,
        };
        Self { grpc: GrpcFront::new(&http, limits), http, pipeline }
    }

    pub(crate) fn bodies(&self) -> &BodyBudget {
        &self.http.bodies
    }

    pub(crate) async fn answer(&self, request: Request<Body>, origin: Origin) -> Response<Body> {
        if let Err(why) = check_host(&request) {
            return render::refusal(Refusal::Invalid(why.to_owned())).map(Body::from);
        }
        let headers = request.headers();
        let kind = headers.get(CONTENT_TYPE).map(http::HeaderValue::as_bytes);
        if kind.is_some_and(|kind| kind.starts_with(b"application/grpc")) {
            Box::pin(self.grpc.answer(request, origin)).await
        } else if ui::is_page(request.uri().path()) {
            let mut response = Box::pin(ui::answer(&self.http, request, origin)).await;
            if let Some(custom) = self.pipeline.ui_headers() {
                ui::append_headers(response.headers_mut(), &custom);
            }
            response
        } else if let Some(page) = headers.get(ORIGIN).cloned()
            && !is_from_holders_page(&request)
            && let Some(settings) = self.pipeline.cors()
        {
            let serve = |request| self.http.answer(request, origin);
            Box::pin(cors::answer(&settings, page, request, serve)).await
        } else if headers.contains_key(NODE_HEADER) {
            Box::pin(self.answer_if_addressed(request, origin)).await
        } else {
            self.http.answer(request, origin).await
        }
    }

    async fn answer_if_addressed(&self, request: Request<Body>, origin: Origin) -> Response<Body> {
        let own = http::HeaderValue::from(self.pipeline.node_id());
        let mut response = if request.headers().get(NODE_HEADER) == Some(&own) {
            self.http.answer(request, origin).await
        } else {
            let why = "X-Holdfast-Node is not the ID of this node".to_owned();
            let mut refusal = render::refusal(Refusal::Invalid(why)).map(Body::from);
            *refusal.status_mut() = http::StatusCode::MISDIRECTED_REQUEST;
            refusal
        };
        response.headers_mut().insert(NODE_HEADER, own);
        response
    }
}

/// Browsers also send `Origin` for the UI's own scripts. No page can set `Sec-Fetch-Site`.
fn is_from_holders_page(request: &Request<Body>) -> bool {
    let site = request.headers().get("sec-fetch-site");
    site.is_some_and(|site| site == "same-origin")
        && request.uri().path().starts_with("/v1/sys/ceremonies/")
}
