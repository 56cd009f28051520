//! Cross-origin requests to `/v1`, once `sys/config/cors` has enabled them.

use crate::render;
use axum::body::Body;
use holdfast_contract::Refusal;
use holdfast_request::Cors;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, VARY,
};
use http::{HeaderValue, Method, Request, Response};

const METHODS: &str = "DELETE,GET,OPTIONS,POST,PUT,PATCH,LIST";
/// Seconds for which a browser may cache the answer to a preflight request.
const CACHE_S: u32 = 300;

/// Answers a request with an `Origin` header. `serve` runs only if the origin is allowed.
pub(crate) async fn answer<F: Future<Output = Response<Body>>>(
    cors: &Cors,
    page: HeaderValue,
    request: Request<Body>,
    serve: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    if !cors.allows(page.as_bytes()) {
        return render::refusal(Refusal::DeniedWith("origin not allowed")).map(Body::from);
    }
    let mut response = if request.method() == Method::OPTIONS {
        preflight(cors, &request)
    } else {
        serve(request).await
    };
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
    headers.append(VARY, HeaderValue::from_static("Origin"));
    response
}

fn preflight(cors: &Cors, request: &Request<Body>) -> Response<Body> {
    let wanted = request.headers().get(ACCESS_CONTROL_REQUEST_METHOD);
    if !wanted.is_some_and(|wanted| METHODS.split(',').any(|method| wanted == method)) {
        return render::refusal(Refusal::Unsupported).map(Body::from);
    }
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS));
    headers.insert(ACCESS_CONTROL_MAX_AGE, CACHE_S.into());
    let allowed = format!("{},X-Vault-Namespace", cors.headers().join(","));
    if let Ok(allowed) = HeaderValue::from_bytes(allowed.as_bytes()) {
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
    response
}
