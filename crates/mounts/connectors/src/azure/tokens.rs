//! Access tokens: those of a client secret, those of this process's identity, and those that clients present.

use super::{Cloud, Tenant, escape, text};
use crate::documents::Document;
use crate::http::{Error, Request, is_protected};
use crate::jwt::{self, Claims, Keys};
use crate::outbound::{self, Filter};
use holdfast_cloud::azure::{Chain, Source, Token, Wanted};
use holdfast_cloud::{Cache, Expiring};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use url::Url;

static CHAIN: OnceLock<Chain> = OnceLock::new();

/// The tokens of client secrets, by the hash of their request. An asker gets one only if it has the secret and could
/// have sent the request itself.
static GRANTED: Cache<([u8; 32], Filter), Token, Error> = Cache::new(Duration::ZERO);

/// Lets this process use the identity in its environment. Only the program calls this, so tests,
/// simulations and fuzzers never find a developer's credentials or ask a metadata service.
pub fn enable_identity() {
    CHAIN.get_or_init(|| Chain::of_process().with_client(outbound::send_for_identity));
}

/// Whether Microsoft serves the API with this audience at a URL. Each key vault has a subdomain.
/// A path or a query could turn a request into any other.
fn is_of_cloud(audience: &str, url: &Url) -> bool {
    let domain = audience.trim_start_matches("https://");
    let rest = url.host_str().and_then(|host| host.strip_suffix(domain));
    let is_bare = url.path() == "/" && url.query().is_none() && url.fragment().is_none();
    url.scheme() == "https"
        && is_bare
        && rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// `is_trusted` says whether the cloud itself serves `url`, to which the token will be sent.
async fn token_of_chain(
    wanted: &Wanted,
    url: &Url,
    is_trusted: bool,
) -> Result<Arc<Expiring<Token>>, Error> {
    let host = url.host_str().unwrap_or_default();
    let failed = |why: &str| Error::Failed { host: host.to_owned(), why: why.to_owned() };
    outbound::check_identity(host, is_trusted).map_err(failed)?;
    let chain = CHAIN.get().ok_or_else(|| {
        failed("there is no client secret, and this process has no Azure identity")
    })?;
    chain.token(wanted).await.map_err(|why| failed(&why.to_string()))
}

impl Cloud {
    /// A token of the process for the storage account at `url`.
    pub(crate) async fn storage_token(
        &self,
        url: &Url,
        client_id: &str,
        only_managed: bool,
    ) -> Result<Arc<Expiring<Token>>, Error> {
        let wanted = Wanted {
            resource: "https://storage.azure.com".to_owned(),
            authority: self.login,
            client_id: client_id.to_owned(),
            only_managed,
            ..Wanted::default()
        };
        token_of_chain(&wanted, url, is_of_cloud(self.blobs, url)).await
    }
}

impl Tenant {
    /// A token with this audience, for requests to `base_url`.
    pub(super) async fn token(
        &self,
        audience: &str,
        base_url: &str,
    ) -> Result<Arc<Expiring<Token>>, Error> {
        if self.client_secret.is_empty() {
            return self.token_of_process(audience, base_url).await;
        }
        let url = self.entra_url("oauth2/v2.0/token");
        let scope = format!("{audience}/.default");
        let form = [
            ("grant_type", "client_credentials"),
            ("client_id", self.client_id.as_str()),
            ("client_secret", self.client_secret.as_str()),
            ("scope", scope.as_str()),
        ];
        let hash: [u8; 32] = Sha256::digest(json!([url, form, self.ca_pem]).to_string()).into();
        let request = Request::post(url).trust(&self.ca_pem).form(&form);
        let fetch = Box::pin(async {
            let answer = request.idempotent().send().await?.accepted()?;
            Token::parse(&answer.body, Source::Secret).ok_or_else(|| self.malformed())
        });
        let key = (hash, Filter::current()?);
        GRANTED.get(key, fetch).await
    }

    /// The process's credentials go to the cloud's Entra ID, never to `endpoint`.
    async fn token_of_process(
        &self,
        audience: &str,
        base_url: &str,
    ) -> Result<Arc<Expiring<Token>>, Error> {
        let url = Url::parse(base_url).ok().filter(|_| is_protected(base_url)).ok_or(Error::Url)?;
        // With its own CA, a mount would accept another server under the cloud's name.
        let is_trusted = is_of_cloud(audience, &url) && self.ca_pem.is_empty();
        let wanted = Wanted {
            resource: audience.to_owned(),
            authority: self.cloud.login,
            tenant_id: self.id.clone(),
            client_id: self.client_id.clone(),
            ..Wanted::default()
        };
        token_of_chain(&wanted, &url, is_trusted).await
    }

    /// The claims of a token that Entra ID has issued for this tenant; `None` for any other. The caller must check the
    /// audience and the times.
    pub async fn verify(&self, token: &str) -> Result<Option<Claims>, Error> {
        let document = |url: String| Document { url, ca_pem: self.ca_pem.clone() };
        let pick = |json: &Json| {
            let (issuer, keys) = (text(json, "issuer"), text(json, "jwks_uri"));
            (!issuer.is_empty() && is_protected(&keys)).then_some((issuer, keys))
        };
        let metadata = document(self.entra_url(".well-known/openid-configuration"));
        let (issuer, keys) = metadata.find(pick).await?.ok_or_else(|| self.malformed())?;
        let (keys, algorithms) = (Keys::Set(document(keys)), ["RS256".to_owned()]);
        let claims = jwt::verify(token, &keys, &algorithms).await?;
        // All tenants have the same keys.
        Ok(claims.filter(|claims| claims.get("iss").is_some_and(|named| *named == issuer)))
    }

    fn entra_url(&self, path: &str) -> String {
        let base_url = self.address_of(self.cloud.login);
        format!("{base_url}/{}/{path}", escape(&self.id))
    }

    fn malformed(&self) -> Error {
        Error::Malformed { host: self.address_of(self.cloud.login).to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_of_an_api_belong_to_the_cloud() {
        for (url, expected) in [
            ("https://acme.vault.azure.net", true),
            ("https://Acme.Vault.azure.net:443/", true),
            ("http://acme.vault.azure.net", false),
            ("https://acme.vault.azure.net/keys/unseal", false),
            ("https://acme.vault.azure.net?", false),
            ("https://acmevault.azure.net", false),
            ("https://acme.vault.azure.net.example", false),
            ("https://acme.vault.azure.net@host.example", false),
            ("https://acme.azurewebsites.net", false),
        ] {
            let found = is_of_cloud("https://vault.azure.net", &Url::parse(url).unwrap());
            assert_eq!(found, expected, "{url}");
        }
        let graph = "https://graph.microsoft.com";
        assert!(is_of_cloud(graph, &Url::parse(graph).unwrap()));
    }
}
