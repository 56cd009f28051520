//! Keys of service accounts, and their cached access tokens.

use super::AccessToken;
use crate::http::{Error, Request};
use crate::outbound::Filter;
use holdfast_cloud::google::{ALL_APIS, Token};
use holdfast_cloud::{Cache, Expiring};
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use zeroize::Zeroizing;

/// Lifetime of an assertion in seconds. Google accepts up to an hour.
const ASSERTION_S: u64 = 10 * 60;
/// How long to wait for a new key. Less than the time limit of a lookup.
const ACCEPTED_WITHIN: Duration = Duration::from_secs(20);

/// A token is reused only by an asker with the same rules and the same private key. The names of an
/// account and of its key are not secret.
static TOKENS: Cache<([u8; 32], Filter), Token, Error> = Cache::new(Duration::ZERO);

/// A key of a service account. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// The email address of the account.
    pub email: String,
    /// The id of the key.
    pub id: String,
    /// An RSA key as PKCS#1.
    pub der: Zeroizing<Vec<u8>>,
    /// Where tokens are issued.
    pub token_uri: String,
    /// The domain of the APIs; `googleapis.com` except in sovereign clouds.
    pub domain: String,
}

impl Key {
    pub(super) async fn token(&self, ca_pem: &str) -> Result<Arc<Expiring<Token>>, Error> {
        let settings =
            json!([self.email, self.id, self.token_uri, self.domain, ca_pem]).to_string();
        let digest = Sha256::new_with_prefix(settings).chain_update(self.der.as_slice());
        let hash: [u8; 32] = digest.finalize().into();
        let owner = (hash, Filter::current()?);
        TOKENS.get(owner, Box::pin(self.grant(ca_pem))).await
    }

    /// Waits until Google accepts the key. That can take a minute after its upload; this waits for a part of it.
    pub(super) async fn accepted(&self, ca_pem: &str) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            match self.grant(ca_pem).await {
                Err(Error::Refused { .. }) if started.elapsed() < ACCEPTED_WITHIN => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                answer => return answer.map(drop),
            }
        }
    }

    async fn grant(&self, ca_pem: &str) -> Result<Expiring<Token>, Error> {
        let granted = self.access_token(ALL_APIS, ca_pem).await?;
        let expires = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(granted.expires_s));
        let token = Token { secret: granted.token, domain: self.domain.clone() };
        Ok(Expiring::new(token, expires))
    }

    /// A new access token. Spaces separate the scopes.
    pub async fn access_token(&self, scopes: &str, ca_pem: &str) -> Result<AccessToken, Error> {
        #[derive(Deserialize)]
        struct Granted {
            access_token: String,
            expires_in: u64,
        }
        let now_s = get_current_timestamp();
        let claims = json!({
            "iss": self.email, "scope": scopes, "aud": self.token_uri,
            "iat": now_s, "exp": now_s + ASSERTION_S,
        });
        let mut header = Header::new(Algorithm::RS256);
        header.kid = Some(self.id.clone());
        let key = EncodingKey::from_rsa_der(&self.der);
        let assertion =
            encode(&header, &claims, &key).map(Zeroizing::new).map_err(|_| Error::Header)?;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
            ("assertion", assertion.as_str()),
        ];
        let request = Request::post(&self.token_uri).trust(ca_pem).idempotent();
        let answer = request.form(&form).send().await?.accepted()?;
        let granted: Granted = answer.json()?;
        Ok(AccessToken {
            token: Zeroizing::new(granted.access_token),
            expires_s: get_current_timestamp().saturating_add(granted.expires_in),
        })
    }
}
