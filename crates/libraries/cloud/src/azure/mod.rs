//! Azure: the credential chain.

mod token;

pub use token::{Source, Token};

use crate::{Cache, Call, Client, Error, Expiring, PAUSE, io};
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;
use url::form_urlencoded::Serializer;
use zeroize::Zeroizing;

/// Maximum number of retries of a request to a managed identity endpoint of Azure.
const RETRIES_MAX: u32 = 2;
const FIRST_WAIT: Duration = Duration::from_millis(500);

const PUBLIC_AUTHORITY: &str = "https://login.microsoftonline.com";
const METADATA_SERVICE: &str = "http://169.254.169.254";
const METADATA_HEADER: (&str, &str) = ("metadata", "true");
/// Restricts the chain to one source, as in Azure's SDKs.
const SELECTION: &str = "AZURE_TOKEN_CREDENTIALS";

/// The token that a caller needs. The environment decides what is left empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// The audience, such as `https://management.azure.com`.
    pub resource: String,
    /// The cloud's address of Entra ID, unless `AZURE_AUTHORITY_HOST` is set. It gets the
    /// credentials, so no mount may choose it freely.
    pub authority: &'static str,
    /// The tenant. A managed identity always has its own.
    pub tenant_id: String,
    /// The application, or one of several managed identities.
    pub client_id: String,
    /// One of several managed identities, by its object ID.
    pub object_id: String,
    /// Ignores the applications and identities that `AZURE_` variables name.
    pub only_managed: bool,
}

/// The virtual machine on which this process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The ID of its subscription.
    pub subscription: String,
    /// Its resource group.
    pub group: String,
    /// Its name.
    pub name: String,
    /// Its scale set; empty if it has none.
    pub scale_set: String,
}

/// The sources of tokens. Has no `Debug`, because the variables contain secrets.
pub struct Chain {
    variables: BTreeMap<String, Zeroizing<String>>,
    entra: Client,
    tokens: Cache<Wanted, Token, Error>,
    logged: Once,
}

impl Chain {
    /// The chain that these environment variables describe. An empty one counts as not set.
    #[must_use]
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let prefixes = ["AZURE_", "IDENTITY_", "MSI_"];
        let own = variables
            .into_iter()
            .filter(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        Self {
            variables: own.map(|(name, value)| (name, value.into())).collect(),
            entra: io::usual_client,
            tokens: Cache::new(PAUSE),
            logged: Once::new(),
        }
    }

    /// The chain of this process's environment.
    #[must_use]
    pub fn of_process() -> Self {
        Self::new(crate::variables())
    }

    /// Sends requests to Entra ID with this client, instead of one that follows `HTTPS_PROXY`.
    #[must_use]
    pub fn with_client(mut self, client: Client) -> Self {
        self.entra = client;
        self
    }

    /// A current token.
    ///
    /// # Errors
    /// When the first source that is configured fails, and an earlier token has expired.
    pub async fn token(&self, wanted: &Wanted) -> Result<Arc<Expiring<Token>>, Error> {
        let fetch = Box::pin(self.fetch(wanted));
        self.tokens.get(wanted.clone(), fetch).await
    }

    /// What the instance metadata service says about this machine.
    ///
    /// # Errors
    /// When it does not answer, or is not among the permitted sources.
    pub async fn instance(&self) -> Result<Instance, Error> {
        let failed = |why: &str| Error(format!("cannot read the Azure instance metadata: {why}"));
        if self.source(true)? != Source::Machine {
            return Err(failed("this is not a virtual machine"));
        }
        let url = self.metadata_url("instance?api-version=2021-02-01");
        let body = get(url, METADATA_HEADER).await.map_err(|why| failed(&why))?;
        let body: Json = serde_json::from_slice(&body).unwrap_or_default();
        let text = |name: &str| body["compute"][name].as_str().map(str::to_owned);
        let required = |name: &str| text(name).ok_or_else(|| failed("the response is malformed"));
        Ok(Instance {
            subscription: required("subscriptionId")?,
            group: required("resourceGroupName")?,
            name: required("name")?,
            scale_set: text("vmScaleSetName").unwrap_or_default(),
        })
    }

    fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", |value| value.trim())
    }

    fn source(&self, only_managed: bool) -> Result<Source, Error> {
        let has = |name: &str| !self.variable(name).is_empty();
        let refused = |why: &str| Err(Error(format!("no Azure credentials: {why}")));
        let selected = self.variable(SELECTION).to_ascii_lowercase();
        let (secret, workload, managed) = match selected.as_str() {
            "" | "prod" => (true, true, true),
            "environmentcredential" => (true, false, false),
            "workloadidentitycredential" => (false, true, false),
            "managedidentitycredential" => (false, false, true),
            _ => {
                return refused(&format!(
                    "{SELECTION} must be prod, EnvironmentCredential, WorkloadIdentityCredential or ManagedIdentityCredential"
                ));
            }
        };
        let (secret, workload) = (secret && !only_managed, workload && !only_managed);
        if secret && has("AZURE_CLIENT_SECRET") {
            Ok(Source::Secret)
        } else if secret && has("AZURE_CLIENT_CERTIFICATE_PATH") {
            refused("AZURE_CLIENT_CERTIFICATE_PATH is not supported; unset it")
        } else if workload && has("AZURE_FEDERATED_TOKEN_FILE") {
            Ok(Source::Workload)
        } else if !managed {
            refused(&format!("{SELECTION} selects a source that is not configured"))
        } else if !has("IDENTITY_ENDPOINT") && !has("MSI_ENDPOINT") {
            Ok(Source::Machine)
        } else if has("IDENTITY_HEADER") && !has("IDENTITY_SERVER_THUMBPRINT") {
            Ok(Source::AppService)
        } else {
            refused(
                "the managed identities of Azure Arc, Service Fabric and Cloud Shell are not supported; unset IDENTITY_ENDPOINT and MSI_ENDPOINT, or use a client secret",
            )
        }
    }

    async fn fetch(&self, wanted: &Wanted) -> Result<Expiring<Token>, Error> {
        let source = self.source(wanted.only_managed)?;
        let name = source.name();
        let failed = |why: &str| Error(format!("cannot get an Azure token from {name}: {why}"));
        let body = match source {
            Source::Secret | Source::Workload => self.ask_entra(source, wanted).await,
            Source::AppService | Source::Machine => self.ask_managed(source, wanted).await,
        };
        let body = Zeroizing::new(body.map_err(|why| failed(&why))?);
        let token = Token::parse(&body, source).ok_or_else(|| failed("the response has none"))?;
        self.logged.call_once(|| tracing::info!(source = name, "azure credentials found"));
        Ok(token)
    }

    async fn ask_entra(&self, source: Source, wanted: &Wanted) -> Result<Vec<u8>, String> {
        if !wanted.object_id.is_empty() {
            return Err("object_id selects only managed identities; use client_id".to_owned());
        }
        let tenant = first_of(&wanted.tenant_id, self.variable("AZURE_TENANT_ID"));
        let client = first_of(&wanted.client_id, self.variable("AZURE_CLIENT_ID"));
        if tenant.is_empty() || client.is_empty() {
            return Err("set AZURE_TENANT_ID and AZURE_CLIENT_ID".to_owned());
        }
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if !tenant.chars().all(is_plain) || tenant.starts_with('.') {
            return Err("the tenant must be an ID or a domain name".to_owned());
        }
        let authority = first_of(wanted.authority, PUBLIC_AUTHORITY);
        let authority = first_of(self.variable("AZURE_AUTHORITY_HOST"), authority);
        if !io::is_protected(authority, &[]) {
            return Err("AZURE_AUTHORITY_HOST must be an address such as https://HOST".to_owned());
        }
        let authority = authority.trim_end_matches('/');
        let url = format!("{authority}/{tenant}/oauth2/v2.0/token");
        let form = self.grant(source, client, &wanted.resource)?;
        let call = Call {
            method: Method::POST,
            url,
            headers: vec![(CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned())],
            body: form.into_bytes(),
        };
        io::accepted(io::ask_cloud(self.entra, call).await?)
    }

    /// The form of a client credentials grant.
    fn grant(&self, source: Source, client: &str, resource: &str) -> Result<String, String> {
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.append_pair("client_id", client);
        form.append_pair("scope", &format!("{resource}/.default"));
        if source == Source::Secret {
            form.append_pair("client_secret", self.variable("AZURE_CLIENT_SECRET"));
        } else {
            // The kubelet replaces the file before its token expires.
            let path = self.variable("AZURE_FEDERATED_TOKEN_FILE");
            let assertion = io::read(Path::new(path))?;
            let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
            form.append_pair("client_assertion_type", kind);
            form.append_pair("client_assertion", assertion.trim());
        }
        Ok(form.finish())
    }

    async fn ask_managed(&self, source: Source, wanted: &Wanted) -> Result<Vec<u8>, String> {
        if source == Source::Machine {
            let query = self.query(wanted, "2018-02-01", "object_id");
            let url = self.metadata_url(&format!("identity/oauth2/token?{query}"));
            return get(url, METADATA_HEADER).await;
        }
        let query = self.query(wanted, "2019-08-01", "principal_id");
        let url = format!("{}?{query}", self.variable("IDENTITY_ENDPOINT"));
        let header = ("x-identity-header", self.variable("IDENTITY_HEADER"));
        get(url, header).await
    }

    /// The query for a managed identity endpoint, which has its own name for an object ID.
    fn query(&self, wanted: &Wanted, version: &str, object_id: &str) -> String {
        let mut query = Serializer::new(String::new());
        query.append_pair("api-version", version);
        query.append_pair("resource", &wanted.resource);
        let mut client = wanted.client_id.as_str();
        if !wanted.only_managed {
            client = first_of(client, self.variable("AZURE_CLIENT_ID"));
        }
        if !wanted.object_id.is_empty() {
            query.append_pair(object_id, &wanted.object_id);
        } else if !client.is_empty() {
            query.append_pair("client_id", client);
        }
        query.finish()
    }

    fn metadata_url(&self, path: &str) -> String {
        let base_url = self.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST");
        let base_url = first_of(base_url, METADATA_SERVICE).trim_end_matches('/');
        format!("{base_url}/metadata/{path}")
    }
}

/// The body of a successful response from a managed identity endpoint.
async fn get(url: String, (name, value): (&'static str, &str)) -> Result<Vec<u8>, String> {
    let call = Call::get(url, name, value);
    let mut retries = 0;
    loop {
        let (status, body) = io::ask_metadata(call.clone()).await?;
        // The metadata service answers 404 and 410 while it is being updated.
        if !matches!(status, 404 | 410 | 429 | 500..) || retries == RETRIES_MAX {
            return io::accepted((status, body));
        }
        tokio::time::sleep(FIRST_WAIT * 2_u32.pow(retries)).await;
        retries += 1;
    }
}

/// The first text that is not empty.
fn first_of<'a>(one: &'a str, other: &'a str) -> &'a str {
    if one.is_empty() { other } else { one }
}

#[cfg(test)]
mod tests;
