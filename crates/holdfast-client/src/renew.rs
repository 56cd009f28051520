//! Renews the client's token and leases while they are needed.

use crate::client::Client;
use crate::envelope::Secret;
use crate::error::CallError;
use crate::request::Request;
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Minimum interval between two renewals by a client.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A renewal extends the time by at least this part of the first one; if not, the end is near.
const USEFUL_PART: u64 = 10;

/// Renews a token or a lease until it is dropped.
pub struct Renewal {
    task: JoinHandle<()>,
    ended: watch::Receiver<bool>,
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Renewal {
    /// Waits until the token or lease cannot be renewed any more: log in again, or get a new secret. There is still some time
    /// left then, unless it was revoked.
    pub async fn ended(&mut self) {
        // An error means that the task has ended.
        drop(self.ended.wait_for(|ended| *ended).await);
    }
}

/// What is renewed.
enum Renewed {
    Token,
    Lease(String),
}

impl Client {
    /// Renews the client's token in the background. A token that does not expire is left alone.
    #[must_use]
    pub fn keep_token(&self) -> Renewal {
        // Zero makes the first renewal immediate, which tells how much time the token has.
        self.keep(Renewed::Token, 0)
    }

    /// Renews the lease of a secret in the background, such as that of a database account.
    #[must_use]
    pub fn keep_lease(&self, secret: &Secret) -> Renewal {
        let lease = Renewed::Lease(secret.lease_id.clone());
        self.keep(lease, secret.lease_duration)
    }

    fn keep(&self, what: Renewed, seconds: u64) -> Renewal {
        let (end, ended) = watch::channel(false);
        let client = self.clone();
        let task = tokio::spawn(async move {
            client.renew_until_end(&what, seconds).await;
            // Nobody may wait for it.
            let _ = end.send(true);
        });
        Renewal { task, ended }
    }

    async fn renew_until_end(&self, what: &Renewed, first_s: u64) {
        let (mut left_s, mut longest_s) = (first_s, first_s);
        loop {
            // Two thirds of the time leave room for an outage.
            tokio::time::sleep(Duration::from_secs(left_s) * 2 / 3).await;
            left_s = match self.renew(what).await {
                // It does not expire.
                Ok(0) => return std::future::pending().await,
                Ok(seconds) => seconds,
                Err(error) if error.status().is_some_and(|status| status < 429) => return,
                Err(_) => {
                    tokio::time::sleep(PAUSE_MIN).await;
                    if longest_s == 0 {
                        continue;
                    }
                    left_s / 3
                }
            };
            longest_s = longest_s.max(left_s);
            if left_s <= longest_s / USEFUL_PART {
                return;
            }
        }
    }

    /// Returns the number of seconds that are left; 0 if it does not expire.
    async fn renew(&self, what: &Renewed) -> Result<u64, CallError> {
        let request = match what {
            Renewed::Token => Request::post("auth/token/renew-self", json!({})),
            Renewed::Lease(id) => Request::post("sys/leases/renew", json!({ "lease_id": id })),
        };
        let secret = self.call(request).await?.secret()?.unwrap_or_default();
        Ok(match (what, secret.auth) {
            (Renewed::Token, Some(auth)) => auth.lease_duration,
            _ => secret.lease_duration,
        })
    }
}
