//! Calls the external plugin of a mount for an admitted request, and completes the response.
//!
//! The admission is a transaction of its own. It takes the token's use, the approvals and the `Idempotency-Key` before the
//! plugin can act. A second transaction checks the token again, and activates the lease, creates the token of a login, or
//! wraps the response. A secret that does not reach its client is revoked.

use crate::features::leases::issue;
use crate::features::{capabilities, idempotency, lockout, login, wrapping};
use holdfast_access::{acl_of_caller, tokens};
use holdfast_barrier::{CommitError, Freshness, Txn};
use holdfast_contract::{
    Call, Caller, Effect, Lookups, MountEntry, Namespace, Operation, PluginGuard, Refusal, Reply,
    SysContext, mounts,
};
use holdfast_core::Core;
use holdfast_core::request::Request;
use holdfast_core::transactions::DEADLINE;
use holdfast_host::plugin_mounts::response::{self, AnsweredRequest, PluginResponse};
use holdfast_host::plugin_mounts::{CallAnswer, CallFault, CallPurpose, PluginCall};
use holdfast_identity::Codes;
use holdfast_lease::{LeaseId, leases};
use holdfast_machine::Priority;
use holdfast_types::NamespaceId;
use std::sync::Arc;

const ROOT: NamespaceId = NamespaceId::ROOT;

/// A request that may call the plugin.
pub(crate) struct AdmittedCall {
    pub(crate) mount: Arc<MountEntry>,
    pub(crate) guard: PluginGuard,
    /// Whether policies would also have allowed it if its target existed.
    pub(crate) may_update: bool,
    pub(crate) caller: Option<Arc<Caller>>,
    /// The uses of the token can run out during the call, which does not take back the one that this request has.
    pub(crate) has_limited_uses: bool,
    /// Without its fields.
    pub(crate) call: Call,
    /// See [`PluginCall::request`].
    pub(crate) request: Vec<u8>,
}

/// Returns the response, and the index of a state that has all of the request's changes.
pub(crate) async fn call(
    core: &Core,
    request: &Request,
    mut admitted: AdmittedCall,
) -> Result<(Reply, u64), Refusal> {
    let mount = admitted.mount.id;
    let purpose = CallPurpose::Request { guard: admitted.guard, may_update: admitted.may_update };
    let call = PluginCall { mount, purpose, request: std::mem::take(&mut admitted.request) };
    let writes = request.operation.usual_effect() == Effect::Write;
    let answered = match core.plugin_turn(mount, &request.client).await {
        Ok(_turn) => core.plugins.call(call).await,
        Err(refusal) => Err(CallFault::Busy(refusal.to_string())),
    };
    let answer = answered.map_err(|fault| {
        let fault = if admitted.caller.is_some() { fault } else { fault.without_details() };
        match if writes { fault.into() } else { fault.without_effect().into() } {
            Refusal::Unavailable(why) if writes => idempotency::after_unused_mark(request, why),
            refusal => refusal,
        }
    })?;
    let completion = Completion { core, request, admitted: &admitted, answer: &answer };
    let completed = completion.run().await;
    let is_delivered = completed.as_ref().is_ok_and(|reply| reply.status.is_none_or(is_success));
    if let Some(id) = completion.lease().filter(|_| !is_delivered) {
        // The leader revokes it now. If this commit fails, it does so when the pending lease expires.
        let ended = core.until_committed(ROOT, mount, |txn, _| Ok(leases::end(txn, ROOT, &id)?));
        if let Err(error) = ended.await {
            tracing::warn!(%error, "cannot revoke a pending lease, will revoke it on expiry");
        }
    }
    let reply = completed.map_err(|refusal| match refusal {
        Refusal::Plugin(_) | Refusal::Upstream(_) => refusal,
        // Any other error would say that nothing was written. A login or a lease is all that its request does.
        _ if writes && admitted.caller.is_some() && answer.lease.is_none() => CommitError::Unknown(
            format!("the plugin has answered, but its response is withheld: {refusal}"),
        )
        .into(),
        _ => refusal,
    })?;
    let applied = core.barrier.replica().view().map_or(0, |view| view.position().index);
    Ok((reply, answer.index.max(applied)))
}

const fn is_success(status: u16) -> bool {
    status < 300
}

/// What follows the answer of a plugin.
struct Completion<'a> {
    core: &'a Core,
    request: &'a Request,
    admitted: &'a AdmittedCall,
    answer: &'a CallAnswer,
}

impl Completion<'_> {
    fn lease(&self) -> Option<LeaseId> {
        Some(LeaseId { mount: self.admitted.mount.id, path: self.answer.lease.clone()? })
    }

    fn translate(&self) -> Result<PluginResponse, Refusal> {
        // Only a login needs the date.
        let mut date_s = 0;
        if self.admitted.guard == PluginGuard::Open {
            let txn = self.core.barrier.begin_local().map_err(|_| Refusal::Sealed)?;
            date_s = txn.date(txn.stamp_ms()).unix_ms() / 1000;
        }
        let request = AnsweredRequest {
            mount: &self.admitted.mount,
            operation: self.request.operation,
            guard: self.admitted.guard,
            has_token: self.request.token.is_some(),
            path: self.admitted.call.path.as_str(),
            date_s: i64::try_from(date_s).unwrap_or(0),
        };
        response::translate(request, &self.answer.reply)
    }

    async fn run(&self) -> Result<Reply, Refusal> {
        let (core, client) = (self.core, &self.request.client);
        let mut first = self.translate()?;
        let is_wrapped = client.wrap_ttl.or(first.wrap_ttl).is_some();
        if self.answer.lease.is_none() && first.login.is_none() && !is_wrapped {
            if first.reply.data.is_some() && self.admitted.caller.is_some() {
                // The token must be valid in a state that has everything that the plugin has read.
                let mut txn = core.begin(Freshness::AtLeast(self.answer.index), DEADLINE).await?;
                self.check_caller(&mut txn, &mut first.reply)?;
            }
            return Ok(first.reply);
        }
        let (mut first, mut result) = (Some(first), Ok(Reply::none()));
        let mount = self.admitted.mount.id;
        core.until_committed_for(client, Priority::Normal, ROOT, mount, |txn, lookups| {
            let response = first.take().map_or_else(|| self.translate(), Ok)?;
            result = self.issue(txn, lookups, response);
            match &mut result {
                // It counts toward the lockout of the entity.
                Err(refusal @ Refusal::WrongCode { .. }) => {
                    txn.discard_writes();
                    lockout::count_failed_login(txn, ROOT, None, refusal)
                }
                Err(refusal) => Err(std::mem::replace(refusal, Refusal::Waiting)),
                Ok(_) => Ok(()),
            }
        })
        .await?;
        result
    }

    /// Withholds the response from a token that was revoked during the call, and filters a listing.
    fn check_caller(&self, txn: &mut Txn, reply: &mut Reply) -> Result<(), Refusal> {
        let (Some(caller), Some(token)) = (&self.admitted.caller, &self.request.token) else {
            return Ok(());
        };
        if !self.admitted.has_limited_uses && !tokens::exists(txn, token)? {
            return Err(Refusal::InvalidToken);
        }
        if !caller.entity_id.is_empty() {
            // It fails for a disabled entity.
            holdfast_identity::load(txn, caller.home.id, &caller.entity_id)?;
        }
        if let (Operation::List, Some(data)) = (self.request.operation, &mut reply.data) {
            let acl = acl_of_caller(txn, caller, "")?;
            capabilities::filter_keys(&acl, &self.admitted.mount, &self.admitted.call, data);
        }
        Ok(())
    }

    fn issue(
        &self,
        txn: &mut Txn,
        lookups: &mut Lookups,
        response: PluginResponse,
    ) -> Result<Reply, Refusal> {
        let PluginResponse { mut reply, lease, login, wrap_ttl } = response;
        let (request, admitted) = (self.request, self.admitted);
        self.check_caller(txn, &mut reply)?;
        if !reply.status.is_none_or(is_success) {
            return Ok(reply);
        }
        let is_same = |(entry, is_removed): &(Arc<MountEntry>, bool)| {
            !is_removed && entry.generation == admitted.mount.generation
        };
        let disabled = || Refusal::Invalid("the mount was disabled during the request".to_owned());
        let (mount, _) =
            mounts::by_id(txn, ROOT, admitted.mount.id)?.filter(is_same).ok_or_else(disabled)?;
        let (client, caller) = (&request.client, admitted.caller.as_deref());
        let ctx =
            &mut SysContext { client, caller, ..self.core.context(txn, lookups, ROOT, &mount) };
        if let Some(id) = self.lease() {
            reply.lease = Some(issue::adopt(ctx, &id, lease, self.answer.exceeds_quota)?);
        }
        if let Some(login) = login {
            login::token(ctx, login, &request.path, &Codes::from_headers(client), &mut reply)?;
        }
        if let Some(ttl) = client.wrap_ttl.into_iter().chain(wrap_ttl).min() {
            let slash = if request.operation == Operation::List { "/" } else { "" };
            let path = format!("{}{slash}", request.path.as_str());
            wrapping::wrap(ctx.txn, &Namespace::root(), client, ttl, &path, &mut reply)?;
        }
        Ok(reply)
    }
}
