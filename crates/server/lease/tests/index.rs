//! Tests of the expiry index on the replicated state machine.

use futures::executor::block_on;
use holdfast_barrier::{Barrier, Freshness, InitOptions, SystemEnvironment, Txn};
use holdfast_lease::{
    DueItem, Expiring, due, due_after, next_ms, reschedule, schedule, unschedule,
};
use holdfast_machine::testing::MemoryReplica;
use holdfast_types::NamespaceId;
use std::sync::Arc;
use std::time::Duration;

const NS: NamespaceId = NamespaceId::ROOT;
const DEADLINE: Duration = Duration::from_secs(5);

fn unsealed() -> Barrier {
    let barrier = Barrier::new(Arc::new(MemoryReplica::new()), Arc::new(SystemEnvironment));
    let options = InitOptions { cluster_name: "test".to_owned(), shares: 1, threshold: 1 };
    let made = block_on(barrier.initialize(&options, DEADLINE, |_| Ok(())))
        .expect("the cluster can be initialised");
    block_on(barrier.submit_share(&made.shares[0].to_hex(), None))
        .expect("the share unseals the node");
    barrier
}

fn commit<T>(barrier: &Barrier, work: impl FnOnce(&mut Txn) -> T) -> T {
    let mut txn =
        block_on(barrier.begin(Freshness::Linearizable, DEADLINE)).expect("the node is unsealed");
    let out = work(&mut txn);
    block_on(barrier.commit(txn, DEADLINE)).expect("nothing conflicts");
    out
}

fn token(key: &str) -> Expiring {
    Expiring::Token { key: key.to_owned() }
}

fn item(at_ms: u64, what: Expiring) -> DueItem {
    DueItem { at_ms, namespace: NS, what }
}

#[test]
fn due_entries_are_returned_in_order_of_time() {
    let barrier = unsealed();
    let lease = Expiring::Lease { id: "database/creds/a/1".to_owned() };
    let newer = Expiring::Other { tag: "wrap".to_owned(), id: "x".to_owned() };
    commit(&barrier, |txn| {
        for (at_ms, what) in
            [(300, token("c")), (100, token("a")), (200, lease.clone()), (250, newer.clone())]
        {
            schedule(txn, NS, at_ms, &what).unwrap();
        }
        // Entries are visible only after the commit.
        assert_eq!(next_ms(txn), Ok(None));
    });
    let mut txn = barrier.begin_local().unwrap();
    assert_eq!(next_ms(&mut txn), Ok(Some(100)));
    assert_eq!(due(&mut txn, 99, 10), Ok(vec![]));
    let all =
        vec![item(100, token("a")), item(200, lease), item(250, newer), item(300, token("c"))];
    assert_eq!(due(&mut txn, 300, 10).as_ref(), Ok(&all));
    assert_eq!(due(&mut txn, 299, 10).as_deref(), Ok(&all[..3]));
    assert_eq!(due(&mut txn, u64::MAX, 2).as_deref(), Ok(&all[..2]));
    let mut last = Vec::new();
    for part in [&all[..3], &all[3..], &[]] {
        assert_eq!(due_after(&mut txn, 300, &mut last, 3).as_deref(), Ok(part));
    }
}

#[test]
fn entries_can_be_moved_and_removed() {
    let barrier = unsealed();
    commit(&barrier, |txn| {
        reschedule(txn, NS, None, Some(100), &token("a")).unwrap();
        reschedule(txn, NS, None, Some(100), &token("b")).unwrap();
    });
    commit(&barrier, |txn| {
        assert_eq!(due(txn, 100, 10).map(|items| items.len()), Ok(2));
        reschedule(txn, NS, Some(100), Some(500), &token("a")).unwrap();
        reschedule(txn, NS, Some(100), Some(100), &token("b")).unwrap();
        // There is no such entry.
        unschedule(txn, NS, 101, &token("b")).unwrap();
    });
    commit(&barrier, |txn| {
        assert_eq!(due(txn, 1000, 10), Ok(vec![item(100, token("b")), item(500, token("a"))]));
        reschedule(txn, NS, Some(500), None, &token("a")).unwrap();
        unschedule(txn, NS, 100, &token("b")).unwrap();
    });
    assert_eq!(next_ms(&mut barrier.begin_local().unwrap()), Ok(None));
}
