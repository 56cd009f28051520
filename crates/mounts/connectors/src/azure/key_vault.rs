//! Secrets and keys in Azure Key Vault.

use super::{Client, KNOWN_WITHIN, Tenant, error_of, escape, pause, text};
use crate::http::Error;
use crate::not_found;
use crate::secret_store::{self, Content, Secrets};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqwest::Method;
use serde_json::{Value as Json, json};
use std::time::Instant;
use zeroize::Zeroizing;

const VERSION: &str = "api-version=7.4";

/// Maximum number of pages of 25 secrets per listing of Azure Key Vault.
const PAGES_MAX: usize = 4000;

impl Tenant {
    /// Authenticates for the vault with this address.
    pub async fn key_vault<'a>(&'a self, vault: &'a str) -> Result<Client<'a>, Error> {
        self.client_for(self.cloud.vault, vault).await
    }
}

fn path(name: &str) -> String {
    format!("/secrets/{}?{VERSION}", escape(name))
}

impl Client<'_> {
    /// The names of all secrets of a vault, and whether each is enabled.
    pub async fn secret_names(&self) -> Result<Vec<(String, bool)>, Error> {
        let mut names = Vec::new();
        let mut next = format!("/secrets?{VERSION}");
        for _ in 0..PAGES_MAX {
            let page = self.read(&next).await?;
            let all = page["value"].as_array().ok_or_else(|| self.malformed())?;
            names.extend(all.iter().filter_map(|secret| {
                let (_, name) = secret["id"].as_str()?.rsplit_once('/')?;
                Some((name.to_owned(), secret["attributes"]["enabled"] != false))
            }));
            match self.next_page(&page)? {
                Some(path) => next = path,
                None => return Ok(names),
            }
        }
        Err(self.malformed())
    }

    /// The current value of a secret; `None` if there is none.
    pub async fn secret(&self, name: &str) -> Result<Option<Zeroizing<String>>, Error> {
        let answer = self.call(Method::GET, &path(name), None).await?;
        if not_found::in_azure(&answer) {
            return Ok(None);
        }
        let mut found: Json = answer.accepted()?.json()?;
        match found["value"].take() {
            Json::String(value) => Ok(Some(Zeroizing::new(value))),
            _ => Err(self.malformed()),
        }
    }

    /// Starts to recover a deleted secret.
    async fn recover(&self, name: &str) -> Result<(), secret_store::Error> {
        let path = format!("/deletedsecrets/{}/recover?{VERSION}", escape(name));
        // Key Vault requires a `Content-Length`.
        let answer = self.call(Method::POST, &path, Some(&json!({}))).await?;
        match answer.status {
            403 => Err(secret_store::Error::Value(
                "Key Vault has a deleted secret with this name; allow the identity to recover secrets, or purge that secret",
            )),
            // Somebody else is recovering or purging it.
            404 | 409 => Ok(()),
            _ => Ok(answer.accepted().map(drop)?),
        }
    }

    /// The current version of a key.
    pub(crate) async fn key_version(&self, name: &str) -> Result<String, Error> {
        let path = format!("/keys/{}?{VERSION}", escape(name));
        let id = text(&self.read(&path).await?["key"], "kid");
        let (_, version) = id.rsplit_once('/').ok_or_else(|| self.malformed())?;
        Ok(version.to_owned())
    }

    /// Encrypts or decrypts bytes with a version of an RSA key. `action` is `wrapkey` or `unwrapkey`.
    pub(crate) async fn use_key(
        &self,
        name: &str,
        version: &str,
        action: &str,
        bytes: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let (name, version) = (escape(name), escape(version));
        let path = format!("/keys/{name}/{version}/{action}?{VERSION}");
        let body = json!({ "alg": "RSA-OAEP-256", "value": URL_SAFE_NO_PAD.encode(bytes) });
        let request = self.request(Method::POST, &path).json(&body).idempotent();
        let answer: Json = self.send(request).await?.accepted()?.json()?;
        let value = answer["value"].as_str().unwrap_or_default();
        let bytes = URL_SAFE_NO_PAD.decode(value.trim_end_matches('=')).ok();
        bytes.filter(|bytes| !bytes.is_empty()).map(Zeroizing::new).ok_or_else(|| self.malformed())
    }
}

impl Secrets for Client<'_> {
    async fn read(&self, name: &str) -> Result<Content, secret_store::Error> {
        Ok(self.secret(name).await?.map_or(Content::Absent, Content::Value))
    }

    /// A deleted secret keeps its name for up to 90 days, so it is recovered and gets a new version.
    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        _: bool,
    ) -> Result<Content, secret_store::Error> {
        let body = json!({ "value": value.as_str(), "tags": { "managed-by": "holdfast" } });
        let started = Instant::now();
        while started.elapsed() < KNOWN_WITHIN {
            let answer = self.call(Method::PUT, &path(name), Some(&body)).await?;
            match text(&error_of(&answer)["innererror"], "code").as_str() {
                "ObjectIsDeletedButRecoverable" => self.recover(name).await?,
                "ObjectIsBeingDeleted" | "ObjectIsBeingRecovered" => {}
                _ => {
                    answer.accepted()?;
                    return Ok(Content::Value(value.clone()));
                }
            }
            pause().await;
        }
        Err(secret_store::Error::Value(
            "Key Vault is still deleting or recovering a secret with this name; try again with --force",
        ))
    }

    async fn delete(&self, name: &str) -> Result<(), secret_store::Error> {
        Ok(Client::delete(self, &path(name)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Client, Cloud, Tenant};
    use holdfast_cloud::azure::{Source, Token};
    use std::sync::Arc;
    use zeroize::Zeroizing;

    #[test]
    fn only_links_to_the_vault_are_followed() {
        let tenant = Tenant {
            id: String::new(),
            client_id: String::new(),
            client_secret: Zeroizing::default(),
            cloud: Cloud::of_vault(""),
            endpoint: String::new(),
            ca_pem: String::new(),
        };
        let client = Client {
            tenant: &tenant,
            base_url: "https://Name.vault.azure.net",
            token: Arc::new(Token::parse(br#"{"access_token": "a"}"#, Source::Secret).unwrap()),
        };
        let path = |link| client.own_path(link);
        let next = path("https://name.vault.azure.net:443/secrets?a=1&$skiptoken=x");
        assert_eq!(next.as_deref(), Some("/secrets?a=1&$skiptoken=x"));
        assert_eq!(path("https://name.vault.azure.net.example/secrets"), None);
        assert_eq!(path("http://name.vault.azure.net/secrets"), None);
    }

    #[test]
    fn address_of_a_vault_names_its_cloud() {
        for (url, cloud) in [
            ("https://a.vault.azure.net/", ""),
            ("https://a.vault.usgovcloudapi.net", "AzureUSGovernmentCloud"),
            ("https://a.vault.azure.cn", "AzureChinaCloud"),
        ] {
            assert_eq!(Some(Cloud::of_vault(url)), Cloud::named(cloud), "{url}");
        }
    }
}
