//! Applications of Microsoft Entra ID, their secrets, roles and resources of Azure, and Azure Key Vault.
//!
//! Microsoft chooses all ids and secrets, so the caller chooses a name for whatever it creates. Everything can be found and
//! removed by that name, whatever was interrupted.

mod graph;
mod key_vault;
mod resources;
mod roles;
mod tokens;

pub use graph::{Application, NewSecret};
pub use resources::{Resource, ResourceId};
pub use tokens::enable_identity;

use crate::http::{Error, Request, Response};
use crate::not_found;
use holdfast_cloud::Expiring;
use holdfast_cloud::azure::Token;
use reqwest::Method;
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use url::form_urlencoded::byte_serialize;
use url::{Position, Url};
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
    /// Its secret. If it is empty, the identity of the process is used, and the two ids are optional.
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
    blobs: &'static str,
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
            blobs: "https://blob.core.windows.net",
        },
    ),
    (
        "AzureUSGovernmentCloud",
        Cloud {
            login: "https://login.microsoftonline.us",
            graph: "https://graph.microsoft.us",
            management: "https://management.usgovcloudapi.net",
            vault: "https://vault.usgovcloudapi.net",
            blobs: "https://blob.core.usgovcloudapi.net",
        },
    ),
    (
        "AzureChinaCloud",
        Cloud {
            login: "https://login.chinacloudapi.cn",
            graph: "https://microsoftgraph.chinacloudapi.cn",
            management: "https://management.chinacloudapi.cn",
            vault: "https://vault.azure.cn",
            blobs: "https://blob.core.chinacloudapi.cn",
        },
    ),
];

impl Cloud {
    /// The cloud with this name, without regard to case. An empty name means the public cloud.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = if name.is_empty() { CLOUDS[0].0 } else { name };
        CLOUDS.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, cloud)| *cloud)
    }

    /// The cloud of a vault with this address.
    #[must_use]
    pub fn of_vault(url: &str) -> Self {
        Self::of_host(url, Self::vault_domain)
    }

    /// The cloud of a storage account with this address.
    pub(crate) fn of_blobs(url: &str) -> Self {
        Self::of_host(url, Self::blob_domain)
    }

    fn of_host(url: &str, domain: fn(&Self) -> &'static str) -> Self {
        let host = url.trim_end_matches('/');
        let is_in =
            |cloud: &Self| host.strip_suffix(domain(cloud)).is_some_and(|rest| rest.ends_with('.'));
        CLOUDS.iter().map(|(_, cloud)| *cloud).find(is_in).unwrap_or(CLOUDS[0].1)
    }

    /// The DNS suffix of its storage accounts.
    pub(crate) fn blob_domain(&self) -> &'static str {
        self.blobs.trim_start_matches("https://")
    }

    /// The DNS suffix of its vaults.
    pub(crate) fn vault_domain(&self) -> &'static str {
        self.vault.trim_start_matches("https://")
    }
}

/// An API, with its own access tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Microsoft Graph: applications and groups.
    Graph,
    /// Azure Resource Manager: roles and resources.
    Management,
}

/// Sends requests to an API. Has no `Debug`.
pub struct Client<'a> {
    tenant: &'a Tenant,
    base_url: &'a str,
    token: Arc<Expiring<Token>>,
}

impl Tenant {
    /// Authenticates for an API.
    pub async fn client(&self, api: Api) -> Result<Client<'_>, Error> {
        let host = match api {
            Api::Graph => self.cloud.graph,
            Api::Management => self.cloud.management,
        };
        self.client_for(host, self.address_of(host)).await
    }

    /// Authenticates for the API at `base_url`, whose tokens have this audience.
    pub(crate) async fn client_for<'a>(
        &'a self,
        audience: &str,
        base_url: &'a str,
    ) -> Result<Client<'a>, Error> {
        let base_url = base_url.trim_end_matches('/');
        Ok(Client { tenant: self, base_url, token: self.token(audience, base_url).await? })
    }

    /// The address that is used for one of the cloud's.
    pub(crate) fn address_of<'a>(&'a self, host: &'a str) -> &'a str {
        match self.endpoint.as_str() {
            "" => host,
            own => own.trim_end_matches('/'),
        }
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
    fn request(&self, method: Method, path: &str) -> Request {
        let request = Request::new(method, format!("{}{path}", self.base_url));
        request.trust(&self.tenant.ca_pem).bearer(&self.token.text)
    }

    async fn send(&self, request: Request) -> Result<Response, Error> {
        let answer = request.send().await?;
        // A token lists its permissions, so it lacks those that were granted later.
        if matches!(answer.status, 401 | 403) {
            self.token.discard();
        }
        Ok(answer)
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        self.call_while(|_| false, method, path, body).await
    }

    /// Repeats a request while the response is too early, or while Graph refuses it because of a concurrent change.
    /// Returns the last response.
    async fn call_while(
        &self,
        is_early: fn(&Response) -> bool,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        let started = Instant::now();
        loop {
            let request = self.request(method.clone(), path).optional_json(body);
            let answer = self.send(request).await?;
            let is_concurrent = error_of(&answer)["code"] == "Directory_ConcurrencyViolation";
            if !(is_concurrent || is_early(&answer)) || started.elapsed() >= KNOWN_WITHIN {
                return Ok(answer);
            }
            pause().await;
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

    /// The path of the page after this one of a listing; `None` after the last.
    fn next_page(&self, page: &Json) -> Result<Option<String>, Error> {
        let link = page["nextLink"].as_str().filter(|link| !link.is_empty());
        link.map(|link| self.own_path(link).ok_or_else(|| self.malformed())).transpose()
    }

    /// The path of a link to this API. Only the API itself gets the token. Azure adds the port to links.
    fn own_path(&self, link: &str) -> Option<String> {
        let (own, link) = (Url::parse(self.base_url).ok()?, Url::parse(link).ok()?);
        let path = link[Position::BeforePath..Position::AfterQuery]
            .strip_prefix(own.path().trim_end_matches('/'))?;
        (own.origin() == link.origin() && path.starts_with('/')).then(|| path.to_owned())
    }

    fn malformed(&self) -> Error {
        Error::Malformed { host: self.base_url.to_owned() }
    }
}

/// Whether the response may come from a server that does not know a new object yet.
fn is_unknown(answer: &Response) -> bool {
    matches!(answer.status, 400 | 404)
}

/// The error object of a response; null if it has none.
fn error_of(answer: &Response) -> Json {
    if answer.status < 400 {
        return Json::Null;
    }
    answer.json::<Json>().unwrap_or_default()["error"].clone()
}

/// Waits between two attempts, for a random time, so that nodes whose changes conflict do not meet again.
async fn pause() {
    let ms = 250 + getrandom::u64().unwrap_or(0) % 1000;
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

fn escape(text: &str) -> String {
    // A plus sign stands for a space only in forms.
    byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

fn text(object: &Json, member: &str) -> String {
    object[member].as_str().unwrap_or_default().to_owned()
}
