//! What the engines for clouds share.

use holdfast_connectors::http::Error;
use holdfast_contract::{
    BoxFuture, Context, FormatGate, Lease, LeaseState, Lookup, LookupError, Refusal, Work,
};
use holdfast_types::NamespaceId;
use std::future::Future;
use std::sync::Arc;

/// The lists of a cloud can lack a new object for some time.
const VISIBLE_MS: u64 = 10 * 60 * 1000;

/// A request to a cloud, with everything that the result depends on except `By`: who sends it.
pub(crate) trait Task<By>: Clone + PartialEq + Send + Sync + 'static {
    type Answer: Send + Sync + 'static;
    const WORK: Work;

    fn run(&self, by: &By) -> impl Future<Output = Result<Self::Answer, Error>> + Send;
}

#[derive(PartialEq)]
struct Question<By, T>(Arc<By>, T);

impl<By, T: Clone> Clone for Question<By, T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0), self.1.clone())
    }
}

impl<By: PartialEq + Send + Sync + 'static, T: Task<By>> Lookup for Question<By, T> {
    type Answer = T::Answer;
    const WORK: Work = T::WORK;

    fn run(&self) -> BoxFuture<'_, Result<T::Answer, LookupError>> {
        Box::pin(async { self.1.run(&self.0).await.map_err(LookupError::failed) })
    }
}

/// Does a task. If it changes something, all names in it must have been committed before.
pub(crate) fn ask<By: PartialEq + Send + Sync + 'static, T: Task<By>>(
    ctx: &mut Context<'_>,
    by: &Arc<By>,
    task: T,
) -> Result<Arc<T::Answer>, Refusal> {
    if T::WORK == Work::Change {
        ctx.allow_changes();
    }
    ctx.lookup(&Question(Arc::clone(by), task))
}

/// Checks the result of a revocation. If the cloud did not list a secret that was created only minutes ago, the revocation
/// must be repeated later.
pub(crate) fn check_removed(ctx: &Context<'_>, lease: &Lease, found: bool) -> Result<(), Refusal> {
    let was_created = matches!(lease.state, LeaseState::Active | LeaseState::Revoking);
    let is_new = ctx.now_ms() < lease.issued_ms.saturating_add(VISIBLE_MS);
    if !found && was_created && is_new {
        let text = "the cloud does not list the new secret yet";
        return Err(Refusal::Upstream(text.to_owned()));
    }
    Ok(())
}

/// Refuses to delete credentials that are still needed to end leases.
pub(crate) fn check_no_leases(ctx: &mut Context<'_>) -> Result<(), Refusal> {
    if !ctx.host().has_leases()? {
        return Ok(());
    }
    let text =
        "these credentials are needed to remove secrets with a lease; revoke the leases first";
    Err(Refusal::Invalid(text.to_owned()))
}

/// Whether settings stand for the node's identity. Only the root namespace may use it.
pub(crate) fn has_identity(ctx: &Context<'_>, uses_identity: bool) -> bool {
    uses_identity && ctx.namespace == NamespaceId::ROOT
}

/// Whether settings that are now written without credentials stand for the node's identity. Those
/// of earlier formats issued nothing, and an upgrade must not change that.
pub(crate) fn offers_identity(ctx: &Context<'_>) -> Result<bool, Refusal> {
    Ok(ctx.namespace == NamespaceId::ROOT && ctx.txn.supports(FormatGate::CLOUD_IDENTITY)?)
}
