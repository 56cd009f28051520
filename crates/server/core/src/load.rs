//! Load metrics of a node's listener.

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Shortest time between two warnings of overload.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Gauges and counters that the listener updates. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Load {
    connections: Gauge,
    connections_max: Gauge,
    pub requests: Gauge,
    requests_max: Gauge,
    waiting: Gauge,
    turned_away: Counter,
    warned_at: Arc<Mutex<Option<Instant>>>,
}

/// Counts a connection or request until it is dropped.
#[derive(Debug)]
pub struct Busy(Gauge);

impl Busy {
    fn begin(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Load {
    /// Sets the limits: connections, and requests in flight.
    pub fn set_limits(&self, connections: usize, requests: usize) {
        let gauge = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        self.connections_max.set(gauge(connections));
        self.requests_max.set(gauge(requests));
    }

    /// Counts a connection.
    #[must_use]
    pub fn connection(&self) -> Busy {
        Busy::begin(&self.connections)
    }

    /// Counts a request in flight.
    #[must_use]
    pub fn request(&self) -> Busy {
        Busy::begin(&self.requests)
    }

    pub(crate) fn waiting(&self) -> Busy {
        Busy::begin(&self.waiting)
    }

    /// Counts a request or connection that was rejected because of overload.
    pub fn turn_away(&self) {
        let total = self.turned_away.inc() + 1;
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(total, "node is overloaded, refusing requests");
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "connections",
            "Number of open client connections",
            self.connections.clone(),
        );
        registry.register(
            "connections_max",
            "Maximum number of client connections",
            self.connections_max.clone(),
        );
        registry.register(
            "requests_running",
            "Number of requests in flight",
            self.requests.clone(),
        );
        registry.register(
            "requests_running_max",
            "Maximum number of requests in flight, excluding health checks and unsealing",
            self.requests_max.clone(),
        );
        registry.register(
            "requests_waiting",
            "Number of requests that wait for slow work or for a contended key",
            self.waiting.clone(),
        );
        registry.register(
            "turned_away",
            "Number of requests and connections rejected because of overload",
            self.turned_away.clone(),
        );
    }
}
