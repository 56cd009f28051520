//! Renews a token or a lease for as long as that is useful.

use crate::client::Client;
use crate::envelope::Secret;
use crate::leases::Lease;
use crate::login::look_up;
use crate::retry::{OUTAGE_PAUSE_MAX, backoff, half_random};
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// Longer TTLs count as this one, so that they can be added to an instant.
const TTL_MAX: Duration = Duration::from_hours(10 * 365 * 24);

/// Why renewals have ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RenewalEnd {
    /// It is not renewable, or near its maximum TTL. There is still time to replace it.
    Expiring,
    /// The server refused, as it does after a revocation.
    Refused(SdkError),
    /// The cluster was unavailable for nine tenths of the TTL.
    Outage,
}

/// Renews a token or a lease until it is dropped.
pub struct Renewal {
    _task: OwnedTask,
    end: watch::Receiver<Option<RenewalEnd>>,
}

impl Renewal {
    fn start(renew: impl Future<Output = RenewalEnd> + Send + 'static) -> Self {
        let (sender, end) = watch::channel(None);
        let _task = OwnedTask::spawn(async move { drop(sender.send(Some(renew.await))) });
        Self { _task, end }
    }

    /// Waits until the token or lease has to be replaced: log in again, or get a new secret. There is still some time
    /// left then, unless it was revoked.
    pub async fn ended(&mut self) {
        self.end_reason().await;
    }

    /// Like [`Self::ended`], with the reason.
    pub async fn end_reason(&mut self) -> RenewalEnd {
        let end = self.end.wait_for(Option::is_some).await;
        end.ok()
            .and_then(|end| end.clone())
            .unwrap_or(RenewalEnd::Outage)
    }
}

impl Client {
    /// Renews the client's token in the background. A token that does not expire is left alone. A client that
    /// [`Client::login`] has returned does not need this.
    #[must_use]
    pub fn keep_token(&self) -> Renewal {
        let client = self.with_wrap_ttl("");
        Renewal::start(async move {
            let mut failures = 0;
            loop {
                let auth = match client.token_auth().renew_self().await {
                    // Batch tokens, and those that do not expire.
                    Err(error) if !error.kind().is_transient() => look_up(&client).await,
                    renewed => renewed.map_err(SdkError::from),
                };
                match auth {
                    Ok(auth) => {
                        return Lifetime::new(auth.lease_duration, auth.renewable)
                            .keep(&client)
                            .await;
                    }
                    Err(error) if error.kind().is_transient() => failures += 1,
                    Err(error) => return RenewalEnd::Refused(error),
                }
                sleep(backoff(failures, OUTAGE_PAUSE_MAX)).await;
            }
        })
    }

    /// Renews the lease of a secret in the background, such as that of a database account.
    #[must_use]
    pub fn keep_lease(&self, secret: &Secret) -> Renewal {
        let client = self.with_wrap_ttl("");
        let mut lifetime = Lifetime::of(Lease {
            id: secret.lease_id.clone(),
            ttl: secret.lease_duration,
            renewable: secret.renewable,
        });
        Renewal::start(async move { lifetime.keep(&client).await })
    }
}

/// How long a token or secret lasts.
pub(crate) struct Lifetime {
    /// `None` for the client's token, and for secrets without a lease.
    pub(crate) lease_id: Option<String>,
    granted_at: Instant,
    /// Zero if it does not expire.
    ttl: Duration,
    renewable: bool,
}

impl Lifetime {
    pub(crate) fn new(seconds: u64, renewable: bool) -> Self {
        Self {
            lease_id: None,
            granted_at: Instant::now(),
            ttl: Duration::from_secs(seconds).min(TTL_MAX),
            renewable,
        }
    }

    pub(crate) fn of(lease: Lease) -> Self {
        match lease.id.is_empty() {
            true => Self::new(lease.ttl, false),
            false => Self {
                lease_id: Some(lease.id),
                ..Self::new(lease.ttl.max(1), lease.renewable)
            },
        }
    }

    pub(crate) fn end(&self) -> Option<Instant> {
        (!self.ttl.is_zero()).then(|| self.granted_at + self.ttl)
    }

    /// Renews until it is time for a replacement.
    pub(crate) async fn keep(&mut self, client: &Client) -> RenewalEnd {
        let mut longest = self.ttl;
        while let Some(end) = self.end() {
            // After 50 to 65 % of the TTL: clients that started together spread out, and the rest covers an outage.
            sleep_until(self.granted_at + self.ttl * 35 / 100 + half_random(self.ttl * 3 / 10))
                .await;
            if !self.renewable {
                return RenewalEnd::Expiring;
            }
            match timeout_at(end - self.ttl / 10, self.renew(client)).await {
                Ok(Ok(())) if self.ttl * 2 > longest => longest = longest.max(self.ttl),
                Ok(Ok(())) => return RenewalEnd::Expiring,
                Ok(Err(error)) => return RenewalEnd::Refused(error),
                Err(_) => return RenewalEnd::Outage,
            }
        }
        pending().await
    }

    async fn renew(&mut self, client: &Client) -> Result<(), SdkError> {
        let mut failures = 0;
        loop {
            let renewed = match &self.lease_id {
                Some(id) => client.leases().renew(id, None).await.map(|lease| lease.ttl),
                None => client
                    .token_auth()
                    .renew_self()
                    .await
                    .map(|auth| auth.lease_duration)
                    .map_err(SdkError::from),
            };
            match renewed {
                Ok(seconds) => {
                    self.granted_at = Instant::now();
                    // The server rounds the last second down.
                    self.ttl =
                        Duration::from_secs(seconds).clamp(Duration::from_millis(500), TTL_MAX);
                    return Ok(());
                }
                Err(error) if error.kind().is_transient() || error.kind() == ErrorKind::Config => {
                    tracing::warn!(%error, "cannot renew, will retry")
                }
                Err(error) => return Err(error),
            }
            failures += 1;
            sleep(backoff(failures, OUTAGE_PAUSE_MAX)).await;
        }
    }
}
