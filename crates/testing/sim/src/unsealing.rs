//! Checks at the end of a run, after its rekeys and crashes, that every way to unseal works, and that retired shares open
//! no new snapshot.

use crate::cluster::Cluster;
use crate::node::NodeHandle;
use crate::request::run_on;
use holdfast_barrier::testing::opens_newer_snapshot;
use holdfast_barrier::{Barrier, EncryptedKey, ProviderError, SealProvider};
use holdfast_machine::BoxFuture;
use holdfast_memory::SecretKey;
use holdfast_request::NodeService;
use holdfast_types::ClusterId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NAME: &str = "simulated";
/// Longer than the backoff of auto-unseal.
const UNSEAL_TIME: Duration = Duration::from_secs(90);

/// The state of the external system behind the automatic seal.
#[derive(Default)]
pub(crate) struct SimulatedKms {
    is_added: AtomicBool,
    /// Not before the end, because the checker `sealed` expects a request for each unsealing.
    serves_sealed_nodes: AtomicBool,
}

struct KmsClient {
    kms: Arc<SimulatedKms>,
    node: Weak<NodeService>,
}

impl SealProvider for KmsClient {
    fn name(&self) -> &str {
        NAME
    }

    fn kind(&self) -> &str {
        NAME
    }

    fn encrypt<'a>(
        &'a self,
        _: ClusterId,
        key: &'a SecretKey,
    ) -> BoxFuture<'a, Result<EncryptedKey, ProviderError>> {
        let (bytes, depends_on) = (key.expose().to_vec(), String::new());
        Box::pin(async { Ok(EncryptedKey { bytes, depends_on }) })
    }

    fn decrypt<'a>(
        &'a self,
        _: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<SecretKey, ProviderError>> {
        Box::pin(async {
            let is_sealed = self.node.upgrade().is_none_or(|node| node.barrier().is_sealed());
            if is_sealed && !self.kms.serves_sealed_nodes.load(Ordering::Relaxed) {
                return Err(ProviderError("it is unreachable".to_owned()));
            }
            Ok(SecretKey::fill_with(|key| key.copy_from_slice(encrypted)))
        })
    }
}

/// Gives a running node the automatic seal, if the cluster has it.
pub(crate) fn configure(cluster: &Cluster, node: u64) {
    let Some(handle) =
        cluster.handle(node).filter(|_| cluster.kms.is_added.load(Ordering::Relaxed))
    else {
        return;
    };
    let service = Arc::clone(&handle.service);
    let (kms, node) = (Arc::clone(&cluster.kms), Arc::downgrade(&service));
    service.barrier().use_seals(vec![Arc::new(KmsClient { kms, node })]);
    drop(run_on(&handle, async move { service.barrier().run_seals().await }));
}

/// Adds the automatic seal to a new cluster.
pub(crate) async fn add_seal(cluster: &Cluster) -> Result<(), String> {
    cluster.kms.is_added.store(true, Ordering::Relaxed);
    cluster.ids().into_iter().for_each(|node| configure(cluster, node));
    let handle = cluster.handle(1).ok_or("node 1 is down")?;
    let service = Arc::clone(&handle.service);
    let added = run_on(&handle, async move { service.barrier().add_seal(NAME, UNSEAL_TIME).await });
    added.await.ok_or("node 1 died")?.map_err(|why| why.to_string())
}

/// Call it on a recovered cluster, after the history has ended.
pub(crate) async fn check(cluster: &Cluster, has_backup: bool) -> Result<(), String> {
    let nodes = cluster.active_nodes().into_iter();
    let handles: Vec<NodeHandle> = nodes.filter_map(|node| cluster.handle(node)).collect();
    handles.iter().for_each(|handle| handle.service.barrier().allow_unseal_from_peers());
    let handle = handles.last().ok_or("no node runs")?;
    let (service, cluster) = (Arc::clone(&handle.service), cluster.clone());
    let checked = run_on(handle, async move {
        let barrier = service.barrier();
        let sets = cluster.keys.lock().held().to_vec();
        let with_shares = async {
            for share in sets.iter().flat_map(|set| &set.shares) {
                // Holders also keep retired shares.
                drop(barrier.submit_share(share, None).await);
            }
        };
        unseals(barrier, "shares", with_shares).await?;
        unseals(barrier, "peers", barrier.unseal_from_peers()).await?;
        if cluster.kms.is_added.load(Ordering::Relaxed) {
            cluster.kms.serves_sealed_nodes.store(true, Ordering::Relaxed);
            unseals(barrier, "automatic seal", async {}).await?;
            cluster.kms.serves_sealed_nodes.store(false, Ordering::Relaxed);
        }
        check_retired_shares(&cluster, barrier, has_backup).await
    });
    checked.await.ok_or("the node died")?
}

async fn unseals(
    barrier: &Barrier,
    way: &str,
    work: impl Future<Output = ()>,
) -> Result<(), String> {
    barrier.forget_keys();
    let unsealed = async {
        while barrier.is_sealed() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        done = timeout(UNSEAL_TIME, unsealed) => done.map_err(|_| format!("the {way} did not unseal a node")),
        never = async { work.await; std::future::pending().await } => never,
    }
}

async fn check_retired_shares(
    cluster: &Cluster,
    barrier: &Barrier,
    has_backup: bool,
) -> Result<(), String> {
    // A restore brings older keys back.
    if barrier.last_restore().is_some() {
        return Ok(());
    }
    let parts: Result<Vec<_>, _> = barrier.snapshot().map_err(|why| why.to_string())?.collect();
    let newer = parts.map_err(|why| why.to_string())?.concat();
    let mut retired = cluster.keys.lock().ever_held().to_vec();
    retired.retain(|set| barrier.keys_behind(&set.shares).is_none());
    // The unseal above can have completed a rekey.
    let archived = match barrier.keys_written_at().filter(|_| has_backup) {
        Some(index) => Some(
            Box::pin(crate::backup::catch_up(cluster, index))
                .await
                .map_err(|why| why.to_string())?,
        ),
        None => None,
    };
    let mut result = Ok(());
    cluster.operator.visit_files(|older| {
        for (set, newer) in retired
            .iter()
            .flat_map(|set| std::iter::repeat(set).zip(archived.iter().chain([&newer])))
        {
            match opens_newer_snapshot(&set.shares, older, newer) {
                Some(true) => {
                    result = Err("retired shares and an old snapshot open a new one".to_owned())
                }
                Some(false) => cluster.operator.count("retired-shares-check"),
                None => {}
            }
        }
    });
    result
}
