//! Authenticated requests to Google's APIs, with a key or with the identity of the process.

use super::Key;
use super::identity::{self, failed};
use crate::http::{Error, Request, Response};
use holdfast_cloud::Expiring;
use holdfast_cloud::google::{Chain, Token};
use reqwest::Method;
use serde_json::Value as Json;
use std::sync::Arc;

/// The account with which this process authenticates, and where it reaches Google. Has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ServiceAccount {
    /// Its key; `None` for the identity of the process.
    pub key: Option<Key>,
    /// The base URL of all APIs, in place of `https://SERVICE.DOMAIN`; empty for none.
    pub endpoint: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
}

/// Sends requests as a service account. Has no `Debug`.
pub struct Client<'a> {
    account: &'a ServiceAccount,
    source: Source<'a>,
    domain: String,
}

/// Where tokens come from. Both cache them, so each request asks again, and long work outlasts a token.
#[derive(Clone, Copy)]
enum Source<'a> {
    Key(&'a Key),
    Process(&'static Chain),
}

impl ServiceAccount {
    /// Authenticates for other requests.
    ///
    /// # Errors
    /// When Google does not answer or refuses the credentials, or the asker may not use the identity of the process.
    pub async fn client(&self) -> Result<Client<'_>, Error> {
        let (source, domain) = match &self.key {
            Some(key) => {
                key.token(&self.ca_pem).await?;
                (Source::Key(key), key.domain.clone())
            }
            None => {
                let chain = identity::chain_for(&self.endpoint, &self.ca_pem)?;
                let token = chain.token().await.map_err(failed)?;
                (Source::Process(chain), token.domain.clone())
            }
        };
        Ok(Client { account: self, source, domain })
    }

    /// Waits until Google accepts a key that was just uploaded.
    ///
    /// # Errors
    /// The last answer of Google.
    pub async fn accepted(&self) -> Result<(), Error> {
        match &self.key {
            Some(key) => key.accepted(&self.ca_pem).await,
            None => Ok(()),
        }
    }
}

impl Client<'_> {
    /// The project of the identity of the process, if this client uses it and it has one.
    pub async fn project_of_process(&self) -> Result<Option<String>, Error> {
        match self.source {
            Source::Key(_) => Ok(None),
            Source::Process(chain) => chain.project().await.map_err(failed),
        }
    }

    /// The client's own account; `None` for a user or a federated principal.
    pub(super) async fn email(&self) -> Result<Option<String>, Error> {
        match self.source {
            Source::Key(key) => Ok(Some(key.email.clone())),
            Source::Process(chain) => chain.email().await.map_err(failed),
        }
    }

    /// An address of a service in its first version.
    pub(super) fn url(&self, service: &str, path: &str) -> String {
        self.host(service, &format!("v1/{path}"))
    }

    pub(super) fn host(&self, service: &str, path: &str) -> String {
        match self.account.endpoint.trim_end_matches('/') {
            "" => format!("https://{service}.{}/{path}", self.domain),
            own => format!("{own}/{path}"),
        }
    }

    pub(super) async fn call(
        &self,
        method: Method,
        url: String,
        body: Option<&Json>,
    ) -> Result<Response, Error> {
        let request = Request::new(method, url).optional_json(body);
        self.send(request).await
    }

    /// Sends a POST request that changes nothing.
    pub(super) async fn query(&self, url: String, body: &Json) -> Result<Response, Error> {
        self.send(Request::post(url).json(body).idempotent()).await
    }

    pub(crate) async fn token(&self) -> Result<Arc<Expiring<Token>>, Error> {
        match self.source {
            Source::Key(key) => key.token(&self.account.ca_pem).await,
            Source::Process(chain) => chain.token().await.map_err(failed),
        }
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, Error> {
        let (ca_pem, token) = (&self.account.ca_pem, self.token().await?);
        let answer = Box::pin(request.trust(ca_pem).bearer(&token.secret).send()).await?;
        if answer.status == 401 {
            token.discard();
        }
        Ok(answer)
    }
}
