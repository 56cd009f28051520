//! Tests with systems in memory, on virtual time.

use super::*;
use crate::automatic_seals::changes::{AutomaticSealError, SealState};
use crate::environment::SystemEnvironment;
use crate::init::{InitError, InitOptions};
use holdfast_machine::Replica;
use holdfast_machine::testing::MemoryReplica;
use std::sync::atomic::{AtomicU8, AtomicUsize};

const SOON: Duration = Duration::from_secs(5);
const OPTIONS: InitOptions = InitOptions { cluster_name: String::new(), shares: 3, threshold: 2 };

/// A system that returns what it was given, like a safe.
#[derive(Default)]
struct Safe {
    keys: Mutex<Vec<SecretKey>>,
    away: AtomicBool,
    /// Returns other keys.
    lies: AtomicBool,
    asked: AtomicUsize,
    version: AtomicU8,
    disabled_version: Mutex<Option<u8>>,
}

impl SealProvider for Safe {
    fn name(&self) -> &str {
        "safe"
    }

    fn kind(&self) -> &str {
        "test"
    }

    fn encrypt<'a>(
        &'a self,
        _: ClusterId,
        key: &'a SecretKey,
    ) -> BoxFuture<'a, Result<EncryptedKey, ProviderError>> {
        Box::pin(async move {
            let mut keys = self.keys.lock();
            keys.push(key.duplicate());
            Ok(EncryptedKey {
                bytes: vec![
                    u8::try_from(keys.len() - 1).unwrap(),
                    self.version.load(Ordering::SeqCst),
                ],
                depends_on: "other".to_owned(),
            })
        })
    }

    fn is_outdated<'a>(
        &'a self,
        _: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<bool, ProviderError>> {
        Box::pin(async move { Ok(encrypted[1] != self.version.load(Ordering::SeqCst)) })
    }

    fn decrypt<'a>(
        &'a self,
        _: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<SecretKey, ProviderError>> {
        Box::pin(async move {
            self.asked.fetch_add(1, Ordering::SeqCst);
            if self.away.load(Ordering::SeqCst) {
                return std::future::pending().await;
            }
            if *self.disabled_version.lock() == Some(encrypted[1]) {
                return Err(ProviderError("the version is disabled".to_owned()));
            }
            let key = self.keys.lock()[usize::from(encrypted[0])].duplicate();
            let lies = self.lies.load(Ordering::SeqCst);
            Ok(if lies { SecretKey::from_bytes(&mut [7; 32]) } else { key })
        })
    }
}

/// A node of a cluster, with its task for automatic seals.
fn node(replica: &Arc<MemoryReplica>, safe: &Arc<Safe>) -> Arc<Barrier> {
    let replica = Arc::clone(replica) as Arc<dyn Replica>;
    let barrier = Arc::new(Barrier::new(replica, Arc::new(SystemEnvironment)));
    barrier.use_seals(vec![Arc::clone(safe) as _]);
    let running = Arc::clone(&barrier);
    tokio::spawn(async move { running.run_seals().await });
    barrier
}

async fn minutes(count: u64) {
    tokio::time::sleep(Duration::from_secs(60 * count)).await;
}

/// A cluster with two nodes, which have unsealed themselves, and its shares.
async fn cluster() -> (Arc<MemoryReplica>, Arc<Safe>, [Arc<Barrier>; 2], Vec<String>) {
    let replica = Arc::new(MemoryReplica::new());
    let safe = Arc::new(Safe::default());
    let nodes = [node(&replica, &safe), node(&replica, &safe)];
    let shares = nodes[0].initialize(&OPTIONS, SOON, |_| Ok(())).await.ok().unwrap().shares;
    let shares = shares.iter().map(|share| share.to_hex().to_string());
    minutes(1).await;
    assert!(nodes.iter().all(|node| !node.is_sealed()));
    (replica, safe, nodes, shares.collect())
}

#[tokio::test(start_paused = true)]
async fn restarted_node_unseals_itself_when_the_system_is_back() {
    let (replica, safe, _, _) = cluster().await;
    safe.away.store(true, Ordering::SeqCst);
    let restarted = node(&replica, &safe);
    let before = safe.asked.load(Ordering::SeqCst);
    minutes(60).await;
    assert!(restarted.is_sealed());
    let asked = safe.asked.load(Ordering::SeqCst) - before;
    assert!((30..100).contains(&asked), "{asked} questions in an hour");
    safe.away.store(false, Ordering::SeqCst);
    minutes(2).await;
    assert!(!restarted.is_sealed());
}

#[tokio::test(start_paused = true)]
async fn wrong_key_does_not_unseal() {
    let (replica, safe, nodes, _) = cluster().await;
    safe.lies.store(true, Ordering::SeqCst);
    let restarted = node(&replica, &safe);
    minutes(5).await;
    assert!(restarted.is_sealed());
    let reports = nodes[0].seal_reports().await.unwrap();
    assert!(matches!(reports[0].state, SealState::Fails(_)));
    // Neither can such a system be added.
    let refused = nodes[0].add_seal("safe", SOON).await;
    assert!(matches!(refused, Err(AutomaticSealError::Provider(..))));
    let empty = node(&Arc::new(MemoryReplica::new()), &safe);
    let refused = empty.initialize(&OPTIONS, SOON, |_| Ok(())).await;
    assert!(matches!(refused.err(), Some(InitError::Seal(_))));
}

#[tokio::test(start_paused = true)]
async fn manual_seal_holds_until_shares_unseal_one_node() {
    let (replica, safe, nodes, shares) = cluster().await;
    let root_key = nodes[0].open_keys().unwrap().root_key.duplicate();
    nodes[1].seal_cluster(SOON).await.unwrap();
    // A node that gave its root key to another may not have known of the seal.
    nodes[0].open_after_restart(root_key, 0).unwrap();
    let restarted = node(&replica, &safe);
    minutes(60).await;
    assert!(restarted.is_sealed() && nodes[1].is_sealed());
    assert!(restarted.seal_status().unwrap().sealed_by_hand);

    for share in &shares[..2] {
        restarted.submit_share(share, None).await.unwrap();
    }
    minutes(1).await;
    assert!(!restarted.is_sealed() && !nodes[1].is_sealed());
    assert!(!restarted.seal_status().unwrap().sealed_by_hand);

    // The rotation's own commit must keep the seal lifted: no node stays unsealed to repair it.
    let mut txn = restarted.begin_local().unwrap();
    txn.key_admin().rotate_audit_key().unwrap();
    restarted.commit(txn, SOON).await.unwrap();
    nodes.iter().chain([&restarted]).for_each(|node| node.forget_keys());
    minutes(1).await;
    assert!(!restarted.is_sealed());
}

#[tokio::test(start_paused = true)]
async fn host_without_keys_cannot_lift_a_manual_seal() {
    let (replica, _, nodes, _) = cluster().await;
    nodes[0].seal_cluster(SOON).await.unwrap();
    assert!(nodes[1].begin_local().is_err(), "it learns of the seal");
    let view = replica.view().unwrap();
    let put = Put {
        key: SystemKey::SealLifted.to_bytes(),
        replaces: 0,
        value: last_seal(&*view).unwrap().to_be_bytes().to_vec(),
    };
    let index = view.position().index;
    let forged = nodes[0].propose_put(index, Vec::new(), put, SOON).await;
    assert!(matches!(forged, Ok(Outcome::Applied { .. })));
    minutes(60).await;
    assert!(nodes.iter().all(|node| node.is_sealed()));
}

#[tokio::test(start_paused = true)]
async fn node_sealed_without_quorum_waits_for_shares() {
    let (replica, _, nodes, shares) = cluster().await;
    replica.set_available(false);
    assert!(nodes[0].seal_cluster(SOON).await.is_err());
    replica.set_available(true);
    minutes(60).await;
    assert!(nodes[0].is_sealed() && !nodes[1].is_sealed());
    for share in &shares[1..] {
        nodes[0].submit_share(share, None).await.unwrap();
    }
    assert!(!nodes[0].is_sealed());
}

#[tokio::test(start_paused = true)]
async fn removed_seal_does_not_unseal() {
    let (replica, safe, nodes, _) = cluster().await;
    nodes[0].remove_seal("safe", SOON).await.unwrap();
    let missing = nodes[0].remove_seal("safe", SOON).await;
    assert_eq!(missing, Err(AutomaticSealError::Missing));
    let restarted = node(&replica, &safe);
    minutes(5).await;
    assert!(restarted.is_sealed());
    let refused = restarted.add_seal("safe", SOON).await;
    assert_eq!(refused, Err(AutomaticSealError::Sealed));

    nodes[0].add_seal("safe", SOON).await.unwrap();
    minutes(1).await;
    assert!(!restarted.is_sealed());
}

#[tokio::test(start_paused = true)]
async fn seals_stay_valid_when_the_keys_are_rotated() {
    let (replica, safe, nodes, _) = cluster().await;
    // No system is needed for it.
    safe.away.store(true, Ordering::SeqCst);
    for _ in 0..2 {
        let mut txn = nodes[0].begin_local().unwrap();
        txn.key_admin().rotate_root_key().unwrap();
        nodes[0].commit(txn, SOON).await.unwrap();
        let mut txn = nodes[0].begin_local().unwrap();
        txn.key_admin().rotate_keyring().unwrap();
        nodes[0].commit(txn, SOON).await.unwrap();
    }
    safe.away.store(false, Ordering::SeqCst);
    let restarted = node(&replica, &safe);
    minutes(2).await;
    assert!(!restarted.is_sealed());
    assert_eq!(restarted.begin_local().unwrap().key_terms().len(), 3);

    // The rotations rewrote the row that counts manual seals. The next one counts all the same.
    restarted.seal_cluster(SOON).await.unwrap();
    let restarted = node(&replica, &safe);
    minutes(60).await;
    assert!(restarted.is_sealed());
}

#[tokio::test(start_paused = true)]
async fn rekey_waits_for_no_system_and_seals_are_renewed_afterwards() {
    let (replica, safe, nodes, _) = cluster().await;
    let seal_key = || nodes[0].config().unwrap().unwrap().automatic[0].encrypted_seal_key.clone();
    let before = seal_key();
    replica.set_time_ms(nodes[0].environment().wall_ms());
    replica.commit_elsewhere(Command::Tick { proposed_at_ms: 0 });
    safe.away.store(true, Ordering::SeqCst);
    let mut txn = nodes[0].begin_local().unwrap();
    txn.retire_keys(&nodes[0].config().unwrap().unwrap()).unwrap();
    nodes[0].commit(txn, SOON).await.unwrap();
    minutes(10).await;
    assert_eq!(seal_key(), before);
    safe.away.store(false, Ordering::SeqCst);
    assert_eq!(nodes[0].seal_reports().await.unwrap()[0].state, SealState::Works);
    minutes(10).await;
    let renewed = seal_key();
    assert_ne!(renewed, before);
    let restarted = node(&replica, &safe);
    minutes(10).await;
    assert!(!restarted.is_sealed());
    assert_eq!(seal_key(), renewed);
}

#[tokio::test(start_paused = true)]
async fn seal_follows_a_key_version_only_if_that_decrypts() {
    let (replica, safe, nodes, _) = cluster().await;
    safe.version.store(1, Ordering::SeqCst);
    for (disabled, works) in [(Some(1), true), (Some(0), false), (None, true), (Some(0), true)] {
        *safe.disabled_version.lock() = disabled;
        minutes(11).await;
        assert_eq!(nodes[0].seal_health()["safe"], works, "{disabled:?}");
    }
    let proposals = replica.proposals();
    let restarted = node(&replica, &safe);
    minutes(11).await;
    assert!(!restarted.is_sealed());
    assert_eq!(replica.proposals(), proposals);
}
