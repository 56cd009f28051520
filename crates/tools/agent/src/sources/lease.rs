//! The leases and tokens that templates have created.

use holdfast_client::Renewal;
use serde_json::Value as Json;
use std::sync::Arc;
use tokio::time::Instant;

/// What keeps a secret valid. The SDK renews it while a clone exists.
#[derive(Clone)]
pub(crate) struct Lease {
    /// Empty for a token.
    pub(super) id: String,
    pub(super) renewal: Arc<Renewal>,
}

impl Lease {
    /// `None` for a certificate without a lease.
    pub(super) fn of(body: &Json, renewal: &Arc<Renewal>) -> Option<Self> {
        renewal.time_left().map(|_| Self {
            id: body["lease_id"].as_str().unwrap_or_default().to_owned(),
            renewal: Arc::clone(renewal),
        })
    }

    /// When it ends, after the last renewal.
    pub(crate) fn ends(&self) -> Instant {
        Instant::now() + self.renewal.time_left().unwrap_or_default()
    }
}
