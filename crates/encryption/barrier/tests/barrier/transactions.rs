//! Tests of transactions, initialisation, sealing and encryption on the real state machine.

use crate::fixture::{SOON, THREE_OF_FIVE, begin, bytes, name, opened, sealed, unseal};
use holdfast_barrier::{
    Barrier, BeginError, CommitError, Committed, Environment, Freshness, InitError, InitOptions,
    Name, ScanGuard, Stored, SystemEnvironment, Txn, UnsealError,
};
use holdfast_machine::Replica as _;
use holdfast_types::{Class, NamespaceId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Serialize, Deserialize, PartialEq, Debug)]
struct Thing(String);

impl Stored for Thing {
    const VERSION: u8 = 1;
}

async fn put(barrier: &Barrier, components: &[&str], text: &str) -> Result<Committed, CommitError> {
    let mut txn = begin(barrier).await;
    txn.put(&name(components), bytes(text)).unwrap();
    barrier.commit(txn, SOON).await
}

#[tokio::test]
async fn only_committed_writes_are_visible() {
    let (_, barrier, _) = opened().await;
    put(&barrier, &["a", "b"], "one").await.unwrap();
    let mut txn = begin(&barrier).await;
    assert_eq!(txn.get(&name(&["a", "b"])).unwrap().as_deref(), Some(&b"one".to_vec()));
    assert!(txn.get(&name(&["a"])).unwrap().is_none());
    txn.put(&name(&["a", "b"]), bytes("two")).unwrap();
    assert_eq!(txn.get(&name(&["a", "b"])).unwrap().as_deref(), Some(&b"two".to_vec()));
    drop(txn);
    let mut txn = begin(&barrier).await;
    assert_eq!(txn.get(&name(&["a", "b"])).unwrap().as_deref(), Some(&b"one".to_vec()));
    txn.delete(&name(&["a", "b"])).unwrap();
    txn.delete(&name(&["never", "there"])).unwrap();
    barrier.commit(txn, SOON).await.unwrap();
    assert!(!begin(&barrier).await.contains(&name(&["a", "b"])).unwrap());
}

#[tokio::test]
async fn commit_conflicts_if_a_read_record_changed() {
    let (_, barrier, _) = opened().await;
    put(&barrier, &["guard"], "1").await.unwrap();
    let mut slow = begin(&barrier).await;
    slow.get(&name(&["guard"])).unwrap();
    slow.put(&name(&["result"]), bytes("concluded from 1")).unwrap();
    put(&barrier, &["guard"], "2").await.unwrap();
    assert_eq!(barrier.commit(slow, SOON).await, Err(CommitError::Conflict));

    // A record that was deleted and created again with the same value has changed too.
    let mut slow = begin(&barrier).await;
    slow.get(&name(&["guard"])).unwrap();
    slow.put(&name(&["result"]), bytes("concluded from 2")).unwrap();
    let mut txn = begin(&barrier).await;
    txn.delete(&name(&["guard"])).unwrap();
    barrier.commit(txn, SOON).await.unwrap();
    put(&barrier, &["guard"], "2").await.unwrap();
    assert_eq!(barrier.commit(slow, SOON).await, Err(CommitError::Conflict));
    assert!(!begin(&barrier).await.contains(&name(&["result"])).unwrap());
}

#[tokio::test]
async fn cached_values_are_never_stale() {
    let (_, barrier, _) = opened().await;
    for text in ["one", "two", "three"] {
        let mut txn = begin(&barrier).await;
        txn.store(&name(&["t"]), &Thing(text.to_owned())).unwrap();
        barrier.commit(txn, SOON).await.unwrap();
        let mut txn = begin(&barrier).await;
        let first = txn.load::<Thing>(&name(&["t"])).unwrap().unwrap();
        let second = txn.load::<Thing>(&name(&["t"])).unwrap().unwrap();
        assert_eq!(first.0, text);
        assert!(Arc::ptr_eq(&first, &second), "the second load is served from the cache");
    }
}

#[tokio::test]
async fn listings_are_sorted_and_distinguish_records_and_directories() {
    let (_, barrier, _) = opened().await;
    let mut txn = begin(&barrier).await;
    for components in [
        &["d", "b"][..],
        &["d", "a", "x"],
        &["d", "a", "y", "z"],
        &["d", "a"],
        &["e"],
        &["d", "c", "1"],
    ] {
        txn.put(&name(components), bytes("v")).unwrap();
    }
    for n in 0..400 {
        txn.put(&name(&["many", &format!("k{n:03}"), "deep"]), bytes("v")).unwrap();
    }
    barrier.commit(txn, SOON).await.unwrap();
    let mut txn = begin(&barrier).await;
    let shown: Vec<(String, bool, bool)> = txn
        .list(&name(&["d"]), ScanGuard::PointInTime)
        .unwrap()
        .into_iter()
        .map(|child| (child.component, child.leaf, child.folder))
        .collect();
    assert_eq!(
        shown,
        [("a".into(), true, true), ("b".into(), true, false), ("c".into(), false, true)]
    );
    assert_eq!(
        txn.walk(&name(&["d"]), 100, ScanGuard::PointInTime).unwrap(),
        ["a", "a/x", "a/y/z", "b", "c/1"]
    );
    let many = txn.list(&name(&["many"]), ScanGuard::PointInTime).unwrap();
    assert_eq!(many.len(), 400);
    assert!(many.is_sorted() && many.iter().all(|child| child.folder && !child.leaf));

    let removed = txn.delete_below(&name(&["many"]), 150, ScanGuard::PointInTime).unwrap();
    assert_eq!(removed, 150);
    barrier.commit(txn, SOON).await.unwrap();
    let mut txn = begin(&barrier).await;
    assert_eq!(txn.list(&name(&["many"]), ScanGuard::PointInTime).unwrap().len(), 250);
    assert_eq!(
        txn.list(&name(&["d"]), ScanGuard::PointInTime).unwrap().len(),
        3,
        "other directories are not deleted"
    );
}

#[tokio::test]
async fn ordered_names_are_scanned_by_order() {
    let (_, barrier, _) = opened().await;
    let mut txn = begin(&barrier).await;
    for order in [900u64, 5, 70_000, 5] {
        let ordered =
            Name::ordered(NamespaceId::ROOT, Class::Expiry, order).with(format!("{order}"));
        txn.put(&ordered, bytes("")).unwrap();
    }
    barrier.commit(txn, SOON).await.unwrap();
    let mut txn = begin(&barrier).await;
    let due = txn
        .scan_ordered(NamespaceId::ROOT, Class::Expiry, 1_000, 10, ScanGuard::PointInTime)
        .unwrap()
        .batch();
    assert_eq!(due, [(5, vec!["5".to_owned()]), (900, vec!["900".to_owned()])]);
    assert_eq!(
        txn.scan_ordered(NamespaceId::ROOT, Class::Expiry, u64::MAX, 2, ScanGuard::PointInTime)
            .unwrap()
            .batch()
            .len(),
        2
    );
}

#[tokio::test]
async fn only_one_initialisation_succeeds() {
    let (_, barrier, _) = opened().await;
    let again = barrier.initialize(&THREE_OF_FIVE, SOON, |_| Ok(())).await;
    assert_eq!(again.err(), Some(InitError::Already));
    let fresh = sealed(&Arc::default());
    for (shares, threshold) in [(0, 0), (3, 4), (3, 0), (3, 1)] {
        let options = InitOptions { cluster_name: String::new(), shares, threshold };
        assert!(matches!(
            fresh.initialize(&options, SOON, |_| Ok(())).await,
            Err(InitError::Options(..))
        ));
    }
    assert!(matches!(
        fresh.begin(Freshness::Stale, SOON).await.err(),
        Some(BeginError::Uninitialized)
    ));
}

#[tokio::test]
async fn first_records_have_the_time_of_the_initialisation() {
    let barrier = sealed(&Arc::default());
    let before_ms = SystemEnvironment.wall_ms();
    let mut stamp_ms = 0;
    let first = |txn: &mut Txn| {
        stamp_ms = txn.stamp_ms();
        Ok(())
    };
    let made = barrier.initialize(&THREE_OF_FIVE, SOON, first).await;
    assert!(made.is_ok() && stamp_ms >= before_ms, "{stamp_ms}");
}

#[tokio::test]
async fn replica_is_told_whether_the_node_is_unsealed() {
    let (replica, barrier, shares) = opened().await;
    assert!(replica.is_unsealed());
    barrier.forget_keys();
    assert!(!replica.is_unsealed());
    unseal(&barrier, &shares[..3]).await;
    barrier.seal_cluster(SOON).await.unwrap();
    assert!(!replica.is_unsealed());
}

#[tokio::test]
async fn wrong_shares_are_rejected_and_not_counted() {
    let (_, barrier, shares) = opened().await;
    barrier.forget_keys();
    let first = barrier.submit_share(&shares[0], None).await.unwrap();
    let status = barrier.submit_share(&shares[0], None).await.unwrap();
    assert_eq!(status.progress, 1, "a repeated share counts once");
    assert!(status.repeated && !first.repeated);
    let index = u8::from_str_radix(&shares[1][64..], 16).unwrap();
    let wrong = format!("{}{}", "00".repeat(32), &shares[1][64..]);
    assert_eq!(barrier.submit_share(&wrong, None).await, Err(UnsealError::Wrong(index)));
    let taken: Vec<&str> = shares.iter().map(|share| &share[64..]).collect();
    let free = (1..=255u8).find(|x| !taken.contains(&format!("{x:02x}").as_str())).unwrap();
    let foreign = format!("{}{free:02x}", &shares[1][..64]);
    assert_eq!(barrier.submit_share(&foreign, None).await, Err(UnsealError::Foreign(free)));
    assert_eq!(barrier.submit_share("x", None).await, Err(UnsealError::Malformed));
    assert_eq!(barrier.seal_status().unwrap().progress, 1);
    unseal(&barrier, &shares[2..4]).await;
}

#[tokio::test]
async fn reset_removes_only_shares_from_the_same_address() {
    let (_, barrier, shares) = opened().await;
    barrier.forget_keys();
    let holder = Some("10.0.0.1".parse().unwrap());
    let other = Some("10.0.0.2".parse().unwrap());
    barrier.submit_share(&shares[0], holder).await.unwrap();
    assert_eq!(barrier.reset_attempt(other, None).await.unwrap().progress, 1);
    assert_eq!(barrier.reset_attempt(other, Some("x")).await, Err(UnsealError::Malformed));
    assert_eq!(barrier.reset_attempt(holder, None).await.unwrap().progress, 0);
    barrier.submit_share(&shares[0], holder).await.unwrap();
    let status = barrier.reset_attempt(other, Some(&shares[1])).await.unwrap();
    assert_eq!(status.progress, 0);
    unseal(&barrier, &shares[..3]).await;
}

#[tokio::test]
async fn cluster_seal_aborts_transactions_on_other_nodes() {
    let (replica, barrier, shares) = opened().await;
    put(&barrier, &["a"], "1").await.unwrap();
    let other = sealed(&replica);
    unseal(&other, &shares[1..4]).await;

    let mut began_before = begin(&other).await;
    began_before.put(&name(&["a"]), bytes("2")).unwrap();
    barrier.seal_cluster(SOON).await.unwrap();
    assert!(barrier.is_sealed());
    assert_eq!(other.commit(began_before, SOON).await, Err(CommitError::Conflict));
    // `watch` does not run on the other node, but beginning a transaction detects the seal.
    assert!(matches!(
        other.begin(Freshness::Linearizable, SOON).await.err(),
        Some(BeginError::Sealed)
    ));
    assert!(other.is_sealed());

    unseal(&other, &shares[..3]).await;
    assert_eq!(begin(&other).await.get(&name(&["a"])).unwrap().as_deref(), Some(&b"1".to_vec()));
}

#[tokio::test]
async fn no_plaintext_is_stored() {
    let (replica, barrier, shares) = opened().await;
    put(&barrier, &["canary-folder", "canary-name"], "canary-value").await.unwrap();
    let view = replica.view().unwrap();
    let mut rows = 0;
    for (key, row) in view.scan(&[], &[], 10_000).unwrap() {
        rows += 1;
        for needle in [b"canary".to_vec(), hex::decode(&shares[0][..64]).unwrap()] {
            for place in [&key, &row.value] {
                assert!(!place.windows(needle.len()).any(|window| window == needle));
            }
        }
    }
    assert!(rows >= 3, "the search must cover the stored rows");
}

#[tokio::test]
async fn values_are_read_in_steps_without_conflicts() {
    let (_replica, barrier, _) = opened().await;
    let mut txn = begin(&barrier).await;
    for n in 0..300 {
        let name = name(&["values", "a", &n.to_string()]);
        txn.store(&name, &Thing(n.to_string())).unwrap();
    }
    txn.store(&name(&["other"]), &Thing(String::new())).unwrap();
    barrier.commit(txn, SOON).await.unwrap();

    let mut cursor = Vec::new();
    let mut seen = Vec::new();
    for expected in [140, 140, 20, 0] {
        let mut txn = begin(&barrier).await;
        let step = txn
            .read_below::<Thing>(&name(&["values"]), &mut cursor, 140, ScanGuard::PointInTime)
            .unwrap();
        assert_eq!(step.len(), expected);
        seen.extend(step.into_iter().map(|(last, value)| {
            assert_eq!(last, value.0);
            last
        }));
        // A value that was read changes before the commit.
        let mut change = begin(&barrier).await;
        let first = name(&["values", "a", "0"]);
        change.store(&first, &Thing("0".to_owned())).unwrap();
        barrier.commit(change, SOON).await.unwrap();
        txn.store(&name(&["step"]), &Thing(String::new())).unwrap();
        barrier.commit(txn, SOON).await.unwrap();
    }
    seen.sort_unstable();
    seen.dedup();
    assert_eq!(seen.len(), 300);
}
