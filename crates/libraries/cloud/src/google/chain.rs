//! The credential chain.

use super::crypto::Crypto;
use super::file::File;
use super::requests::Http;
use super::{ALL_APIS, DOMAIN, unavailable};
use crate::io::{self, Files};
use crate::{Cache, Call, Client, Error, Expiring, PAUSE};
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, ProvideCredential as _, StaticEnv};
use reqsign_google::VmMetadataCredentialProvider;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use zeroize::Zeroizing;

const GIVEN: &str = "the setting credentials";
const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const GCLOUD: &str = "gcloud's application_default_credentials.json";
const METADATA: &str = "the metadata server (GOOGLE_APPLICATION_CREDENTIALS is not set)";

/// The sources of credentials. Has no `Debug`, because the variables contain secrets.
pub struct Chain {
    /// All of them, because a federation file can refer to any.
    variables: HashMap<String, String>,
    credentials: Option<Zeroizing<String>>,
    client: Client,
    tokens: Cache<(), Token, Error>,
    logged: Once,
}

/// An access token. Has no `Debug`.
pub struct Token {
    /// The token.
    pub secret: Zeroizing<String>,
    /// The domain of the APIs that accept it.
    pub domain: String,
}

impl Chain {
    /// The chain that these environment variables describe. An empty one counts as not set.
    #[must_use]
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables = variables.into_iter();
        Self {
            variables: variables.filter(|(_, value)| !value.is_empty()).collect(),
            credentials: None,
            client: io::usual_client,
            tokens: Cache::new(PAUSE),
            logged: Once::new(),
        }
    }

    /// The chain of this process's environment.
    #[must_use]
    pub fn of_process() -> Self {
        Self::new(crate::variables())
    }

    /// Uses only this content of a credentials file.
    #[must_use]
    pub fn with_credentials(mut self, text: Zeroizing<String>) -> Self {
        self.credentials = Some(text);
        self
    }

    /// Reaches Google with this client, instead of one that follows `HTTPS_PROXY`.
    #[must_use]
    pub fn with_client(mut self, client: Client) -> Self {
        self.client = client;
        self
    }

    /// The current access token.
    ///
    /// # Errors
    /// When the first source that is configured fails, and the previous token has expired.
    pub async fn token(&self) -> Result<Arc<Expiring<Token>>, Error> {
        self.tokens.get((), Box::pin(self.load())).await
    }

    /// The email address of the service account; `None` for a user or a federated principal.
    pub async fn email(&self) -> Result<Option<String>, Error> {
        if let Some(file) = self.file()? {
            return Ok(file.email());
        }
        let path = "instance/service-accounts/default/email";
        let email = self.metadata(path).await?;
        // GKE returns the name of the pool for a pod that is not linked to a service account.
        Ok(email.contains('@').then(|| email.as_str().to_owned()))
    }

    /// The project in the credentials file, in `GOOGLE_CLOUD_PROJECT`, or of the machine.
    pub async fn project(&self) -> Result<Option<String>, Error> {
        let named = self.variable("GOOGLE_CLOUD_PROJECT").map(str::to_owned);
        if let Some(file) = self.file()? {
            return Ok(file.facts.project_id.or(named));
        }
        if named.is_some() {
            return Ok(named);
        }
        let project = self.metadata("project/project-id").await?;
        Ok(Some(project.as_str().to_owned()))
    }

    /// Whether the source is a credentials file, and not the metadata server.
    #[must_use]
    pub fn has_file(&self) -> bool {
        !matches!(self.file(), Ok(None))
    }

    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    pub(super) fn http(&self) -> Http {
        Http::new(self.client)
    }

    fn file(&self) -> Result<Option<File>, Error> {
        if let Some(text) = &self.credentials {
            return File::parse(GIVEN, text.clone()).map(Some);
        }
        let (source, path) = match (self.variable(VARIABLE), self.gcloud_file()) {
            (Some(path), _) => (VARIABLE, PathBuf::from(path)),
            (None, Some(path)) => (GCLOUD, path),
            (None, None) => return Ok(None),
        };
        let text = io::read(&path).map_err(|why| unavailable(source, why))?;
        File::parse(source, text).map(Some)
    }

    fn gcloud_file(&self) -> Option<PathBuf> {
        let folder = match self.variable("CLOUDSDK_CONFIG") {
            Some(folder) => PathBuf::from(folder),
            None if cfg!(windows) => Path::new(self.variable("APPDATA")?).join("gcloud"),
            None => Path::new(self.variable("HOME")?).join(".config/gcloud"),
        };
        let path = folder.join("application_default_credentials.json");
        path.exists().then_some(path)
    }

    fn metadata_host(&self) -> Result<&str, Error> {
        let is_true = |text: &str| text.eq_ignore_ascii_case("true");
        if self.variable("NO_GCE_CHECK").is_some_and(is_true) {
            return Err(unavailable(METADATA, "NO_GCE_CHECK is true"));
        }
        let host = self.variable("GCE_METADATA_HOST");
        Ok(host.unwrap_or("metadata.google.internal"))
    }

    /// A value of the metadata server.
    pub(super) async fn metadata(&self, path: &str) -> Result<Zeroizing<String>, Error> {
        let url = format!("http://{}/computeMetadata/v1/{path}", self.metadata_host()?);
        let call = Call::get(url, "metadata-flavor", "Google");
        let http = self.http();
        let body = http.send(call).await;
        let body = Zeroizing::new(body.map_err(|why| unavailable(METADATA, why))?);
        let text = String::from_utf8_lossy(&body).trim().to_owned();
        Ok(Zeroizing::new(text))
    }

    async fn load(&self) -> Result<Expiring<Token>, Error> {
        let (file, http) = (self.file()?, self.http());
        let environment = StaticEnv { home_dir: None, envs: self.variables.clone() };
        let context = Context::new()
            .with_env(environment)
            .with_file_read(Files)
            .with_http_send(http.clone())
            .with_crypto(Crypto);
        let (source, provided) = match &file {
            Some(file) => (file.source, file.exchange(&context).await),
            None => {
                let provider = VmMetadataCredentialProvider::new()
                    .with_endpoint(self.metadata_host()?)
                    .with_scope(ALL_APIS);
                (METADATA, provider.provide_credential(&context).await)
            }
        };
        // The causes of the library's errors are left out, because parsers can quote a secret.
        let why = |error: reqsign_core::Error| http.failure().unwrap_or_else(|| error.to_string());
        let credential = provided.map_err(|error| unavailable(source, why(error)))?;
        let token = credential.as_ref().and_then(|credential| credential.token());
        let token = token
            .filter(|token| !token.access_token().is_empty())
            .ok_or_else(|| unavailable(source, "there is no access token"))?;
        let named = self.variable("GOOGLE_CLOUD_UNIVERSE_DOMAIN");
        let domain = file
            .and_then(|file| file.facts.universe_domain)
            .unwrap_or_else(|| named.unwrap_or(DOMAIN).to_owned());
        self.logged.call_once(|| tracing::info!(source, "google credentials found"));
        let expires = token.expires_at().map(Timestamp::as_system_time);
        let secret = Zeroizing::new(token.access_token().to_owned());
        Ok(Expiring::new(Token { secret, domain }, expires))
    }
}
