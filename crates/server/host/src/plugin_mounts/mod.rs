//! Runs the mounts of external secrets and auth plugins.
//!
//! ```text
//! any node   routes and authorizes a request, and commits its admission     kinds
//!            sends the call to the leader                                   calls
//! leader     finds or starts the mount's process                            supervisor, instance
//!            serves the plugin's storage, one fenced transaction per call   storage, fence
//!            commits a returned secret as a pending lease                   leases
//! any node   checks the reply, and activates the lease or creates a token   response, logins
//! ```
//!
//! Plugins keep locks and caches in memory, so each mount has one process in the whole cluster. Only the root namespace has
//! such mounts, because plugins open their own connections.

mod calls;
pub mod fence;
pub mod imports;
mod installed;
mod instance;
mod kinds;
pub mod leases;
mod logins;
pub mod probe;
pub mod response;
mod storage;
mod supervisor;

pub use calls::{CallAnswer, CallFault, CallPurpose, PluginCall};
pub use kinds::{KINDS, routes};
pub use storage::{backend_uuid, create};
pub use supervisor::in_use;

use crate::plugin_catalog;
use holdfast_barrier::{Barrier, Txn};
use holdfast_connectors::plugin::{PluginNode, PluginSettings, Plugins};
use holdfast_contract::{BoxFuture, MountEntry, Refusal};
use holdfast_types::MountId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

tokio::task_local! {
    static MOUNTS: Arc<PluginMounts>;
}

/// Refuses a mount whose plugin must not run now.
pub type CheckUnpaused = fn(&mut Txn, &MountEntry) -> Result<(), Refusal>;

/// The external plugins of one node.
pub struct PluginMounts {
    barrier: Arc<Barrier>,
    programs: Arc<Plugins>,
    check_unpaused: CheckUnpaused,
    slots: Mutex<BTreeMap<MountId, Arc<supervisor::MountSlot>>>,
    is_stopping: AtomicBool,
}

struct BarrierState(Weak<Barrier>);

impl PluginNode for BarrierState {
    fn is_sealed(&self) -> bool {
        self.0.upgrade().is_none_or(|barrier| barrier.is_sealed())
    }

    fn sandboxes_databases(&self) -> bool {
        let txn = self.0.upgrade().and_then(|barrier| barrier.begin_local().ok());
        txn.is_none_or(|mut txn| plugin_catalog::sandboxes_databases(&mut txn) != Ok(false))
    }
}

impl PluginMounts {
    #[must_use]
    pub fn new(
        barrier: &Arc<Barrier>,
        settings: PluginSettings,
        check_unpaused: CheckUnpaused,
    ) -> Arc<Self> {
        let (node, _) = barrier.replica().node_and_leader();
        let state = BarrierState(Arc::downgrade(barrier));
        Arc::new(Self {
            barrier: Arc::clone(barrier),
            programs: Arc::new(Plugins::new(node.0, settings, state)),
            check_unpaused,
            slots: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    /// Runs a lookup that may use plugins of any type.
    pub fn scope<T: 'static>(
        self: Arc<Self>,
        work: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        let work = Arc::clone(&self.programs).scope(work);
        Box::pin(MOUNTS.scope(self, work))
    }

    fn current() -> Result<Arc<Self>, CallFault> {
        let text = "external plugins are available only in the root namespace";
        MOUNTS.try_with(Arc::clone).map_err(|_| CallFault::Refused(text.to_owned()))
    }
}
