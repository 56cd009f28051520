//! The controller's readiness probe.

use axum::http::StatusCode;
use axum::routing::get;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::TcpListener;

/// Whether the last call for the lease, or on the active replica for the resources, has succeeded. That replica exits if it
/// cannot renew its lease.
#[derive(Clone, Default)]
pub(super) struct ApiHealth(Arc<AtomicBool>);

impl ApiHealth {
    pub(super) fn set(&self, has_succeeded: bool) {
        self.0.store(has_succeeded, Ordering::Relaxed);
    }

    /// Returns only with an error.
    pub(super) async fn serve(&self, address: Option<SocketAddr>) -> io::Result<()> {
        let Some(address) = address else {
            return std::future::pending().await;
        };
        let listener = match TcpListener::bind(address).await {
            // The machine may lack IPv6.
            Err(_) if address.ip().is_unspecified() => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?
            }
            bound => bound?,
        };
        let Self(works) = self.clone();
        let answer = move || {
            let works = works.load(Ordering::Relaxed);
            std::future::ready(if works { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE })
        };
        axum::serve(listener, axum::Router::new().route("/healthz", get(answer))).await
    }
}
