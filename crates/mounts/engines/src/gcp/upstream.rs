//! Questions to Google Cloud.

use super::bindings::Bindings;
use crate::support::cloud::Task;
use holdfast_connectors::google::{AccessToken, Account, Key, Resource, ServiceAccount};
use holdfast_connectors::http::Error;
use holdfast_contract::Work;

/// An access token of another account.
#[derive(Clone, PartialEq)]
pub(super) struct Impersonate {
    pub(super) email: String,
    pub(super) scopes: Vec<String>,
    pub(super) ttl_s: u64,
    /// Google may not know the account and its roles everywhere yet.
    pub(super) is_new: bool,
}

impl Task<ServiceAccount> for Impersonate {
    type Answer = AccessToken;
    const WORK: Work = Work::Network;

    async fn run(&self, by: &ServiceAccount) -> Result<AccessToken, Error> {
        by.client().await?.impersonate(&self.email, &self.scopes, self.ttl_s, self.is_new).await
    }
}

/// An access token of the account that has this key.
#[derive(Clone, PartialEq)]
pub(super) struct SignIn {
    pub(super) key: Key,
    pub(super) scopes: Vec<String>,
}

impl Task<ServiceAccount> for SignIn {
    type Answer = AccessToken;
    const WORK: Work = Work::Network;

    async fn run(&self, by: &ServiceAccount) -> Result<AccessToken, Error> {
        let scopes = self.scopes.join(" ");
        self.key.access_token(&scopes, &by.ca_pem).await
    }
}

/// Describes the account with this email address.
#[derive(Clone, PartialEq)]
pub(super) struct Describe(pub(super) String);

impl Task<ServiceAccount> for Describe {
    type Answer = Account;
    const WORK: Work = Work::Network;

    async fn run(&self, by: &ServiceAccount) -> Result<Account, Error> {
        by.client().await?.describe(&self.0).await
    }
}

/// Waits until Google accepts the account's own key.
#[derive(Clone, PartialEq)]
pub(super) struct Accepted;

impl Task<ServiceAccount> for Accepted {
    type Answer = ();
    const WORK: Work = Work::Network;

    async fn run(&self, by: &ServiceAccount) -> Result<(), Error> {
        by.accepted().await
    }
}

/// Uploads the certificate of a key. The answer is the key's id.
#[derive(Clone, PartialEq)]
pub(super) struct Upload {
    pub(super) email: String,
    pub(super) certificate: String,
}

impl Task<ServiceAccount> for Upload {
    type Answer = String;
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<String, Error> {
        by.client().await?.upload_key(&self.email, &self.certificate).await
    }
}

/// Removes the key with this digest. The answer is false if there is none.
#[derive(Clone, PartialEq)]
pub(super) struct Remove {
    pub(super) project: String,
    pub(super) email: String,
    pub(super) digest: String,
}

impl Task<ServiceAccount> for Remove {
    type Answer = bool;
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<bool, Error> {
        by.client().await?.remove_key(&self.project, &self.email, &self.digest).await
    }
}

/// Removes the key with this id, if it exists.
#[derive(Clone, PartialEq)]
pub(super) struct RemoveById {
    pub(super) project: String,
    pub(super) email: String,
    pub(super) id: String,
}

impl Task<ServiceAccount> for RemoveById {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<(), Error> {
        by.client().await?.delete_key(&self.project, &self.email, &self.id).await
    }
}

/// Removes the account's own key with this id, if it exists.
#[derive(Clone, PartialEq)]
pub(super) struct RemoveOwn {
    pub(super) project: String,
    pub(super) id: String,
}

impl Task<ServiceAccount> for RemoveOwn {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<(), Error> {
        by.client().await?.delete_own_key(&self.project, &self.id).await
    }
}

/// Creates an account with roles.
#[derive(Clone, PartialEq)]
pub(super) struct CreateAccount {
    pub(super) project: String,
    pub(super) email: String,
    pub(super) bindings: Vec<(Resource, Vec<String>)>,
    /// It will issue access tokens.
    pub(super) has_tokens: bool,
}

impl Task<ServiceAccount> for CreateAccount {
    type Answer = Account;
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<Account, Error> {
        let client = by.client().await?;
        let made = client.create_account(&self.project, &self.email).await?;
        for (resource, roles) in &self.bindings {
            client.set_roles(resource, &self.email, roles, None).await?;
        }
        if self.has_tokens {
            match client.allow_impersonation(&self.email).await {
                // The mount may have the role on the whole project instead.
                Err(error @ Error::Refused { status: 403, .. }) => {
                    tracing::info!(account = self.email, %error, "cannot grant the token creator role on a roleset's account");
                }
                done => done?,
            }
        }
        Ok(made)
    }
}

/// Gives an existing account the `wanted` roles, and withdraws the others in `granted`.
#[derive(Clone, PartialEq)]
pub(super) struct Bind {
    pub(super) email: String,
    pub(super) wanted: Bindings,
    /// Includes the wanted ones.
    pub(super) granted: Bindings,
}

impl Task<ServiceAccount> for Bind {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<(), Error> {
        let client = by.client().await?;
        for (name, granted) in &self.granted {
            let Some(resource) = Resource::parse(name) else {
                continue;
            };
            let wanted = self.wanted.get(name).map_or(&[][..], Vec::as_slice);
            match client.set_roles(&resource, &self.email, wanted, Some(granted)).await {
                Err(Error::Refused { status: 404, .. } | Error::Status { status: 404, .. })
                    if wanted.is_empty() => {}
                done => done?,
            }
        }
        Ok(())
    }
}

/// Deletes an account and its roles, as far as they exist.
#[derive(Clone, PartialEq)]
pub(super) struct DeleteAccount {
    pub(super) email: String,
    pub(super) resources: Vec<Resource>,
}

impl Task<ServiceAccount> for DeleteAccount {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, by: &ServiceAccount) -> Result<(), Error> {
        // The account first, because that ends all its secrets.
        let client = by.client().await?;
        client.delete_account(&self.email).await?;
        for resource in &self.resources {
            match client.set_roles(resource, &self.email, &[], None).await {
                Err(Error::Refused { status: 404, .. } | Error::Status { status: 404, .. }) => {}
                done => done?,
            }
        }
        Ok(())
    }
}
