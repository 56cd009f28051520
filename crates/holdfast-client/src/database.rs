//! The database engine.

use crate::client::Client;
use crate::conversions::{SecretText, decode};
use crate::leases::Lease;
use crate::live::{IssuedSource, Live, RotatedSource};
use crate::request::Request;
use crate::sdk_error::SdkError;
use serde::Deserialize;
use serde_json::Value as Json;

/// A database mount.
pub struct Database<'a> {
    client: &'a Client,
    mount: String,
}

/// The credentials of a database account.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct DatabaseAccount {
    /// Its name.
    pub username: String,
    /// Its password.
    pub password: SecretText,
    /// Its lease when it was created. A static role has none.
    #[serde(skip)]
    pub lease: Lease,
}

impl DatabaseAccount {
    /// An account without a lease, for unit tests.
    #[must_use]
    pub fn new(username: &str, password: &str) -> Self {
        Self {
            username: username.to_owned(),
            password: password.to_owned().into(),
            lease: Lease::default(),
        }
    }
}

fn account(body: &Json) -> Result<DatabaseAccount, SdkError> {
    Ok(DatabaseAccount { lease: decode(body)?, ..decode(&body["data"])? })
}

impl Client {
    /// A database mount.
    #[must_use]
    pub fn database<'a>(&'a self, mount: &str) -> Database<'a> {
        Database { client: self, mount: mount.trim_matches('/').to_owned() }
    }
}

impl Database<'_> {
    fn request(&self, route: &str, role: &str) -> Request {
        Request::get(&format!("{}/{route}/{role}", self.mount))
    }

    /// Creates an account, which nothing renews. The request is not repeated if its answer is lost.
    pub async fn credentials(&self, role: &str) -> Result<DatabaseAccount, SdkError> {
        account(&self.client.typed(self.request("creds", role), "").await?)
    }

    /// The current credentials of a static role.
    pub async fn static_credentials(&self, role: &str) -> Result<DatabaseAccount, SdkError> {
        account(&self.client.typed(self.request("static-creds", role), "").await?)
    }

    /// The credentials of a static role, which are read again at each rotation and every [`crate::ClientBuilder::poll_interval`].
    pub async fn live_static(&self, role: &str) -> Result<Live<DatabaseAccount>, SdkError> {
        RotatedSource::start(self.client, self.request("static-creds", role)).await
    }

    /// An account whose lease is renewed, and which is replaced before the lease or the client's token expires. Replaced
    /// accounts work until their leases expire.
    pub async fn live(&self, role: &str) -> Result<Live<DatabaseAccount>, SdkError> {
        IssuedSource::start(self.client, self.request("creds", role), account).await
    }
}
