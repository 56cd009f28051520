//! The HTTPS server. Anyone in the cluster can reach it, so connections, times and sizes are limited.

use super::{Defaults, WebhookError, review};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

/// Maximum size of an admission review in bytes. It contains one pod of at most 1.5 MiB.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of concurrent connections to the admission webhook. Each carries one request,
/// which also bounds the memory for bodies.
const CONNECTIONS_MAX: usize = 64;
/// Maximum number of webhook connections per address, so that no pod can lock out the API server.
const CONNECTIONS_EACH_MAX: usize = 32;
/// Longest time of a connection. The API server does not wait longer for an answer.
const CONNECTION_TIME: Duration = Duration::from_secs(10);
/// Longest time for the handshake.
const HANDSHAKE_TIME: Duration = Duration::from_secs(2);
/// Locked while a review is parsed: that can take many times the memory of its text.
static PARSING: Mutex<()> = Mutex::new(());

pub(super) async fn serve(
    address: SocketAddr,
    tls: watch::Receiver<Arc<ServerConfig>>,
    defaults: Arc<Defaults>,
    stop: impl Future<Output = ()>,
) -> Result<(), WebhookError> {
    let listener = TcpListener::bind(address)
        .await
        .map_err(|source| WebhookError::Listen { address, source })?;
    tracing::info!(%address, "admission webhook listening");
    let router = Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/mutate", post(move |body: Bytes| answer(body, defaults)))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(with_valid_host));
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    tokio::select! {
        () = accept(listener, &places, tls, router) => {}
        () = stop => {}
    }
    // The listener is closed, and each connection ends within `CONNECTION_TIME`.
    for _ in 0..CONNECTIONS_MAX {
        if let Ok(place) = places.acquire().await {
            place.forget();
        }
    }
    Ok(())
}

async fn accept(
    listener: TcpListener,
    places: &Arc<Semaphore>,
    tls: watch::Receiver<Arc<ServerConfig>>,
    router: Router,
) {
    let turns = Turns::default();
    loop {
        let Ok(place) = Arc::clone(places).acquire_owned().await else {
            return;
        };
        let Ok((stream, source)) = listener.accept().await else {
            // Too many open files, for example.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Some(turn) = Turn::take(&turns, source.ip()) else {
            continue;
        };
        let acceptor = TlsAcceptor::from(Arc::clone(&tls.borrow()));
        let router = router.clone();
        tokio::spawn(async move {
            // Anyone can cause failures, so they are not logged.
            let _ended = timeout(CONNECTION_TIME, connection(stream, acceptor, router)).await;
            drop((turn, place));
        });
    }
}

type Turns = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// One of the connections that an address may have.
struct Turn(Turns, IpAddr);

impl Turn {
    fn take(turns: &Turns, source: IpAddr) -> Option<Self> {
        let mut open = turns.lock().unwrap_or_else(PoisonError::into_inner);
        let own = open.entry(source).or_default();
        if *own == CONNECTIONS_EACH_MAX {
            return None;
        }
        *own += 1;
        drop(open);
        Some(Self(Arc::clone(turns), source))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = open.get_mut(&self.1) {
            *own -= 1;
            if *own == 0 {
                open.remove(&self.1);
            }
        }
    }
}

async fn connection(stream: TcpStream, acceptor: TlsAcceptor, router: Router) {
    let Ok(Ok(stream)) = timeout(HANDSHAKE_TIME, acceptor.accept(stream)).await else {
        return;
    };
    let mut builder = Builder::new(TokioExecutor::new()).http1_only();
    builder.http1().timer(TokioTimer::new()).keep_alive(false);
    let service = TowerToHyperService::new(router);
    let _ended = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn with_valid_host(request: Request, next: Next) -> Response {
    match holdfast_sanitize::check_host(&request) {
        Ok(()) => next.run(request).await,
        Err(why) => (StatusCode::BAD_REQUEST, why).into_response(),
    }
}

async fn answer(body: Bytes, defaults: Arc<Defaults>) -> Response {
    let _parsing = PARSING.lock().unwrap_or_else(PoisonError::into_inner);
    match review::answer(&body, &defaults) {
        Some(answer) => ([(CONTENT_TYPE, "application/json")], answer.to_string()).into_response(),
        None => (StatusCode::BAD_REQUEST, "not an AdmissionReview").into_response(),
    }
}
