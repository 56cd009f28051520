//! Tests of races with concurrent seals, unseal shares and transactions.

use crate::fixture::{SOON, begin, bytes, initialize, initialized, name, opened, sealed, unseal};
use holdfast_barrier::{BeginError, ScanGuard};
use holdfast_machine::Replica as _;
use holdfast_machine::testing::{MemoryReplica, Step};
use holdfast_machine::{Command, Outcome, Put, SystemKey, Transaction, Write};
use holdfast_types::TxnId;
use std::sync::Arc;

fn seal_elsewhere(replica: &MemoryReplica) {
    let view = replica.view().unwrap();
    let row = view.get(&SystemKey::SealEpoch.to_bytes()).unwrap();
    let put = Put {
        key: SystemKey::SealEpoch.to_bytes(),
        replaces: row.map_or(0, |row| row.written_at),
        value: 1u64.to_be_bytes().to_vec(),
    };
    let sealed = replica.commit_elsewhere(Command::Transaction(Transaction {
        txn_id: TxnId::new(view.position().index, [9; 8]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(put)],
    }));
    assert!(matches!(sealed, Outcome::Applied { .. }));
}

#[tokio::test]
async fn concurrent_last_shares_both_report_unsealed() {
    let (replica, node, shares) = initialized().await;
    for share in &shares[..2] {
        node.submit_share(share, None).await.unwrap();
    }
    // Neither submission gets its read index before the other has asked for one.
    let both = Arc::new(tokio::sync::Barrier::new(2));
    for both in [Arc::clone(&both), both] {
        replica.before_next(Step::ReadIndex, async move {
            both.wait().await;
        });
    }
    let submit = |at: usize| node.submit_share(&shares[at], None);
    let (third, fourth) = tokio::join!(submit(2), submit(3));
    for status in [third.unwrap(), fourth.unwrap()] {
        assert!(!status.sealed);
        assert_eq!((status.progress, status.nonce.as_str()), (0, ""));
    }
}

#[tokio::test]
async fn reset_while_last_share_waits_keeps_node_sealed() {
    let (replica, node, shares) = initialized().await;
    for share in &shares[..2] {
        node.submit_share(share, None).await.unwrap();
    }
    let (resets, share) = (Arc::clone(&node), shares[0].clone());
    replica.before_next(Step::ReadIndex, async move {
        resets.reset_attempt(None, Some(&share)).await.unwrap();
    });
    let status = node.submit_share(&shares[2], None).await.unwrap();
    assert!(status.sealed && status.progress == 0);
}

#[tokio::test]
async fn cluster_seal_during_unseal_is_detected() {
    let (replica, node, shares) = initialized().await;
    // The keys come from the fourth view.
    for skipped in 0..4 {
        node.forget_keys();
        for share in &shares[..2] {
            node.submit_share(share, None).await.unwrap();
        }
        let elsewhere = Arc::clone(&replica);
        replica.after_view(skipped, move || seal_elsewhere(&elsewhere));
        let status = node.submit_share(&shares[2], None).await.unwrap();
        assert!(status.sealed, "the seal after view {skipped} was missed");
        assert!(node.is_sealed());
    }
}

#[tokio::test]
async fn node_can_be_unsealed_again_after_cluster_seal() {
    let (replica, node, shares) = opened().await;
    seal_elsewhere(&replica);
    assert!(matches!(node.begin_local(), Err(BeginError::Sealed)));
    assert!(node.is_sealed());
    unseal(&node, &shares).await;
    assert!(node.begin_local().is_ok());
    assert!(!node.is_sealed());
}

#[tokio::test]
async fn initialisation_returns_shares_if_commit_response_is_lost() {
    let replica = Arc::new(MemoryReplica::new());
    let node = sealed(&replica);
    replica.lose_next_answer();
    let shares = initialize(&node).await;
    unseal(&node, &shares).await;
}

#[tokio::test]
async fn commit_verifies_reads_after_discarding_writes() {
    let (_, node, _) = opened().await;
    let mut txn = begin(&node).await;
    txn.get(&name(&["guard"])).unwrap();
    txn.put(&name(&["guard"]), bytes("mine")).unwrap();
    txn.discard_writes();
    txn.put(&name(&["result"]), bytes("concluded from no guard")).unwrap();
    let mut other = begin(&node).await;
    other.put(&name(&["guard"]), bytes("theirs")).unwrap();
    node.commit(other, SOON).await.unwrap();
    assert!(node.commit(txn, SOON).await.is_err());
}

#[tokio::test]
async fn unread_deletion_conflicts_only_if_the_record_was_read() {
    for (reads, discards) in [(false, false), (false, true), (true, false), (true, true)] {
        let (_, node, _) = opened().await;
        let (old, mut txn) = (name(&["old"]), begin(&node).await);
        if reads {
            txn.get(&old).unwrap();
        }
        txn.delete_unread(&old).unwrap();
        if discards {
            txn.discard_writes();
        }
        txn.put(&name(&["head"]), bytes("mine")).unwrap();
        let mut other = begin(&node).await;
        other.put(&old, bytes("theirs")).unwrap();
        node.commit(other, SOON).await.unwrap();
        assert_eq!(node.commit(txn, SOON).await.is_err(), reads);
        let stays = begin(&node).await.contains(&old).unwrap();
        assert_eq!(stays, reads || discards);
    }
}

#[tokio::test]
async fn records_deleted_in_bulk_can_be_written_again() {
    let (_, node, _) = opened().await;
    let mut txn = begin(&node).await;
    for at in 0..300 {
        txn.put(&name(&["many", &at.to_string()]), bytes("x")).unwrap();
    }
    node.commit(txn, SOON).await.unwrap();
    let mut txn = begin(&node).await;
    txn.put(&name(&["many", "8"]), bytes("pending")).unwrap();
    assert_eq!(txn.delete_below(&name(&["many"]), 1_000, ScanGuard::PointInTime).unwrap(), 300);
    txn.put(&name(&["many", "7"]), bytes("again")).unwrap();
    node.commit(txn, SOON).await.unwrap();
    let mut txn = begin(&node).await;
    assert_eq!(txn.count_below(&name(&["many"]), ScanGuard::PointInTime).unwrap(), 1);
    let kept = txn.get(&name(&["many", "7"])).unwrap().unwrap();
    assert_eq!(kept.as_slice(), b"again");
}

#[tokio::test]
async fn listings_do_not_read_values() {
    let (replica, node, _) = opened().await;
    let mut txn = node.begin_local().unwrap();
    // Records, a directory that is larger than a page, and a name that is both.
    for at in 0..300 {
        txn.put(&name(&["dir", "large", &at.to_string()]), bytes("x")).unwrap();
    }
    for path in [&["dir", "large"][..], &["dir", "leaf"], &["dir", "f", "g"]] {
        txn.put(&name(path), bytes("x")).unwrap();
    }
    node.commit(txn, SOON).await.unwrap();
    replica.forbid_value_scans();
    let mut txn = node.begin_local().unwrap();
    let listed = txn.list(&name(&["dir"]), ScanGuard::PointInTime).unwrap();
    let shown: Vec<(&str, bool, bool)> =
        listed.iter().map(|child| (child.component.as_str(), child.leaf, child.folder)).collect();
    assert_eq!(shown, [("f", false, true), ("large", true, true), ("leaf", true, false)]);
    assert_eq!(txn.walk(&name(&["dir"]), 1_000, ScanGuard::PointInTime).unwrap().len(), 303);
    assert_eq!(txn.count_below(&name(&["dir"]), ScanGuard::PointInTime).unwrap(), 303);
    assert_eq!(
        txn.some_below(&name(&["dir"]), 1, ScanGuard::PointInTime).unwrap().batch().len(),
        1
    );
}
