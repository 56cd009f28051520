//! Leadership among replicas, with a Lease object of Kubernetes.
//!
//! Only the holder works. A replica takes over a lease when its holder has not renewed it for its whole duration, by the
//! replica's own clock. The holder gives up earlier than that if it cannot renew.

use super::health::ApiHealth;
use crate::api::{ApiError, ApiServer};
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use time::OffsetDateTime;
use time::macros::format_description;
use tokio::time::sleep;

const DURATION: Duration = Duration::from_secs(15);
/// The holder gives up after this time without a renewal.
const GIVE_UP: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Lease {
    api: ApiServer,
    collection: String,
    name: String,
    identity: String,
    /// The lease of another holder, and since when it has not changed.
    other: Option<(Json, Instant)>,
}

impl Lease {
    pub(super) fn new(api: ApiServer, namespace: &str, name: &str, identity: String) -> Self {
        Self {
            api,
            collection: format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"),
            name: name.to_owned(),
            identity,
            other: None,
        }
    }

    /// Waits until this process holds the lease.
    pub(super) async fn acquire(&mut self, health: &ApiHealth) {
        let mut is_waiting = false;
        loop {
            let claimed = self.claim().await;
            health.set(matches!(claimed, Ok(false)));
            match claimed {
                Ok(true) => return,
                Ok(false) if !is_waiting => {
                    is_waiting = true;
                    tracing::info!("another replica is the leader, waiting");
                }
                Ok(false) => {}
                Err(error) => {
                    let error = error.text();
                    tracing::warn!(%error, "cannot acquire the leader election lease, will retry");
                }
            }
            sleep(INTERVAL).await;
        }
    }

    /// Renews the lease. Returns when this process no longer holds it.
    pub(super) async fn hold(&mut self) {
        let mut renewed = Instant::now();
        loop {
            sleep(INTERVAL).await;
            let claimed = tokio::time::timeout(INTERVAL, self.claim()).await;
            match claimed {
                Ok(Ok(true)) => renewed = Instant::now(),
                Ok(Ok(false)) => return,
                Ok(Err(_)) | Err(_) if renewed.elapsed() > GIVE_UP => return,
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }

    /// Acquires or renews the lease, unless another process holds it.
    async fn claim(&mut self) -> Result<bool, ApiError> {
        let path = format!("{}/{}", self.collection, self.name);
        let Some(mut lease) = self.api.get(&path).await? else {
            let lease = json!({
                "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": self.name },
                "spec": self.spec(0),
            });
            return decided(self.api.create(&self.collection, &lease).await);
        };
        let spec = &lease["spec"];
        let holder = spec["holderIdentity"].as_str().unwrap_or_default();
        let transitions = spec["leaseTransitions"].as_i64().unwrap_or(0);
        let is_own = holder == self.identity;
        if !is_own && !holder.is_empty() {
            match &self.other {
                Some((known, since)) if known == spec => {
                    if since.elapsed() < DURATION {
                        return Ok(false);
                    }
                }
                _ => {
                    self.other = Some((spec.clone(), Instant::now()));
                    return Ok(false);
                }
            }
        }
        lease["spec"] = self.spec(transitions + i64::from(!is_own));
        decided(self.api.replace(&path, &lease).await)
    }

    fn spec(&self, transitions: i64) -> Json {
        let format = format_description!(
            "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z"
        );
        let now = OffsetDateTime::now_utc().format(format).unwrap_or_default();
        json!({
            "holderIdentity": self.identity, "leaseDurationSeconds": DURATION.as_secs(),
            "acquireTime": now, "renewTime": now, "leaseTransitions": transitions,
        })
    }
}

/// A conflict means that another replica was faster.
fn decided(written: Result<Json, ApiError>) -> Result<bool, ApiError> {
    match written {
        Ok(_) => Ok(true),
        Err(error) if error.status() == Some(409) => Ok(false),
        Err(error) => Err(error),
    }
}
