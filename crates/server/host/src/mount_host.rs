//! The implementation of [`Host`]. The mount and the namespace always come from the context.

use crate::plugin_catalog::PluginType;
use crate::{kv_transfer, managed_keys, plugin_catalog, sync};
use holdfast_access::{passwords, tokens};
use holdfast_barrier::TxnError;
use holdfast_contract::{
    Host, InvitationRights, Lease, ManagedResults, ManagedTasks, Object, Operation, PluginEntry,
    Refusal, SysContext, mounts,
};
use holdfast_engines::support::object;
use holdfast_keys::{Hash, PublicKey};
use holdfast_lease::{Expiring, LeaseId, jobs, leases, reschedule};
use serde_json::Value as Json;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The host of a context's mount.
#[must_use]
pub fn of_mount(ctx: SysContext<'_>) -> Box<dyn Host + '_> {
    Box::new(MountHost(ctx, None))
}

/// The context, and the caller's rights once a handler has asked about them.
struct MountHost<'a>(SysContext<'a>, Option<kv_transfer::Rights>);

impl MountHost<'_> {
    fn lease_id(&self, path: &str) -> LeaseId {
        let (mount, path) = (self.0.mount.id, path.to_owned());
        LeaseId { mount, path }
    }
}

fn require(is_allowed: bool) -> Result<(), Refusal> {
    let refusal = Refusal::Internal("an engine reached outside its mount");
    is_allowed.then_some(()).ok_or(refusal)
}

impl Host for MountHost<'_> {
    fn run_job_by(&mut self, job: &str, at_ms: u64) -> Result<(), TxnError> {
        jobs::run_by(self.0.txn, self.0.namespace, self.0.mount.id, job, at_ms)
    }

    fn report_job_failure(&mut self, job: &str, error: &str) -> Result<(), TxnError> {
        jobs::report_failure(self.0.txn, self.0.namespace, self.0.mount.id, job, error)
    }

    fn expire(&mut self, path: &str, from: Option<u64>, to: Option<u64>) -> Result<(), TxnError> {
        if self.0.mount.id == mounts::SYSTEM {
            return Err(TxnError::Invariant("sys/tools has no records"));
        }
        let id = format!("{}/{path}", self.0.mount.id);
        let records = Expiring::Records { id };
        reschedule(self.0.txn, self.0.namespace, from, to, &records)
    }

    fn has_leases(&mut self) -> Result<bool, TxnError> {
        leases::need_settings(self.0.txn, self.0.namespace, self.0.mount.id)
    }

    fn list_leases(&mut self, directory: &str) -> Result<Vec<String>, TxnError> {
        leases::list(self.0.txn, self.0.namespace, self.0.mount.id, directory)
    }

    fn lease(&mut self, path: &str) -> Result<Option<Arc<Lease>>, TxnError> {
        leases::load(self.0.txn, self.0.namespace, &self.lease_id(path))
    }

    fn end_lease(&mut self, path: &str) -> Result<(), TxnError> {
        leases::end(self.0.txn, self.0.namespace, &self.lease_id(path))
    }

    fn generate_password(&mut self, policy: &str) -> Result<Zeroizing<String>, Refusal> {
        passwords::generate(self.0.txn, self.0.namespace, policy)
    }

    fn allows(&mut self, operation: Operation, path: &str, body: Object) -> Result<bool, Refusal> {
        let rights = match &mut self.1 {
            Some(rights) => rights,
            unknown => unknown.insert(kv_transfer::Rights::of_caller(&mut self.0)?),
        };
        rights.allow(&self.0, operation, path, body)
    }

    fn secret_deleted(&mut self, path: &str, with_copies: bool) -> Result<Vec<String>, Refusal> {
        sync::on_delete(&mut self.0, path, with_copies)
    }

    fn managed_key(&mut self, name: &str) -> Result<(PublicKey, Option<Hash>), Refusal> {
        managed_keys::find(&mut self.0, name).map(|key| (key.public.clone(), key.oaep))
    }

    fn use_managed_keys(&mut self, tasks: ManagedTasks) -> Result<Arc<ManagedResults>, Refusal> {
        managed_keys::run(&mut self.0, tasks)
    }

    fn plugin_version(&mut self, name: &str, asked: &str) -> Result<Option<String>, Refusal> {
        Ok(plugin_catalog::choose(&mut self.0, PluginType::Database, name, asked)?
            .map(|found| found.version))
    }

    fn plugin(&mut self, name: &str, version: &str) -> Result<Option<PluginEntry>, Refusal> {
        let found = plugin_catalog::find(&mut self.0, PluginType::Database, name, version)?;
        Ok(found.map(plugin_catalog::entry))
    }

    fn token_key(&mut self, accessor: &str) -> Result<Option<String>, Refusal> {
        require(self.0.mount.id == mounts::CUBBYHOLE)?;
        let key = tokens::key_of_accessor(self.0.txn, self.0.namespace, accessor)?;
        Ok(key)
    }

    fn create_user_anchor(&mut self, alias: &str) -> Result<(), Refusal> {
        require(self.0.mount.is_auth())?;
        tokens::create_user_root(self.0.txn, self.0.namespace, self.0.mount, alias)
    }

    fn revoke_user_tokens(&mut self, alias: &str) -> Result<(), Refusal> {
        require(self.0.mount.is_auth())?;
        Ok(tokens::revoke_user(self.0.txn, self.0.mount, alias)?)
    }

    fn is_user_enabled(&mut self, alias: &str) -> Result<Option<bool>, Refusal> {
        require(self.0.mount.is_auth())?;
        holdfast_identity::is_enabled(&mut self.0, alias)
    }

    fn update_groups(&mut self, alias: &str, groups: &[String]) -> Result<(), Refusal> {
        require(self.0.mount.is_auth())?;
        holdfast_identity::update_groups(&mut self.0, alias, groups)
    }

    fn invitation_rights(&mut self, alias: &str) -> Result<InvitationRights, Refusal> {
        require(self.0.mount.is_auth())?;
        holdfast_identity::invitation_rights(&mut self.0, alias, may_enroll)
    }

    fn accept_invitation(
        &mut self,
        alias: &str,
        by: &InvitationRights,
    ) -> Result<Vec<Json>, Refusal> {
        require(self.0.mount.is_auth())?;
        holdfast_identity::accept_invitation(&mut self.0, alias, by)
    }

    fn check_user_factors(&mut self, alias: &str, passcode: &str) -> Result<(), Refusal> {
        require(self.0.mount.is_auth())?;
        holdfast_identity::check_user_factors(&mut self.0, alias, passcode)
    }
}

/// Whether the caller could create an entity's TOTP key.
fn may_enroll(ctx: &mut SysContext<'_>, method: &str, entity: &str) -> Result<bool, Refusal> {
    let (identity, _) = mounts::by_id(ctx.txn, ctx.namespace, mounts::IDENTITY)?
        .ok_or(Refusal::Internal("no identity mount"))?;
    let body = object::of([("method_id", method.into()), ("entity_id", entity.into())]);
    let route = "mfa/method/totp/admin-generate";
    kv_transfer::allows(&mut ctx.on_mount(&identity), Operation::Write, route, body)
}
