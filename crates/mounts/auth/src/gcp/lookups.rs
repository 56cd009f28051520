//! Questions to Google Cloud during logins and renewals.

use super::claims::Machine;
use super::role::region_of;
use holdfast_connectors::google::{Account, Instance, ServiceAccount, Signer, verify_jwt};
use holdfast_connectors::http::Error;
use holdfast_connectors::jwt::Claims;
use holdfast_contract::{BoxFuture, Lookup, LookupError, Work};
use zeroize::Zeroizing;

/// Logs a failed request, and returns an error without its reason. Only the log says why: anyone
/// can ask for a login.
fn unavailable(error: Error) -> LookupError {
    tracing::warn!(%error, "request to Google Cloud failed");
    let text = "the auth method cannot query Google Cloud; the reason is in the node's log";
    LookupError::Failed(text.to_owned())
}

/// The signer and the claims of a JWT, if its signature is valid.
#[derive(Clone, PartialEq)]
pub(super) struct Verify {
    pub(super) token: Zeroizing<String>,
    pub(super) endpoint: String,
}

impl Lookup for Verify {
    type Answer = Option<(Signer, Claims)>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { verify_jwt(&self.token, &self.endpoint).await.map_err(unavailable) })
    }
}

/// The service account with this email address or numeric ID, if the method can read it.
#[derive(Clone, PartialEq)]
pub(super) struct Describe(pub(super) ServiceAccount, pub(super) String);

impl Lookup for Describe {
    type Answer = Option<Account>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let client = self.0.client().await.map_err(unavailable)?;
            match client.describe(&self.1).await {
                // By its ID, an account that does not exist gives 403.
                Err(error @ Error::Refused { status: 403 | 404, .. }) => {
                    tracing::info!(%error, "cannot read the service account of a login");
                    Ok(None)
                }
                found => found.map(Some).map_err(unavailable),
            }
        })
    }
}

/// The instance with the name of a machine, if there is one, and whether it is in one of the groups.
#[derive(Clone, PartialEq)]
pub(super) struct Inspect {
    pub(super) by: ServiceAccount,
    pub(super) machine: Machine,
    pub(super) groups: Vec<String>,
    pub(super) has_regional_groups: bool,
}

impl Inspect {
    async fn find(&self) -> Result<Option<(Instance, bool)>, Error> {
        let (project, zone) = (&self.machine.project_id, self.machine.zone.as_str());
        let client = self.by.client().await?;
        let found = client.instance(project, zone, &self.machine.instance_name);
        let Some(instance) = found.await? else {
            return Ok(None);
        };
        // A group contains only instances of its own zone or region.
        let mut places = vec![["zones", zone]];
        if self.has_regional_groups {
            places.push(["regions", region_of(zone)]);
        }
        for group in &self.groups {
            for place in &places {
                if client.is_in_group(project, *place, group, &instance).await? {
                    return Ok(Some((instance, true)));
                }
            }
        }
        Ok(Some((instance, false)))
    }
}

impl Lookup for Inspect {
    type Answer = Option<(Instance, bool)>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.find().await.map_err(unavailable) })
    }
}

/// The group aliases of a project: `project-ID`, `folder-ID` and `organization-ID`.
#[derive(Clone, PartialEq)]
pub(super) struct Ancestry(pub(super) ServiceAccount, pub(super) String);

impl Lookup for Ancestry {
    type Answer = Vec<String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let client = self.0.client().await.map_err(unavailable)?;
            let ancestors = client.ancestry(&self.1).await.map_err(unavailable)?;
            let aliases = ancestors.into_iter().map(|(kind, id)| format!("{kind}-{id}"));
            Ok(aliases.collect::<Vec<String>>())
        })
    }
}
