//! Tests of the rotation of keys, on nodes that share a replica. A node that begins no transaction for a while has been away.

use crate::fixture::{SOON, bytes, initialized, sealed, unseal};
use holdfast_barrier::{Barrier, BeginError, CommitError, Committed, Name, Txn};
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{Replica, Space, SystemKey};
use holdfast_types::{Class, NamespaceId, RecordHeader};
use std::collections::BTreeSet;
use std::sync::Arc;

const TENANT: NamespaceId = NamespaceId([7; 16]);

struct Cluster {
    replica: Arc<MemoryReplica>,
    shares: Vec<String>,
}

impl Cluster {
    async fn new() -> Self {
        let (replica, _, shares) = initialized().await;
        Self { replica, shares }
    }

    /// An unsealed node.
    async fn node(&self) -> Arc<Barrier> {
        let node = sealed(&self.replica);
        unseal(&node, &self.shares).await;
        node
    }

    /// The encrypted key ring.
    fn keyring(&self) -> Vec<u8> {
        self.replica.view().unwrap().get(&SystemKey::Keyring.to_bytes()).unwrap().unwrap().value
    }

    /// The terms of all stored records.
    fn terms(&self) -> BTreeSet<u32> {
        let view = self.replica.view().unwrap();
        let rows = view.scan(&[Space::Record as u8], &[], usize::MAX).unwrap();
        let header = |value: &[u8]| RecordHeader::parse(value).unwrap();
        rows.iter().map(|(_, row)| header(&row.value).term).collect()
    }
}

fn name(namespace: NamespaceId, component: &str) -> Name {
    Name::new(namespace, Class::Engine).with("mount").with(component)
}

async fn change(node: &Barrier, change: impl FnOnce(&mut Txn)) -> Result<Committed, CommitError> {
    let mut txn = node.begin_local().unwrap();
    change(&mut txn);
    node.commit(txn, SOON).await
}

async fn put(node: &Barrier, namespace: NamespaceId, component: &str) {
    let write = |txn: &mut Txn| txn.put(&name(namespace, component), bytes(component)).unwrap();
    change(node, write).await.unwrap();
}

async fn rotate(node: &Barrier) {
    change(node, |txn| {
        txn.key_admin().rotate_keyring().unwrap();
    })
    .await
    .unwrap();
}

fn active_term(node: &Barrier) -> u32 {
    node.begin_local().unwrap().key_terms().last().unwrap().term
}

#[tokio::test]
async fn all_nodes_use_a_new_term_at_once() {
    let cluster = Cluster::new().await;
    let (one, two) = (cluster.node().await, cluster.node().await);
    put(&one, NamespaceId::ROOT, "old").await;
    let mut before = two.begin_local().unwrap();
    before.put(&name(NamespaceId::ROOT, "late"), bytes("late")).unwrap();

    rotate(&one).await;
    assert_eq!(two.commit(before, SOON).await, Err(CommitError::Conflict));
    put(&two, NamespaceId::ROOT, "new").await;
    assert_eq!((active_term(&one), active_term(&two)), (2, 2));
    assert_eq!(cluster.terms(), BTreeSet::from([1, 2]));
    for node in [&one, &two, &cluster.node().await] {
        let mut txn = node.begin_local().unwrap();
        for component in ["old", "new"] {
            let found = txn.get(&name(NamespaceId::ROOT, component)).unwrap();
            assert_eq!(found.unwrap().as_slice(), component.as_bytes());
        }
    }
}

#[tokio::test]
async fn rotation_does_not_hide_a_seal() {
    let cluster = Cluster::new().await;
    let (one, away) = (cluster.node().await, cluster.node().await);
    rotate(&one).await;
    one.seal_cluster(SOON).await.unwrap();
    unseal(&one, &cluster.shares).await;
    rotate(&one).await;
    assert!(matches!(away.begin_local(), Err(BeginError::Sealed)));
    assert!(away.is_sealed() && !one.is_sealed());

    // A rotation that began before a seal cannot be committed after it.
    let mut txn = one.begin_local().unwrap();
    txn.key_admin().rotate_keyring().unwrap();
    let other = cluster.node().await;
    other.seal_cluster(SOON).await.unwrap();
    assert_eq!(one.commit(txn, SOON).await, Err(CommitError::Conflict));
    assert!(matches!(one.begin_local(), Err(BeginError::Sealed)));
}

#[tokio::test]
async fn old_keys_are_erased_when_no_record_uses_them() {
    let cluster = Cluster::new().await;
    let (one, away) = (cluster.node().await, cluster.node().await);
    change(&one, |txn| txn.create_namespace(TENANT).unwrap()).await.unwrap();
    assert!(one.begin_local().unwrap().create_namespace(TENANT).is_err());
    let many: Vec<String> = (0..300).map(|at| format!("record {at}")).collect();
    let namespace = |component: &str| match component.ends_with('7') {
        true => TENANT,
        false => NamespaceId::ROOT,
    };
    for component in &many {
        put(&one, namespace(component), component).await;
    }
    rotate(&one).await;
    rotate(&one).await;

    let (mut from, mut changed) = (Vec::new(), 0);
    loop {
        let mut txn = one.begin_local().unwrap();
        let step = txn.key_admin().reencrypt(&from).unwrap();
        assert_eq!(step.unreadable, 0);
        one.commit(txn, SOON).await.unwrap();
        changed += step.changed;
        let Some(next) = step.next else { break };
        from = next;
    }
    // One record has the namespace's key, one the transcripts of ceremonies, one the proofs of custody.
    assert_eq!((changed, cluster.terms()), (303, BTreeSet::from([3])));
    let mut txn = one.begin_local().unwrap();
    assert_eq!(txn.key_admin().reencrypt(&[]).unwrap().changed, 0);
    assert!(!txn.has_writes());
    change(&one, |txn| txn.key_admin().erase_old_terms().unwrap()).await.unwrap();

    for node in [&one, &away, &cluster.node().await] {
        let mut txn = node.begin_local().unwrap();
        let in_use = txn.key_terms().into_iter().filter(|term| term.is_in_use());
        assert_eq!(in_use.map(|term| term.term).collect::<Vec<_>>(), [3]);
        for component in &many {
            let found = txn.get(&name(namespace(component), component)).unwrap();
            assert_eq!(found.unwrap().as_slice(), component.as_bytes());
        }
    }
}

#[tokio::test]
async fn shares_and_nodes_survive_new_root_keys() {
    let cluster = Cluster::new().await;
    let (one, away) = (cluster.node().await, cluster.node().await);
    put(&one, NamespaceId::ROOT, "kept").await;
    let old_ring = cluster.keyring();
    for _ in 0..2 {
        rotate(&one).await;
        change(&one, |txn| txn.key_admin().rotate_root_key().unwrap()).await.unwrap();
    }
    for node in [&one, &away, &cluster.node().await] {
        put(node, NamespaceId::ROOT, "more").await;
        let mut txn = node.begin_local().unwrap();
        let found = txn.get(&name(NamespaceId::ROOT, "kept")).unwrap();
        assert_eq!(found.unwrap().as_slice(), b"kept");
    }
    assert_ne!(cluster.keyring(), old_ring);

    // After an hour only shares help a node that was away.
    let late = cluster.node().await;
    change(&one, |txn| txn.key_admin().rotate_root_key().unwrap()).await.unwrap();
    change(&one, |txn| txn.key_admin().delete_next_root_keys().unwrap()).await.unwrap();
    assert!(late.begin_local().is_ok(), "the row is kept for an hour");
    change(&one, |txn| txn.key_admin().rotate_root_key().unwrap()).await.unwrap();
    let now_ms = one.environment().wall_ms();
    cluster.replica.set_time_ms(now_ms + 3_700_000);
    put(&one, NamespaceId::ROOT, "later").await;
    change(&one, |txn| txn.key_admin().delete_next_root_keys().unwrap()).await.unwrap();
    assert!(matches!(late.begin_local(), Err(BeginError::Sealed)));
    unseal(&late, &cluster.shares).await;
}
