//! Renews a token or a lease for as long as that is useful.

use crate::client::Client;
use crate::envelope::{Auth, Secret};
use crate::expiry::{Expiry, Moment};
use crate::leases::Lease;
use crate::login::look_up;
use crate::request::Request;
use crate::retry::{OUTAGE_PAUSE_MAX, OUTAGE_WAIT, backoff, half_random};
use crate::sdk_error::{ErrorKind, SdkError};
use crate::task::OwnedTask;
use serde_json::json;
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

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
    /// A check of [`Client::call_and_keep`] found it revoked, or the issuer of a certificate deleted, revoked or replaced.
    Revoked,
}

/// Renews a token or a lease until it is dropped.
pub struct Renewal {
    task: OwnedTask,
    expiry: Expiry,
    end: watch::Receiver<Option<RenewalEnd>>,
}

impl Renewal {
    pub(crate) fn start(
        expiry: Expiry,
        renew: impl Future<Output = RenewalEnd> + Send + 'static,
    ) -> Self {
        let (sender, end) = watch::channel(None);
        let task = OwnedTask::spawn(async move { drop(sender.send(Some(renew.await))) });
        Self { task, expiry, end }
    }

    fn of(client: Client, mut lifetime: Lifetime) -> Self {
        Self::start(lifetime.expiry.clone(), async move { lifetime.keep(&client).await })
    }

    /// Whether the last TTL that the server granted has passed.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.expiry.has_passed()
    }

    /// What is left of the last TTL that the server granted; `None` if there is none.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        self.expiry.time_left()
    }

    /// Stops the renewals, and counts it as expired. For a lease whose token was revoked or has expired.
    pub fn abandon(&self) {
        self.task.abort();
        self.expiry.end_now();
    }

    /// Like [`Self::end_reason`], for a renewal that is shared.
    pub fn end_signal(&self) -> impl Future<Output = RenewalEnd> + Send + use<> {
        let mut end = self.end.clone();
        async move {
            let end = end.wait_for(Option::is_some).await;
            end.ok().and_then(|end| end.clone()).unwrap_or(RenewalEnd::Outage)
        }
    }

    /// Whether [`Self::ended`] would return at once.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Waits until the token or lease has to be replaced: log in again, or get a new secret. There is still some time
    /// left then, unless it was revoked.
    pub async fn ended(&mut self) {
        self.end_reason().await;
    }

    /// Like [`Self::ended`], with the reason.
    pub async fn end_reason(&mut self) -> RenewalEnd {
        self.end_signal().await
    }
}

impl Client {
    /// Renews the client's token in the background. A token that does not expire is left alone. A client that
    /// [`Client::login`] has returned does not need this.
    #[must_use]
    pub fn keep_token(&self) -> Renewal {
        let client = self.with_wrap_ttl("");
        let expiry = Expiry::default();
        Renewal::start(expiry.clone(), async move {
            let mut failures = 0;
            loop {
                let auth = match client.token_auth().renew_self().await {
                    // Batch tokens, and those that do not expire.
                    Err(error) if !error.kind().is_transient() => look_up(&client).await,
                    renewed => renewed.map_err(SdkError::from),
                };
                match auth {
                    Ok(auth) => {
                        return Lifetime::of_token(&auth, expiry).keep(&client).await;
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
        let lease = Lease {
            id: secret.lease_id.clone(),
            ttl: secret.lease_duration,
            renewable: secret.renewable,
        };
        Renewal::of(self.with_wrap_ttl(""), Lifetime::of(lease, Moment::now()))
    }

    /// Renews a token that was just issued in the background.
    #[must_use]
    pub fn keep_auth(&self, auth: &Auth) -> Renewal {
        let client = self.with_wrap_ttl("").with_token(auth.client_token.clone());
        Renewal::of(client, Lifetime::of_token(auth, Expiry::default()))
    }
}

/// How long a token or secret lasts.
pub(crate) struct Lifetime {
    /// `None` for the client's token, and for secrets without a lease.
    pub(crate) lease_id: Option<String>,
    /// The namespaces with which the path of the lease's request began, with a trailing slash. Its ID lacks them.
    pub(crate) lease_namespace: String,
    pub(crate) expiry: Expiry,
    granted: Moment,
    /// Zero if it does not expire.
    ttl: Duration,
    renewable: bool,
    /// The part of the TTL after which it is replaced, if it is not renewable.
    pub(crate) threshold: Option<f64>,
}

impl Lifetime {
    /// It cannot be renewed.
    pub(crate) fn fixed(granted: Moment, ttl: Duration, expiry: Expiry) -> Self {
        expiry.set(granted, ttl);
        Self {
            lease_id: None,
            lease_namespace: String::new(),
            expiry,
            granted,
            ttl: ttl.min(TTL_MAX),
            renewable: false,
            threshold: None,
        }
    }

    pub(crate) fn of_token(auth: &Auth, expiry: Expiry) -> Self {
        Self {
            renewable: auth.renewable,
            ..Self::fixed(Moment::now(), Duration::from_secs(auth.lease_duration), expiry)
        }
    }

    pub(crate) fn of(lease: Lease, granted: Moment) -> Self {
        let has_id = !lease.id.is_empty();
        let ttl = Duration::from_secs(lease.ttl.max(has_id.into()));
        Self {
            lease_id: has_id.then_some(lease.id),
            renewable: has_id && lease.renewable,
            ..Self::fixed(granted, ttl, Expiry::default())
        }
    }

    /// Notes the path of the request that has issued the lease. An ID is that path from the mount on, and a random component.
    pub(crate) fn issued_at(mut self, path: &str) -> Self {
        let id = self.lease_id.as_deref().unwrap_or_default();
        let components: Vec<&str> = path.trim_matches('/').split('/').collect();
        let count = components.len().saturating_sub(id.matches('/').count());
        if let Some((namespaces, [mount, ..])) = components.split_at_checked(count)
            && id.split('/').next() == Some(mount)
        {
            self.lease_namespace = namespaces.iter().flat_map(|name| [name, "/"]).collect();
        }
        self
    }

    /// Renews until it is time for a replacement.
    pub(crate) async fn keep(&mut self, client: &Client) -> RenewalEnd {
        let mut longest = self.ttl;
        while !self.ttl.is_zero() {
            let wait = match self.threshold.filter(|_| !self.renewable) {
                Some(part) => {
                    self.ttl.mul_f64(part) * 4 / 5 + half_random(self.ttl.mul_f64(part) / 5)
                }
                // After 50 to 65 % of the TTL: clients that started together spread out, and the rest covers an outage.
                None => self.ttl * 35 / 100 + half_random(self.ttl * 3 / 10),
            };
            self.granted.passed_by(wait).await;
            if !self.renewable {
                return RenewalEnd::Expiring;
            }
            // After a step of the wall clock, it only seems to have expired.
            let left = (self.ttl * 9 / 10).checked_sub(self.granted.elapsed());
            match timeout(left.unwrap_or(OUTAGE_WAIT), self.renew(client)).await {
                Ok(Ok(())) if self.ttl * 2 > longest => longest = longest.max(self.ttl),
                Ok(Ok(())) => return RenewalEnd::Expiring,
                Ok(Err(error)) => return RenewalEnd::Refused(error),
                Err(_) => return RenewalEnd::Outage,
            }
        }
        pending().await
    }

    async fn renew(&mut self, client: &Client) -> Result<(), SdkError> {
        let (request, part) = match &self.lease_id {
            Some(id) => (
                Request::post(
                    &format!("{}sys/leases/renew", self.lease_namespace),
                    json!({ "lease_id": id }),
                ),
                "/lease_duration",
            ),
            None => (Request::post("auth/token/renew-self", json!({})), "/auth/lease_duration"),
        };
        let mut failures = 0;
        loop {
            match client.granted(request.clone().repeatable(), part).await {
                Ok((seconds, grant)) => {
                    // The server rounds the last second down.
                    self.ttl =
                        Duration::from_secs(seconds).clamp(Duration::from_millis(500), TTL_MAX);
                    self.granted = grant.asked;
                    self.expiry.set(self.granted, self.ttl);
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::InvalidToken => {
                    self.expiry.end_now();
                    return Err(error);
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
