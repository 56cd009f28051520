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

/// Answers every request of a listener.
pub(crate) struct Router {
    grpc: GrpcFront,
    http: HttpFront,
    pipeline: Arc<dyn Pipeline>,
}

impl Router {
    pub(crate) fn new(pipeline: Arc<dyn Pipeline>, limits: &Limits) -> Self {
        let dispatch = Arc::new(Dispatch::new(Arc::clone(&pipeline), limits));
        let bodies = Arc::new(BodyBudget::new(limits));
        Self {
            grpc: GrpcFront::new(&dispatch, Arc::clone(&bodies), limits.request_time),
            http: HttpFront {
                dispatch,
                bodies,
                request_time: limits.request_time,
            },
            pipeline,
        }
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
            && let Some(settings) = self.pipeline.cors()
        {
            let serve = |request| self.http.answer(request, origin);
            Box::pin(cors::answer(&settings, page, request, serve)).await
        } else {
            self.http.answer(request, origin).await
        }
    }
}
