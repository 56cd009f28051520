//! Asks the cluster whether a lease, a token or a certificate was revoked, which no event reports.
//!
//! Invariant: an outage, or a lack of permission to ask, is never taken for a revocation.

use crate::certificate_check::{CertificateCheck, SshCheck, Verdict};
use crate::client::Client;
use crate::expiry::Expiry;
use crate::lock;
use crate::request::{Consistency, Request};
use crate::retry::half_random;
use crate::sdk_error::{ErrorKind, SdkError};
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

/// A TTL of zero shows a revocation only if at least this much should be left: servers round it down.
const TTL_MARGIN: Duration = Duration::from_secs(2);

/// Clones share what they have learned.
#[derive(Clone)]
pub(crate) struct RevocationCheck {
    pub(crate) client: Client,
    pub(crate) lease_id: Option<String>,
    /// See [`crate::renew::Lifetime::lease_namespace`].
    pub(crate) lease_namespace: String,
    /// Whether the client's token is what is checked.
    pub(crate) is_token: bool,
    pub(crate) certificate: Option<Arc<Mutex<CertificateCheck>>>,
    pub(crate) ssh: Option<SshCheck>,
    /// A revocation ends it.
    pub(crate) expiry: Expiry,
    pub(crate) has_warned: Arc<AtomicBool>,
}

impl RevocationCheck {
    pub(crate) fn new(client: Client, expiry: Expiry) -> Self {
        Self {
            client,
            lease_id: None,
            lease_namespace: String::new(),
            is_token: false,
            certificate: None,
            ssh: None,
            expiry,
            has_warned: Arc::default(),
        }
    }

    /// Asks the cluster whether it has to be replaced.
    pub(crate) async fn is_revoked(&self) -> bool {
        let verdict = match self.has_ended().await {
            true => Verdict::Revoked,
            false => self.check_certificate().await,
        };
        if verdict == Verdict::Revoked {
            self.expiry.end_now();
        }
        verdict != Verdict::Valid || self.expiry.has_passed()
    }

    /// Waits until it has to be replaced.
    pub(crate) async fn revoked(&self, interval: Duration) {
        loop {
            sleep(half_random(interval)).await;
            if self.is_revoked().await {
                return;
            }
        }
    }

    async fn has_ended(&self) -> bool {
        let request = match &self.lease_id {
            Some(id) => Request::post(
                &format!("{}sys/leases/lookup", self.lease_namespace),
                json!({ "lease_id": id }),
            ),
            None if self.is_token => Request::get("auth/token/lookup-self"),
            None => return false,
        };
        let request = request.repeatable().consistency(Consistency::Linearizable);
        match self.client.typed::<Json>(request, "/data").await {
            // The lease remains until its secret is removed from the other system.
            Ok(data) => {
                data["ttl"].as_i64().is_some_and(|ttl| ttl <= 0)
                    && self.expiry.time_left() > Some(TTL_MARGIN)
            }
            Err(error) => {
                if error.kind() == ErrorKind::PermissionDenied
                    && !self.has_warned.swap(true, Ordering::Relaxed)
                {
                    let namespace = &self.lease_namespace;
                    tracing::warn!(%error, namespace, "lookup is denied, so a revocation goes unnoticed");
                }
                shows_end(&error)
            }
        }
    }

    async fn check_certificate(&self) -> Verdict {
        if let Some(ssh) = &self.ssh
            && ssh.is_superseded(&self.client).await
        {
            return Verdict::Superseded;
        }
        let Some(shared) = &self.certificate else {
            return Verdict::Valid;
        };
        let mut check = lock(shared).clone();
        let verdict = check.run(&self.client).await;
        *lock(shared) = check;
        verdict.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot check a certificate");
            Verdict::Valid
        })
    }
}

/// Whether the error of a lookup or renewal says that the lease or its token is gone. The error page of a proxy does not.
pub(crate) fn shows_end(error: &SdkError) -> bool {
    match error.downcast_ref() {
        Some(crate::CallError::Refused(refusal)) if refusal.status == 400 => {
            refusal.errors.iter().any(|text| text.contains("lease"))
        }
        _ => error.kind() == ErrorKind::InvalidToken,
    }
}
