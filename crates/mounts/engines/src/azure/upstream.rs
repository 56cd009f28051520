//! Questions to Microsoft Graph and Azure.

use crate::support::cloud::Task;
use holdfast_connectors::azure::{Api, Application, NewSecret, Tenant};
use holdfast_connectors::http::Error;
use holdfast_contract::Work;
use serde::{Deserialize, Serialize};

/// Checks that there is an access token.
#[derive(Clone, PartialEq)]
pub(super) struct Authenticate;

impl Task<Tenant> for Authenticate {
    type Answer = ();
    const WORK: Work = Work::Network;

    async fn run(&self, tenant: &Tenant) -> Result<(), Error> {
        tenant.client(Api::Graph).await.map(drop)
    }
}

/// Waits until the tenant's own secret is accepted.
#[derive(Clone, PartialEq)]
pub(super) struct Accepted;

impl Task<Tenant> for Accepted {
    type Answer = ();
    const WORK: Work = Work::Network;

    async fn run(&self, tenant: &Tenant) -> Result<(), Error> {
        tenant.accepted().await
    }
}

/// Adds a secret to the tenant's own application. The answer also has the id of the current one, if it can be identified.
#[derive(Clone, PartialEq)]
pub(super) struct AddOwn {
    pub(super) name: String,
    pub(super) ends_s: u64,
}

impl Task<Tenant> for AddOwn {
    type Answer = (NewSecret, Option<String>);
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<Self::Answer, Error> {
        tenant.add_own_secret(&self.name, self.ends_s).await
    }
}

/// Removes the secret with this id from the tenant's own application.
#[derive(Clone, PartialEq)]
pub(super) struct RemoveOwn(pub(super) String);

impl Task<Tenant> for RemoveOwn {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<(), Error> {
        tenant.remove_own_secret(&self.0).await
    }
}

/// Adds a secret to the application with this object id.
#[derive(Clone, PartialEq)]
pub(super) struct Add {
    pub(super) application: String,
    pub(super) name: String,
    pub(super) ends_s: u64,
}

impl Task<Tenant> for Add {
    type Answer = NewSecret;
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<NewSecret, Error> {
        let client = tenant.client(Api::Graph).await?;
        client.add_secret(&self.application, &self.name, self.ends_s).await
    }
}

/// Removes a secret by its name. The answer is false if there is none.
#[derive(Clone, PartialEq)]
pub(super) struct Remove {
    pub(super) application: String,
    pub(super) name: String,
}

impl Task<Tenant> for Remove {
    type Answer = bool;
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<bool, Error> {
        tenant.client(Api::Graph).await?.remove_secret(&self.application, &self.name).await
    }
}

/// Creates an application with this name.
#[derive(Clone, PartialEq)]
pub(super) struct CreateApplication {
    pub(super) name: String,
    pub(super) audience: String,
    pub(super) tags: Vec<String>,
}

impl Task<Tenant> for CreateApplication {
    type Answer = Application;
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<Self::Answer, Error> {
        let client = tenant.client(Api::Graph).await?;
        client.create_application(&self.name, &self.audience, &self.tags).await
    }
}

/// Creates the principal of an application. The answer is its id, or the error with which Graph says that it does not know
/// the application yet.
#[derive(Clone, PartialEq)]
pub(super) struct CreatePrincipal {
    pub(super) client_id: String,
    /// Distinguishes the attempts of a request.
    pub(super) attempt: u32,
}

impl Task<Tenant> for CreatePrincipal {
    type Answer = Result<String, Error>;
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<Self::Answer, Error> {
        tenant.client(Api::Graph).await?.create_principal(&self.client_id).await
    }
}

/// A role that a principal gets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Assignment {
    pub(super) id: String,
    pub(super) scope: String,
    pub(super) role: String,
}

/// Gives a principal its roles and groups.
#[derive(Clone, PartialEq)]
pub(super) struct Grant {
    pub(super) principal: String,
    pub(super) roles: Vec<Assignment>,
    pub(super) groups: Vec<String>,
}

impl Task<Tenant> for Grant {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<(), Error> {
        if !self.roles.is_empty() {
            let client = tenant.client(Api::Management).await?;
            for role in &self.roles {
                client.assign(&role.scope, &role.id, &role.role, &self.principal).await?;
            }
        }
        if !self.groups.is_empty() {
            let client = tenant.client(Api::Graph).await?;
            for group in &self.groups {
                client.add_member(group, &self.principal).await?;
            }
        }
        Ok(())
    }
}

/// Deletes what [`CreateApplication`], [`CreatePrincipal`] and [`Grant`] created. The answer is false if there is no such application.
#[derive(Clone, PartialEq)]
pub(super) struct DeletePrincipal {
    pub(super) name: String,
    pub(super) for_good: bool,
    pub(super) roles: Vec<Assignment>,
}

impl Task<Tenant> for DeletePrincipal {
    type Answer = bool;
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<bool, Error> {
        // The application first, because that ends the validity of its secret.
        let client = tenant.client(Api::Graph).await?;
        let found = client.delete_principal(&self.name, self.for_good).await?;
        unassign(tenant, &self.roles).await?;
        Ok(found)
    }
}

async fn unassign(tenant: &Tenant, roles: &[Assignment]) -> Result<(), Error> {
    if !roles.is_empty() {
        let client = tenant.client(Api::Management).await?;
        for role in roles {
            client.remove_assignment(&role.scope, &role.id).await?;
        }
    }
    Ok(())
}

/// What another server has created for a lease.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Imported {
    /// A secret of an existing application.
    Secret { key_id: String },
    /// The application, and its principal with this object id.
    Application { principal: String },
}

/// Removes what an imported lease names, as far as it exists.
#[derive(Clone, PartialEq)]
pub(super) struct RemoveImported {
    pub(super) imported: Imported,
    /// Its object id.
    pub(super) application: String,
    pub(super) for_good: bool,
    pub(super) roles: Vec<Assignment>,
}

impl Task<Tenant> for RemoveImported {
    type Answer = ();
    const WORK: Work = Work::Change;

    async fn run(&self, tenant: &Tenant) -> Result<(), Error> {
        let client = tenant.client(Api::Graph).await?;
        let id = &self.application;
        match &self.imported {
            Imported::Secret { key_id } => client.remove_secret_by_id(id, key_id).await?,
            Imported::Application { principal } => {
                client.delete_by_id(id, principal, self.for_good).await?;
            }
        }
        unassign(tenant, &self.roles).await
    }
}
