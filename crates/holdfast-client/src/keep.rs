//! Renews whatever a response has issued, and notices its revocation. For programs that do not know the routes that they
//! call, such as the agent.

use crate::certificate_check::{CertificateCheck, IssuingPath, SshCheck, Verdict};
use crate::client::Client;
use crate::conversions::decode;
use crate::envelope::{Auth, Response};
use crate::error::CallError;
use crate::expiry::Expiry;
use crate::renew::{Lifetime, Renewal, RenewalEnd};
use crate::request::Request;
use crate::revocation::{RevocationCheck, shows_end};
use crate::send::parse;
use serde_json::{Value as Json, json};
use std::future::pending;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How [`Client::call_and_keep`] keeps a secret.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct KeepOptions {
    /// Maximum interval between the checks for a revocation; `None` for no checks. Tokens with limited uses do not look
    /// leases up.
    pub check_interval: Option<Duration>,
    /// The part of its TTL, above 0 and up to 1, after which a lease that cannot be renewed ends; a little over half by
    /// default.
    pub threshold: Option<f64>,
}

/// What a PKI mount says about a certificate that was issued earlier.
pub enum CertificateStanding {
    /// Nothing speaks against it.
    Trusted(Renewal),
    /// Its issuer is valid, but not the default or the one in the path. Either that was replaced, or the role names it.
    OtherIssuer(Renewal),
    /// It is revoked, or its issuer is deleted or revoked.
    Distrusted,
}

impl Client {
    /// Whether the client has seen a token of its own with a limited number of uses, which polling would spend.
    #[must_use]
    pub fn has_limited_token(&self) -> bool {
        self.shared.has_limited_token.load(Ordering::Relaxed)
    }

    /// Like [`Self::call`]. If the response has a lease, a token or a certificate, the renewal ends when that has to be
    /// replaced. For a certificate without a lease, it does not look at the dates.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn call_and_keep(
        &self,
        request: Request,
        options: KeepOptions,
    ) -> Result<(Response, Option<Renewal>), CallError> {
        let client = self.with_wrap_ttl("");
        let path = IssuingPath::of(&request).filter(|_| options.check_interval.is_some());
        // Before the request, or a replacement just after it would look like a role that names its issuer.
        let named = match &path {
            Some(path) => path.named_issuer(&client).await,
            None => None,
        };
        let (raw, _) = self.exchange(&request).await?;
        let asked = raw.asked;
        let response = parse(raw)?;
        let body = response.body.as_ref().unwrap_or(&Json::Null);
        let (lifetime, mut check) = match decode::<Auth>(&body["auth"]) {
            Ok(auth) if auth.lease_duration > 0 => {
                let lifetime = Lifetime::of_token(&auth, Expiry::default());
                let client = client.with_token(auth.client_token);
                let mut check = RevocationCheck::new(client, lifetime.expiry.clone());
                check.is_token = body["auth"]["num_uses"].as_i64().unwrap_or(0) == 0;
                (Some(lifetime), check)
            }
            _ => {
                let lifetime =
                    Lifetime::of(decode(body).unwrap_or_default(), asked).issued_at(&request.path);
                let lifetime = lifetime.lease_id.is_some().then_some(lifetime);
                let expiry = lifetime.as_ref().map(|own| own.expiry.clone());
                let mut check = RevocationCheck::new(client, expiry.unwrap_or_default());
                if let Some(own) = lifetime.as_ref().filter(|_| !self.has_limited_token()) {
                    check.lease_id.clone_from(&own.lease_id);
                    check.lease_namespace.clone_from(&own.lease_namespace);
                }
                (lifetime, check)
            }
        };
        let certificate = path.and_then(|path| CertificateCheck::new(path, &body["data"], named));
        check.certificate = certificate.map(|check| Arc::new(Mutex::new(check)));
        check.ssh = SshCheck::new(&request.path, &body["data"])
            .filter(|_| options.check_interval.is_some());
        let is_issued = lifetime.is_some() || check.certificate.is_some() || check.ssh.is_some();
        Ok((response, is_issued.then(|| keep(lifetime, check, options))))
    }

    /// Checks a certificate in PEM that a path such as `pki/issue/web` has issued earlier, and goes on as
    /// [`Self::call_and_keep`] does.
    ///
    /// # Errors
    /// When the cluster is unavailable.
    pub async fn keep_certificate(
        &self,
        path: &str,
        pem: &str,
        options: KeepOptions,
    ) -> Result<CertificateStanding, CallError> {
        let mut check = RevocationCheck::new(self.with_wrap_ttl(""), Expiry::default());
        let data = json!({ "certificate": pem });
        let own =
            IssuingPath::parse(path).and_then(|path| CertificateCheck::new(path, &data, None));
        let mut has_other_issuer = false;
        if let Some(mut own) = own {
            match own.run(&check.client).await {
                Ok(Verdict::Revoked | Verdict::Superseded) => {
                    return Ok(CertificateStanding::Distrusted);
                }
                Err(error) if error.kind().is_transient() => return Err(error),
                Ok(Verdict::Valid) | Err(_) => has_other_issuer = own.has_other_issuer(),
            }
            check.certificate = Some(Arc::new(Mutex::new(own)));
        }
        let renewal = keep(None, check, options);
        Ok(match has_other_issuer {
            true => CertificateStanding::OtherIssuer(renewal),
            false => CertificateStanding::Trusted(renewal),
        })
    }
}

fn keep(lifetime: Option<Lifetime>, check: RevocationCheck, options: KeepOptions) -> Renewal {
    Renewal::start(check.expiry.clone(), async move {
        let renew = async {
            let Some(mut lifetime) = lifetime else {
                return pending().await;
            };
            lifetime.threshold = options.threshold.filter(|part| *part > 0.0 && *part <= 1.0);
            lifetime.keep(&check.client).await
        };
        let revoked = async {
            match options.check_interval {
                Some(interval) => check.revoked(interval).await,
                None => pending().await,
            }
        };
        let end = tokio::select! {
            end = renew => end,
            () = revoked => RenewalEnd::Revoked,
        };
        if matches!(&end, RenewalEnd::Refused(error) if shows_end(error)) {
            check.expiry.end_now();
        }
        end
    })
}
