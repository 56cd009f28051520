//! Tests of saving and restoring snapshots on the real state machine.

use holdfast_barrier::snapshot::{Keep, RestoreError, Restorer, Snapshot, SnapshotError, unpacked};
use holdfast_barrier::{
    Barrier, BeginError, Freshness, HmacPurpose, InitError, InitOptions, Name, SystemEnvironment,
    Txn,
};
use holdfast_machine::Replica;
use holdfast_machine::testing::MemoryReplica;
use holdfast_types::{Class, NamespaceId};
use std::io::{Cursor, Error, Read};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use zeroize::Zeroizing;

const SOON: Duration = Duration::from_secs(5);
const OPERATOR: Restorer = Restorer::Operator { force: false };
const FORCED: Restorer = Restorer::Operator { force: true };
const ONE_SHARE: InitOptions = InitOptions { cluster_name: String::new(), shares: 1, threshold: 1 };

/// A node of a cluster in memory.
struct Node {
    replica: Arc<MemoryReplica>,
    barrier: Barrier,
    share: String,
    /// The old state that the last restore kept.
    kept: Arc<Mutex<Vec<u8>>>,
}

impl Node {
    fn over(replica: Arc<MemoryReplica>, share: &str) -> Self {
        let below: Arc<dyn Replica> = Arc::clone(&replica) as _;
        Self {
            replica,
            barrier: Barrier::new(below, Arc::new(SystemEnvironment)),
            share: share.to_owned(),
            kept: Arc::default(),
        }
    }

    async fn unsealed() -> Self {
        let mut node = Self::over(Arc::new(MemoryReplica::new()), "");
        let made = node.barrier.initialize(&ONE_SHARE, SOON, |_| Ok(())).await;
        node.share = made.unwrap().shares[0].to_hex().to_string();
        node.unseal().await;
        node
    }

    async fn unseal(&self) {
        self.barrier.submit_share(&self.share, None).await.unwrap();
        assert!(!self.barrier.is_sealed());
    }

    async fn begin(&self) -> Txn {
        self.barrier.begin(Freshness::Linearizable, SOON).await.unwrap()
    }

    async fn put(&self, key: &str, text: &str) {
        let mut txn = self.begin().await;
        let value = Zeroizing::new(text.as_bytes().to_vec());
        txn.put(&name(key), value).unwrap();
        self.barrier.commit(txn, SOON).await.unwrap();
    }

    async fn get(&self, key: &str) -> Option<String> {
        let value = self.begin().await.get(&name(key)).unwrap();
        value.map(|value| String::from_utf8(value.to_vec()).unwrap())
    }

    fn save(&self) -> Vec<u8> {
        self.barrier.snapshot().unwrap().flat_map(Result::unwrap).collect()
    }

    fn save_archive(&self) -> Vec<u8> {
        self.barrier.snapshot().unwrap().archived().flat_map(Result::unwrap).collect()
    }

    async fn restore(&self, file: &[u8], restorer: Restorer) -> Result<(), RestoreError> {
        self.restore_from(file, file, restorer).await
    }

    /// `source` can break off, unlike the file that was checked.
    async fn restore_from(
        &self,
        file: &[u8],
        source: impl Read + Send,
        restorer: Restorer,
    ) -> Result<(), RestoreError> {
        let snapshot = Snapshot::check(file).unwrap();
        let kept = Arc::clone(&self.kept);
        let keep: Keep = Box::new(move |old| {
            let old: Vec<u8> = old.flat_map(Result::unwrap).collect();
            let read = Snapshot::check(&*old).unwrap();
            *kept.lock().unwrap() = old;
            Ok(read)
        });
        self.barrier.restore(&snapshot, source, restorer, keep).await.map(drop)
    }
}

fn name(key: &str) -> Name {
    Name::new(NamespaceId::ROOT, Class::Engine).with(key)
}

/// Larger than one part of a snapshot.
fn large(text: &str) -> String {
    text.repeat(600 * 1024 / text.len())
}

#[tokio::test]
async fn restore_brings_back_the_state_but_no_tokens() {
    let node = Node::unsealed().await;
    node.put("a", "old").await;
    node.put("large", &large("1")).await;
    let before = node.begin().await;
    let token = before.hmac(HmacPurpose::TOKEN, &[b"x"]);
    let lasting = before.hmac(HmacPurpose::APPROLE_SECRET_ID, &[b"x"]);
    let batch = before.encrypt_for_client(b"x").unwrap();
    drop(before);
    let file = node.save();
    node.put("a", "new").await;
    node.put("b", "new").await;

    node.restore(&file, OPERATOR).await.unwrap();
    assert!(node.barrier.is_sealed());
    node.unseal().await;
    assert_eq!(node.get("a").await.unwrap(), "old");
    assert_eq!(node.get("large").await.unwrap(), large("1"));
    assert_eq!(node.get("b").await, None);
    let after = node.begin().await;
    assert_ne!(after.hmac(HmacPurpose::TOKEN, &[b"x"]), token);
    assert_eq!(after.hmac(HmacPurpose::APPROLE_SECRET_ID, &[b"x"]), lasting);
    assert!(after.decrypt_from_client(&batch).is_none());
    let batch = after.encrypt_for_client(b"x").unwrap();
    assert_eq!(after.decrypt_from_client(&batch).unwrap().as_slice(), b"x");
    assert!(after.was_restored_since(1));
    assert!(!after.was_restored_since(u64::MAX));
    drop(after);

    let kept = node.kept.lock().unwrap().clone();
    node.restore(&kept, OPERATOR).await.unwrap();
    node.unseal().await;
    assert_eq!(node.get("a").await.unwrap(), "new");
    assert_eq!(node.get("b").await.unwrap(), "new");
}

#[tokio::test]
async fn credentials_end_whatever_the_clocks_say() {
    let (origin, mut node) = (Node::unsealed().await, Node::unsealed().await);
    node.share.clone_from(&origin.share);
    let restore = async |file: &[u8]| {
        node.restore(file, FORCED).await.unwrap();
        node.unseal().await;
        node.begin().await
    };
    // The origin's clock is ahead of the other cluster's, and the issuing node's is further ahead.
    let ahead_ms = node.begin().await.stamp_ms() + 1_800_000;
    origin.replica.set_time_ms(ahead_ms - 2_000);
    origin.put("a", "old").await;
    let old = origin.begin().await.restore_id();

    let mut txn = restore(&origin.save()).await;
    let first = txn.restore_id();
    assert!(txn.predates_restore(old, ahead_ms) && !txn.predates_restore(first, 0));
    txn.end_credential("destroyed", ahead_ms, 0).unwrap();
    node.barrier.commit(txn, SOON).await.unwrap();

    let mut txn = restore(&node.save()).await;
    let second = txn.restore_id();
    assert!(txn.predates_restore(first, ahead_ms));
    assert!(txn.has_ended("destroyed", first, ahead_ms).unwrap());
    assert!(!txn.has_ended("kept", old, ahead_ms).unwrap());
    let mut txn = node.begin().await;
    assert!(txn.end_restored_credentials().unwrap());
    node.barrier.commit(txn, SOON).await.unwrap();
    assert!(node.begin().await.has_ended("kept", old, u64::MAX).unwrap());

    let mut txn = restore(&node.save()).await;
    assert!(txn.has_ended("kept", old, ahead_ms).unwrap());
    assert!(!txn.has_ended("newer", second, 0).unwrap());
}

/// Fails after some bytes.
struct Breaking<'a>(&'a [u8]);

impl Read for Breaking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        match self.0.read(buffer) {
            Ok(0) => Err(Error::other("the disk failed")),
            read => read,
        }
    }
}

#[tokio::test]
async fn interrupted_restore_is_completed_by_any_node() {
    let node = Node::unsealed().await;
    for key in ["a", "b", "c", "d"] {
        node.put(key, &large(key)).await;
    }
    let file = node.save();
    node.put("a", "new").await;
    let later = node.save();
    let broken = Breaking(&file[..file.len() / 2]);
    let failed = node.restore_from(&file, broken, OPERATOR).await;
    assert!(matches!(failed, Err(RestoreError::File(_))), "{failed:?}");

    let other = Node::over(Arc::clone(&node.replica), &node.share);
    let begun = other.barrier.begin(Freshness::Linearizable, SOON).await;
    assert!(matches!(begun, Err(BeginError::Uninitialized)));
    assert!(other.barrier.submit_share(&node.share, None).await.is_err());
    let init = other.barrier.initialize(&ONE_SHARE, SOON, |_| Ok(())).await;
    assert!(matches!(init, Err(InitError::Restoring)));
    let refused = other.restore(&later, Restorer::Anyone).await;
    assert_eq!(refused, Err(RestoreError::Other));

    other.restore(&file, Restorer::Anyone).await.unwrap();
    other.unseal().await;
    node.unseal().await;
    for key in ["a", "b", "c", "d"] {
        assert_eq!(node.get(key).await.unwrap(), large(key));
    }
}

#[tokio::test]
async fn other_snapshots_need_force_and_rights() {
    let node = Node::unsealed().await;
    node.put("a", "first").await;
    let file = node.save();
    let other = Node::unsealed().await;
    other.put("a", "second").await;
    let refused = other.restore(&file, OPERATOR).await;
    assert!(matches!(refused, Err(RestoreError::NeedsForce(_))));
    let refused = other.restore(&file, Restorer::Anyone).await;
    assert_eq!(refused, Err(RestoreError::Changed));
    assert_eq!(other.get("a").await.unwrap(), "second");

    other.restore(&file, FORCED).await.unwrap();
    let restored = Node::over(Arc::clone(&other.replica), &node.share);
    restored.unseal().await;
    assert_eq!(restored.get("a").await.unwrap(), "first");

    let empty = Node::over(Arc::new(MemoryReplica::new()), &node.share);
    let refused = empty.restore(&file, FORCED).await;
    assert_eq!(refused, Err(RestoreError::Changed));
    empty.restore(&file, Restorer::Anyone).await.unwrap();
    empty.unseal().await;
    assert_eq!(empty.get("a").await.unwrap(), "first");
}

#[tokio::test]
async fn state_stays_if_it_cannot_be_kept() {
    let node = Node::unsealed().await;
    let file = node.save();
    node.put("a", "new").await;
    let snapshot = Snapshot::check(&*file).unwrap();
    let keep: Keep = Box::new(|_| Err("the disk is full".to_owned()));
    let restored = node.barrier.restore(&snapshot, &*file, OPERATOR, keep);
    assert!(matches!(
        restored.await,
        Err(RestoreError::NotKept(why)) if why == "the disk is full"
    ));
    node.unseal().await;
    assert_eq!(node.get("a").await.unwrap(), "new");
}

#[tokio::test]
async fn damaged_snapshots_are_refused() {
    let node = Node::unsealed().await;
    node.put("a", "value").await;
    let file = node.save();
    Snapshot::check(&*file).unwrap();
    for at in 0..file.len() {
        // The tag is checked with the cluster's key.
        let has_digest = at < file.len() - 32;
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        assert_eq!(Snapshot::check(&*damaged).is_err(), has_digest, "{at}");
        assert!(Snapshot::check(&file[..at]).is_err(), "{at}");
    }
    let longer = [&file[..], &[0]].concat();
    assert!(Snapshot::check(&*longer).is_err());
    let mut forged = file.clone();
    *forged.last_mut().unwrap() ^= 1;
    let refused = node.restore(&forged, OPERATOR).await;
    assert!(matches!(refused, Err(RestoreError::NeedsForce(_))));
    let foreign = Snapshot::check(&b"PK\x03\x04"[..]).err();
    assert_eq!(foreign, Some(SnapshotError::Foreign));
}

#[tokio::test]
async fn archive_contains_the_snapshot_in_several_files() {
    let node = Node::unsealed().await;
    for key in ["a", "b", "c"] {
        node.put(key, &large(key)).await;
    }
    let file = node.save_archive();
    let mut content = Vec::new();
    unpacked(&*file).unwrap().read_to_end(&mut content).unwrap();
    assert!(content == node.save());
    let (header, end) = Snapshot::peek(Cursor::new(&file)).unwrap();
    assert_eq!((header, end), Snapshot::peek(Cursor::new(content)).unwrap());
}

#[tokio::test]
async fn damaged_archives_are_refused() {
    let node = Node::unsealed().await;
    node.put("a", "value").await;
    let file = node.save_archive();
    Snapshot::check(&*file).unwrap();
    for at in 0..file.len() {
        // Gzip does not protect its own time and flags.
        let has_checksum = !(3..10).contains(&at);
        let mut damaged = file.clone();
        damaged[at] ^= 1;
        assert_eq!(Snapshot::check(&*damaged).is_err(), has_checksum, "{at}");
        assert!(Snapshot::check(&file[..at]).is_err(), "{at}");
    }
    let longer = [&file[..], &[0]].concat();
    assert!(Snapshot::check(&*longer).is_err());
}
