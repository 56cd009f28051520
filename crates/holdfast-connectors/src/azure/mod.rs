//! Applications of Microsoft Entra ID, their secrets, roles of Azure, and secrets in Azure Key Vault.
//!
//! Microsoft chooses all ids and secrets, so the caller chooses a name for whatever it creates. Everything can be found and
//! removed by that name, whatever was interrupted.

mod graph;
mod key_vault;
mod roles;

pub use graph::{Application, NewSecret};

use crate::http::{Error, Request, Response};
use crate::not_found;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value as Json;
use std::time::{Duration, Instant};
use url::form_urlencoded::byte_serialize;
use zeroize::Zeroizing;

/// How long to wait until all of Microsoft's servers know a new object. Less than the time limit of a lookup.
const KNOWN_WITHIN: Duration = Duration::from_secs(20);

/// The application with which this process authenticates. Has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Tenant {
    /// The tenant's id.
    pub id: String,
    /// The application's client id.
    pub client_id: String,
    /// Its secret.
    pub client_secret: Zeroizing<String>,
    /// The cloud.
    pub cloud: Cloud,
    /// The base URL of all APIs in place of the cloud's; empty for none.
    pub endpoint: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

/// A cloud: the hosts of its APIs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cloud {
    login: &'static str,
    graph: &'static str,
    management: &'static str,
    vault: &'static str,
}

/// The clouds, with the names that Azure's tools use.
const CLOUDS: [(&str, Cloud); 3] = [
    (
        "AzurePublicCloud",
        Cloud {
            login: "https://login.microsoftonline.com",
            graph: "https://graph.microsoft.com",
            management: "https://management.azure.com",
            vault: "https://vault.azure.net",
        },
    ),
    (
        "AzureUSGovernmentCloud",
        Cloud {
            login: "https://login.microsoftonline.us",
            graph: "https://graph.microsoft.us",
            management: "https://management.usgovcloudapi.net",
            vault: "https://vault.usgovcloudapi.net",
        },
    ),
    (
        "AzureChinaCloud",
        Cloud {
            login: "https://login.chinacloudapi.cn",
            graph: "https://microsoftgraph.chinacloudapi.cn",
            management: "https://management.chinacloudapi.cn",
            vault: "https://vault.azure.cn",
        },
    ),
];

impl Cloud {
    /// The cloud with this name, without regard to case. An empty name means the public cloud.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = if name.is_empty() { CLOUDS[0].0 } else { name };
        let found = CLOUDS
            .iter()
            .find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map(|(_, cloud)| *cloud)
    }

    /// The cloud of a vault with this address.
    #[must_use]
    pub fn of_vault(url: &str) -> Self {
        let host = url.trim_end_matches('/');
        let is_in = |cloud: &Self| {
            let domain = cloud.vault.trim_start_matches("https://");
            host.strip_suffix(domain)
                .is_some_and(|rest| rest.ends_with('.'))
        };
        let mut clouds = CLOUDS.iter().map(|(_, cloud)| *cloud);
        clouds.find(is_in).unwrap_or(CLOUDS[0].1)
    }
}

/// An API, with its own access tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Microsoft Graph: applications and groups.
    Graph,
    /// Azure Resource Manager: roles.
    Management,
    /// Azure Key Vault: secrets. Each vault has an address of its own.
    Vault,
}

/// Sends requests to an API. Has no `Debug`.
pub struct Client<'a> {
    tenant: &'a Tenant,
    base: &'a str,
    token: Zeroizing<String>,
}

impl Tenant {
    /// Authenticates for an API.
    ///
    /// # Errors
    /// When Microsoft does not answer, or refuses the secret.
    pub async fn client(&self, api: Api) -> Result<Client<'_>, Error> {
        #[derive(Deserialize)]
        struct Granted {
            access_token: String,
        }
        let cloud = &self.cloud;
        let host = match api {
            Api::Graph => cloud.graph,
            Api::Management => cloud.management,
            Api::Vault => cloud.vault,
        };
        let at = |host| match self.endpoint.as_str() {
            "" => host,
            own => own.trim_end_matches('/'),
        };
        let url = format!("{}/{}/oauth2/v2.0/token", at(cloud.login), escape(&self.id));
        let scope = format!("{host}/.default");
        let form = [
            ("grant_type", "client_credentials"),
            ("client_id", self.client_id.as_str()),
            ("client_secret", self.client_secret.as_str()),
            ("scope", scope.as_str()),
        ];
        let answer = Request::post(url).trust(&self.ca_pem).form(&form).send();
        let granted: Granted = answer.await?.accepted()?.json()?;
        Ok(Client {
            tenant: self,
            base: at(host),
            token: Zeroizing::new(granted.access_token),
        })
    }

    /// Waits until Microsoft accepts the secret, which can take some seconds after its creation.
    ///
    /// # Errors
    /// The last answer.
    pub async fn accepted(&self) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            match self.client(Api::Graph).await {
                Err(Error::Refused { .. }) if started.elapsed() < KNOWN_WITHIN => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                answer => return answer.map(drop),
            }
        }
    }
}

impl Client<'_> {
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        let request = Request::new(method, format!("{}{path}", self.base));
        let request = request.trust(&self.tenant.ca_pem).bearer(&self.token);
        request.optional_json(body).send().await
    }

    /// Repeats a request while Microsoft refuses it with one of these statuses, because some server does not know a new
    /// object yet.
    async fn call_until_known(
        &self,
        unknown: &[u16],
        method: Method,
        path: &str,
        body: &Json,
    ) -> Result<Response, Error> {
        let started = Instant::now();
        loop {
            let answer = self.call(method.clone(), path, Some(body)).await?;
            if !unknown.contains(&answer.status) || started.elapsed() >= KNOWN_WITHIN {
                return answer.accepted();
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn read(&self, path: &str) -> Result<Json, Error> {
        self.call(Method::GET, path, None).await?.accepted()?.json()
    }

    /// Deletes an object. One that does not exist is no error.
    async fn delete(&self, path: &str) -> Result<(), Error> {
        let answer = self.call(Method::DELETE, path, None).await?;
        if not_found::in_azure(&answer) {
            return Ok(());
        }
        answer.accepted().map(drop)
    }

    /// The objects of a collection whose property has this value.
    async fn find(
        &self,
        collection: &str,
        property: &str,
        value: &str,
    ) -> Result<Vec<Json>, Error> {
        let filter = format!("{property} eq '{}'", value.replace('\'', "''"));
        let separator = if collection.contains('?') { '&' } else { '?' };
        let path = format!("{collection}{separator}$filter={}", escape(&filter));
        let found = self.read(&path).await?["value"].take();
        Ok(serde_json::from_value(found).unwrap_or_default())
    }

    fn malformed(&self) -> Error {
        Error::Malformed {
            host: self.base.to_owned(),
        }
    }
}

fn escape(text: &str) -> String {
    // A plus sign stands for a space only in forms.
    byte_serialize(text.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
}

fn text(object: &Json, member: &str) -> String {
    object[member].as_str().unwrap_or_default().to_owned()
}
