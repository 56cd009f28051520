//! Asks IAM for the path of a caller's role, which STS leaves out.

use super::config::CONFIG;
use super::{accounts, arn};
use holdfast_connectors::aws::{Account, Error, IamRole};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use holdfast_types::MountId;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Maximum number of IAM roles whose paths a node caches for AWS logins.
const CACHED_ROLES_MAX: usize = 10_000;
const FAILED: &str = "bound_iam_principal_arn depends on the path of the caller's IAM role, and IAM did not tell it; \
    the server's log has the cause. Allow iam:GetRole for the credentials of config/client (for another account, \
    config/sts), or bind the role's ARN without a path or a wildcard";

/// IAM has low rate limits, and the path that belongs to a unique ID never changes. The key is the mount, its IAM
/// endpoint and the ARN without a path, so one tenant's endpoint cannot answer for another's.
static CACHE: Mutex<BTreeMap<(MountId, String, String), IamRole>> = Mutex::new(BTreeMap::new());

#[derive(Clone, PartialEq)]
struct GetRole {
    mount: MountId,
    account: Account,
    /// The role and the external ID with which the caller's account is reached.
    assumed: Option<(String, String)>,
    principal: String,
    unique_id: Option<String>,
}

impl GetRole {
    /// IAM answers for the account of the credentials, which may have another role of this name.
    fn is_caller(&self, role: &IamRole) -> bool {
        arn::without_path(&role.arn, ":role/") == self.principal
            && self.unique_id.as_ref().is_none_or(|id| *id == role.id)
    }

    async fn ask(&self) -> Result<Option<IamRole>, Error> {
        let name = arn::short_name(&self.principal);
        match &self.assumed {
            Some((role, id)) => self.account.assume(role, id).await?.role(name).await,
            None => self.account.role(name).await,
        }
    }
}

impl Lookup for GetRole {
    type Answer = Option<String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Option<String>, LookupError>> {
        Box::pin(async {
            let principal = &self.principal;
            let key = (self.mount, self.account.iam_endpoint.clone(), principal.clone());
            if let Some(role) = CACHE.lock().get(&key).filter(|role| self.is_caller(role)) {
                return Ok(Some(role.arn.clone()));
            }
            // The client is not authenticated, and the error names the server's own AWS identity.
            let found = self.ask().await.map_err(|error| {
                tracing::warn!(%error, principal, "cannot look up an iam role");
                LookupError::Failed(FAILED.to_owned())
            })?;
            let Some(role) = found.filter(|role| self.is_caller(role)) else {
                tracing::warn!(principal, "iam role not found; another account needs config/sts");
                return Ok(None);
            };
            let mut cache = CACHE.lock();
            if cache.len() >= CACHED_ROLES_MAX {
                cache.pop_first();
            }
            cache.insert(key, role.clone());
            Ok(Some(role.arn))
        })
    }
}

/// The ARN of a role with its path; `None` if IAM does not have this role. A renewal knows no unique ID.
pub(super) fn full_arn(
    ctx: &mut Context<'_>,
    principal: &str,
    unique_id: Option<&str>,
) -> Result<Option<String>, Refusal> {
    let question = GetRole {
        mount: ctx.mount.id,
        account: CONFIG.draft(ctx)?.account(),
        assumed: accounts::role_for(ctx, principal.split(':').nth(4).unwrap_or_default())?,
        principal: principal.to_owned(),
        unique_id: unique_id.map(str::to_owned),
    };
    Ok(Option::clone(&*ctx.lookup(&question)?))
}
