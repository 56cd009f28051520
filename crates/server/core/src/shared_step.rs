//! Runs the [`SharedStep`]s of a mount one at a time, so that those that have waited find their work done.

use crate::Core;
use crate::transactions::DEADLINE;
use holdfast_contract::{Refusal, SharedStep, mounts};
use holdfast_machine::Priority;
use holdfast_types::{MountId, NamespaceId};

/// The locks of shared steps, over which mounts are spread. They only save work: steps that overlap conflict.
pub(crate) type StepLocks = [tokio::sync::Mutex<()>; 32];

impl Core {
    /// Returns when the work is committed, with its warning.
    pub async fn run_shared_step(
        &self,
        namespace: NamespaceId,
        mount: MountId,
        step: SharedStep,
    ) -> Result<Option<String>, Refusal> {
        let lock = &self.step_locks[usize::from(mount.0[0]) % self.step_locks.len()];
        let _turn = tokio::time::timeout(DEADLINE, lock.lock()).await;
        // The local state includes the request's commit, so a missing record means that the work is done.
        if !self.begin_local()?.contains(&step.pending)? {
            return Ok(None);
        }
        let mut warning = None;
        self.until_committed_for(
            &self.own_client,
            Priority::Revocation,
            namespace,
            mount,
            |txn, lookups| {
                warning = None;
                if txn.contains(&step.pending)?
                    && let Some((entry, false)) = mounts::by_id(txn, namespace, mount)?
                {
                    let mut ctx = self.context(txn, lookups, namespace, &entry);
                    warning = (step.run)(&mut ctx.confined(), &step.pending)?;
                    ctx.confined().txn.delete(&step.pending)?;
                }
                Ok(())
            },
        )
        .await?;
        Ok(warning)
    }
}
