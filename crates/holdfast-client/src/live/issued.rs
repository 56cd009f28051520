//! Live values that expire: accounts and certificates.

use super::value::{Live, LiveSource};
use crate::client::Client;
use crate::renew::Lifetime;
use crate::request::Request;
use crate::retry::half_random;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::token::Token;
use crate::typed::decode;
use serde_json::Value as Json;
use std::time::SystemTime;
use tokio::time::{Instant, sleep};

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
            lifetime: Lifetime::new(0, false),
            owner: None,
            status_path: None,
        };
        Live::start(client, source).await
    }
}

impl<T: Send + Sync + 'static> LiveSource for IssuedSource<T> {
    type Value = T;

    async fn fetch(&mut self) -> Result<Option<T>, SdkError> {
        self.owner = self.client.current_token();
        let body: Json = self.client.typed(self.request.clone(), "").await?;
        self.lifetime = Lifetime::of(decode(&body)?);
        if let (None, Some(end)) = (&self.lifetime.lease_id, body["data"]["expiration"].as_u64()) {
            let now = SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs();
            if end <= now {
                return Err(SdkError::new(
                    ErrorKind::Config,
                    "the new certificate has already expired; check this machine's clock",
                ));
            }
            self.lifetime = Lifetime::new(end - now, false);
        }
        let certificate = self
            .request
            .path
            .rsplit_once("/issue/")
            .zip(body["data"]["serial_number"].as_str());
        self.status_path = certificate.map(|((mount, _), serial)| format!("{mount}/cert/{serial}"));
        (self.decode)(&body).map(Some)
    }

    async fn outdated(&mut self) {
        let (client, lease_id) = (&self.client, self.lifetime.lease_id.clone());
        tokio::select! {
            _ = self.lifetime.keep(client) => {}
            () = client.token_replaced(self.owner.as_ref()), if lease_id.is_some() => {}
            () = revoked(client, lease_id.as_deref(), self.status_path.as_deref()) => {}
        }
    }

    fn end(&self) -> Option<Instant> {
        self.lifetime.end()
    }
}

/// No event reports the revocation of a lease, a token or a certificate.
async fn revoked(client: &Client, lease_id: Option<&str>, mut status_path: Option<&str>) {
    loop {
        sleep(half_random(client.shared.poll_interval)).await;
        if let Some(id) = lease_id
            && let Err(error) = client.leases().time_left(id).await
            && matches!(
                error.kind(),
                ErrorKind::InvalidRequest | ErrorKind::InvalidToken
            )
        {
            return;
        }
        if let Some(path) = status_path {
            match client
                .typed(Request::get(path), "/data/revocation_time")
                .await
            {
                Ok(1_u64..) => return,
                // Its role has `no_store`.
                Err(error) if !error.kind().is_transient() => status_path = None,
                _ => {}
            }
        }
    }
}
