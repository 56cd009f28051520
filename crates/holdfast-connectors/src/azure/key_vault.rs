//! Secrets in Azure Key Vault.

use super::{Api, Client, Tenant, escape};
use crate::http::Error;
use crate::not_found;
use crate::secret_store::{self, Content, Secrets};
use reqwest::Method;
use serde_json::{Value as Json, json};
use url::{Position, Url};
use zeroize::Zeroizing;

const VERSION: &str = "api-version=7.4";

/// Maximum number of pages of 25 secrets per listing of Azure Key Vault.
const PAGES_MAX: usize = 4000;

impl Tenant {
    /// Authenticates for the vault with this address.
    ///
    /// # Errors
    /// When Microsoft does not answer, or refuses the secret.
    pub async fn key_vault<'a>(&'a self, vault: &'a str) -> Result<Client<'a>, Error> {
        Ok(Client {
            base: vault.trim_end_matches('/'),
            ..self.client(Api::Vault).await?
        })
    }
}

fn path(name: &str) -> String {
    format!("/secrets/{}?{VERSION}", escape(name))
}

impl Client<'_> {
    /// The names of all secrets of a vault, and whether each is enabled.
    ///
    /// # Errors
    /// When Azure does not answer, or refuses.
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
            match page["nextLink"].as_str().filter(|link| !link.is_empty()) {
                Some(link) => next = self.own_path(link).ok_or_else(|| self.malformed())?,
                None => return Ok(names),
            }
        }
        Err(self.malformed())
    }

    /// The path of a link to this vault. Only the vault itself gets the token. Azure adds the port to links.
    fn own_path(&self, link: &str) -> Option<String> {
        let (own, link) = (Url::parse(self.base).ok()?, Url::parse(link).ok()?);
        let path = link[Position::BeforePath..Position::AfterQuery]
            .strip_prefix(own.path().trim_end_matches('/'))?;
        (own.origin() == link.origin() && path.starts_with('/')).then(|| path.to_owned())
    }

    /// The current value of a secret; `None` if there is none.
    ///
    /// # Errors
    /// When Azure does not answer, or refuses.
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
}

impl Secrets for Client<'_> {
    async fn read(&self, name: &str) -> Result<Content, secret_store::Error> {
        Ok(self
            .secret(name)
            .await?
            .map_or(Content::Absent, Content::Value))
    }

    async fn write(
        &self,
        name: &str,
        value: &Zeroizing<String>,
        _: bool,
    ) -> Result<Content, secret_store::Error> {
        let body = json!({ "value": value.as_str(), "tags": { "managed-by": "holdfast" } });
        let answer = self.call(Method::PUT, &path(name), Some(&body)).await?;
        answer.accepted()?;
        Ok(Content::Value(value.clone()))
    }

    async fn delete(&self, name: &str) -> Result<(), secret_store::Error> {
        Ok(Client::delete(self, &path(name)).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Client, Cloud, Tenant};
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
            base: "https://Name.vault.azure.net",
            token: Zeroizing::default(),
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
            (
                "https://a.vault.usgovcloudapi.net",
                "AzureUSGovernmentCloud",
            ),
            ("https://a.vault.azure.cn", "AzureChinaCloud"),
        ] {
            assert_eq!(Some(Cloud::of_vault(url)), Cloud::named(cloud), "{url}");
        }
    }
}
