//! Live values that expire: accounts and certificates.

use super::value::{Live, LiveSource};
use crate::client::Client;
use crate::expiry::{Expiry, Moment};
use crate::leases::Lease;
use crate::renew::Lifetime;
use crate::request::Request;
use crate::retry::half_random;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::token::Token;
use crate::typed::decode;
use serde_json::Value as Json;
use std::time::{Duration, SystemTime};
use tokio::time::sleep;

type BodyDecoder<T> = fn(&Json) -> Result<T, SdkError>;

pub(crate) struct IssuedSource<T> {
    client: Client,
    request: Request,
    decode: BodyDecoder<T>,
    lifetime: Lifetime,
    /// The lease ends with this token.
    owner: Option<Token>,
    /// For a certificate, the path that shows its revocation.
    status_path: Option<String>,
}

impl<T: Send + Sync + 'static> IssuedSource<T> {
    pub(crate) async fn start(
        client: &Client,
        request: Request,
        decode: BodyDecoder<T>,
    ) -> Result<Live<T>, SdkError> {
        // If an answer is lost, nobody knows that secret, and it expires.
        let request = request.repeatable();
        let source = Self {
            client: client.with_wrap_ttl(""),
            request,
            decode,
            lifetime: Lifetime::of(Lease::default(), Moment::now()),
            owner: None,
            status_path: None,
        };
        Live::start(client, source).await
    }

    fn check(&self) -> RevocationCheck {
        RevocationCheck {
            client: self.client.clone(),
            lease_id: self.lifetime.lease_id.clone(),
            status_path: self.status_path.clone(),
            expiry: self.lifetime.expiry.clone(),
        }
    }
}

impl<T: Send + Sync + 'static> LiveSource for IssuedSource<T> {
    type Value = T;

    async fn fetch(&mut self) -> Result<Option<T>, SdkError> {
        let (body, grant) = self
            .client
            .granted::<Json>(self.request.clone(), "")
            .await?;
        let mut lifetime = Lifetime::of(decode(&body)?, grant.asked);
        if let (None, Some(end)) = (&lifetime.lease_id, body["data"]["expiration"].as_u64()) {
            let left = Duration::from_secs(end)
                .saturating_sub(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
            if left.is_zero() {
                return Err(SdkError::new(
                    ErrorKind::Config,
                    "the new certificate has already expired; check this machine's clock",
                ));
            }
            lifetime = Lifetime::fixed(Moment::now(), left, Expiry::default());
        }
        self.owner = grant.token.filter(|_| lifetime.lease_id.is_some());
        self.lifetime = lifetime;
        let certificate = self
            .request
            .path
            .rsplit_once("/issue/")
            .zip(body["data"]["serial_number"].as_str());
        self.status_path = certificate.map(|((mount, _), serial)| format!("{mount}/cert/{serial}"));
        (self.decode)(&body).map(Some)
    }

    async fn outdated(&mut self) {
        let (client, check) = (&self.client, self.check());
        tokio::select! {
            _ = self.lifetime.keep(client) => {}
            () = client.token_replaced(self.owner.as_ref()) => {}
            () = check.revoked() => {}
        }
    }

    fn ends(&self) -> Vec<Expiry> {
        let token = self
            .owner
            .as_ref()
            .and_then(|token| self.client.expiry_of(token));
        token
            .into_iter()
            .chain([self.lifetime.expiry.clone()])
            .collect()
    }

    fn revocation_check(&self) -> Option<RevocationCheck> {
        Some(self.check())
    }
}

/// No event reports the revocation of a lease, a token or a certificate.
pub(super) struct RevocationCheck {
    client: Client,
    lease_id: Option<String>,
    status_path: Option<String>,
    expiry: Expiry,
}

impl RevocationCheck {
    /// Asks the cluster, and ends the value if it is revoked.
    pub(super) async fn is_revoked(&self) -> bool {
        drop(self.look_up().await);
        self.expiry.has_passed()
    }

    async fn revoked(mut self) {
        while !self.expiry.has_passed() {
            sleep(half_random(self.client.shared.poll_interval)).await;
            if self
                .look_up()
                .await
                .is_err_and(|error| !error.kind().is_transient())
            {
                // Its role has `no_store`.
                self.status_path = None;
            }
        }
    }

    /// Fails if the status of the certificate cannot be read.
    async fn look_up(&self) -> Result<(), SdkError> {
        if let Some(id) = &self.lease_id
            && let Err(error) = self.client.leases().time_left(id).await
            && matches!(
                error.kind(),
                ErrorKind::InvalidRequest | ErrorKind::InvalidToken
            )
        {
            self.expiry.end_now();
        } else if let Some(path) = &self.status_path
            && self
                .client
                .typed::<u64>(Request::get(path), "/data/revocation_time")
                .await?
                > 0
        {
            self.expiry.end_now();
        }
        Ok(())
    }
}
