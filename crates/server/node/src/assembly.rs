//! The parts of a node that do not depend on the machine: consensus, barrier, request pipeline and their background
//! tasks. The server runs them on real disks, networks and threads; the simulator on virtual ones.

use holdfast_barrier::{Barrier, Environment};
use holdfast_consensus::{Consensus, Host, Options, StartError, hosted};
use holdfast_core::NodeInfo;
use holdfast_machine::{BoxFuture, PeerHandler, Replica, Role};
use holdfast_request::NodeService;
use std::sync::{Arc, Weak};
use tokio::task::JoinSet;

/// A running node without its API listener.
pub struct Assembly {
    /// Raft.
    pub consensus: Consensus,
    /// The request pipeline.
    pub service: Arc<NodeService>,
    background: JoinSet<()>,
}

impl Assembly {
    /// Starts consensus and everything above it on the current runtime. `environment` should have the same clock as
    /// `options`. `pipeline` creates the request pipeline: [`NodeService::new`], or one with additional kinds of mounts.
    pub async fn start(
        options: Options,
        environment: Arc<dyn Environment>,
        cluster_name: String,
        pipeline: impl FnOnce(Arc<Barrier>, NodeInfo) -> NodeService,
    ) -> Result<Self, StartError> {
        let host = Arc::clone(&options.host);
        let info = NodeInfo {
            version: options.version.clone(),
            cluster_name,
            audit_directory: None,
            snapshot_directory: None,
        };
        let consensus = Consensus::start(options).await?;
        let service = |barrier| pipeline(barrier, info);
        Ok(Self::above(consensus, &host, environment, service))
    }

    /// Starts everything above a running consensus on the current runtime, which need not be the one that consensus
    /// runs on.
    pub(crate) fn above(
        consensus: Consensus,
        host: &Arc<dyn Host>,
        environment: Arc<dyn Environment>,
        pipeline: impl FnOnce(Arc<Barrier>) -> NodeService,
    ) -> Self {
        let replica: Arc<dyn Replica> = Arc::new(consensus.clone());
        let barrier = Arc::new(Barrier::new(replica, environment));
        let handler: Weak<Barrier> = Arc::downgrade(&barrier);
        consensus.set_peer_handler(handler as Weak<dyn PeerHandler>);
        let service = Arc::new(pipeline(Arc::clone(&barrier)));
        let answers: Weak<NodeService> = Arc::downgrade(&service);
        barrier.set_pipeline(answers as Weak<dyn PeerHandler>);
        let mut background = JoinSet::new();
        let seals = barrier.has_seals().then(|| Arc::clone(&barrier));
        let watch_seal = async move { barrier.watch().await };
        let (leader, replica) = (Arc::clone(&service), consensus.clone());
        let leader_work = async move {
            leader.run_leader(|| replica.raft_status().role == Role::Leader).await;
        };
        let reader = Arc::clone(&service);
        let read_times =
            async move { reader.supervise("read times", || reader.run_read_times()).await };
        let watcher = Arc::clone(&service);
        let unusual_access = async move {
            watcher.supervise("unusual access", || watcher.run_unusual_access()).await
        };
        let (saver, replica) = (Arc::clone(&service), consensus.clone());
        let snapshots = async move {
            let leads = || replica.raft_status().role == Role::Leader;
            saver.supervise("snapshots", || saver.run_snapshots(leads)).await;
        };
        let auditor = Arc::clone(&service);
        let mut tasks = vec![
            on(host, async move { auditor.run_audit_health().await }),
            on(host, watch_seal),
            on(host, leader_work),
            on(host, snapshots),
            on(host, read_times),
            on(host, unusual_access),
        ];
        if let Some(barrier) = seals {
            tasks.push(on(host, async move { barrier.run_seals().await }));
        }
        for task in tasks {
            host.adopt(background.spawn(task));
        }
        Self { consensus, service, background }
    }

    /// Exchanges the root key with other nodes, see [`Barrier::unseal_from_peers`].
    pub(crate) fn unseal_from_peers(&mut self, host: &Arc<dyn Host>) {
        self.service.barrier().allow_unseal_from_peers();
        let service = Arc::clone(&self.service);
        let task = on(host, async move { service.barrier().unseal_from_peers().await });
        host.adopt(self.background.spawn(task));
    }

    /// Stops the plugins of mounts, the background tasks, and then consensus.
    pub async fn stop(mut self) {
        self.service.core().plugins.stop().await;
        self.background.shutdown().await;
        self.consensus.shutdown().await;
    }
}

fn on(
    host: &Arc<dyn Host>,
    task: impl Future<Output = ()> + Send + 'static,
) -> BoxFuture<'static, ()> {
    Box::pin(hosted(Arc::clone(host), task))
}
