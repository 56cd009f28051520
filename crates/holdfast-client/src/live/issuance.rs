//! Live values that expire: accounts and certificates.

use super::value::{Live, LiveSource};
use crate::certificate_check::{CertificateCheck, IssuingPath};
use crate::client::Client;
use crate::conversions::decode;
use crate::expiry::{Expiry, Moment};
use crate::leases::Lease;
use crate::renew::Lifetime;
use crate::request::Request;
use crate::revocation::RevocationCheck;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::token::Token;
use serde_json::Value as Json;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

type BodyDecoder<T> = fn(&Json) -> Result<T, SdkError>;

pub(crate) struct IssuedSource<T> {
    client: Client,
    request: Request,
    decode: BodyDecoder<T>,
    lifetime: Lifetime,
    /// The lease ends with this token.
    owner: Option<Token>,
    certificate: Option<Arc<Mutex<CertificateCheck>>>,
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
            certificate: None,
        };
        Live::start(client, source).await
    }

    fn check(&self) -> RevocationCheck {
        RevocationCheck {
            lease_id: self.lifetime.lease_id.clone(),
            lease_namespace: self.lifetime.lease_namespace.clone(),
            certificate: self.certificate.clone(),
            ..RevocationCheck::new(self.client.clone(), self.lifetime.expiry.clone())
        }
    }
}

impl<T: Send + Sync + 'static> LiveSource for IssuedSource<T> {
    type Value = T;

    async fn fetch(&mut self) -> Result<Option<T>, SdkError> {
        let path = IssuingPath::of(&self.request);
        let named = match &path {
            Some(path) => path.named_issuer(&self.client).await,
            None => None,
        };
        let (body, grant) = self.client.granted::<Json>(self.request.clone(), "").await?;
        let mut lifetime = Lifetime::of(decode(&body)?, grant.asked).issued_at(&self.request.path);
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
        let certificate = path.and_then(|path| CertificateCheck::new(path, &body["data"], named));
        self.certificate = certificate.map(|check| Arc::new(Mutex::new(check)));
        (self.decode)(&body).map(Some)
    }

    async fn outdated(&mut self) {
        let (client, check) = (&self.client, self.check());
        tokio::select! {
            _ = self.lifetime.keep(client) => {}
            () = client.token_replaced(self.owner.as_ref()) => {}
            () = check.revoked(client.shared.poll_interval) => {}
        }
    }

    fn ends(&self) -> Vec<Expiry> {
        let token = self.owner.as_ref().and_then(|token| self.client.expiry_of(token));
        token.into_iter().chain([self.lifetime.expiry.clone()]).collect()
    }

    fn revocation_check(&self) -> Option<RevocationCheck> {
        Some(self.check())
    }
}
