//! Leases of dynamic secrets.

use crate::client::Client;
use crate::conversions::ttl_text;
use crate::request::Request;
use crate::sdk_error::SdkError;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

/// The lease of a secret, as the server has granted it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Lease {
    /// Empty if the secret has no lease.
    #[serde(rename = "lease_id")]
    pub id: String,
    /// Its duration in seconds.
    #[serde(rename = "lease_duration")]
    pub ttl: u64,
    /// Whether it can be renewed.
    pub renewable: bool,
}

/// The routes below `sys/leases/`.
pub struct Leases<'a>(&'a Client);

impl Client {
    /// The routes for leases.
    #[must_use]
    pub const fn leases(&self) -> Leases<'_> {
        Leases(self)
    }
}

impl Leases<'_> {
    /// Renews a lease for this time from now, or for its role's TTL. The server can grant less.
    pub async fn renew(&self, id: &str, ttl: Option<Duration>) -> Result<Lease, SdkError> {
        let mut body = json!({ "lease_id": id });
        if let Some(ttl) = ttl {
            body["increment"] = ttl_text(ttl).into();
        }
        self.0.typed(Request::post("sys/leases/renew", body).repeatable(), "").await
    }

    /// The time until a lease expires. For one that has ended, the error is [`crate::ErrorKind::InvalidRequest`].
    pub async fn time_left(&self, id: &str) -> Result<Duration, SdkError> {
        let request = Request::post("sys/leases/lookup", json!({ "lease_id": id }));
        let seconds: i64 = self.0.typed(request.repeatable(), "/data/ttl").await?;
        Ok(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    }

    /// Revokes a lease.
    pub async fn revoke(&self, id: &str) -> Result<(), SdkError> {
        self.0
            .done(Request::post("sys/leases/revoke", json!({ "lease_id": id })).repeatable())
            .await
    }
}
