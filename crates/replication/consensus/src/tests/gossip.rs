//! Problems that pings detect: wrong clocks, wrong states and slow networks. Also storage faults.

use super::cluster::{Cluster, SOON, eventually, key};
use crate::clock::WallClock;
use crate::codec;
use crate::raft_types::Payload;
use holdfast_machine::{Command, ProposeError, Replica as _, Role, Write};
use holdfast_store::ApplyEntry;
use holdfast_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// Another clock with an offset in milliseconds.
struct OffsetClock(Arc<dyn WallClock>, Arc<AtomicI64>);

impl WallClock for OffsetClock {
    fn now_ms(&self) -> u64 {
        let offset_ms = self.1.load(Ordering::Relaxed);
        self.0.now_ms().saturating_add_signed(offset_ms)
    }
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_wrong_clock_hands_over() {
    let offsets: [Arc<AtomicI64>; 3] = Default::default();
    let of = offsets.clone();
    let cluster = Cluster::memory(3)
        .with_options(move |options| {
            let offset = Arc::clone(&of[usize::try_from(options.node.0).unwrap() - 1]);
            options.clock = Arc::new(OffsetClock(Arc::clone(&options.clock), offset));
        })
        .up()
        .await;
    let leader = cluster.leader().await;
    cluster.put(leader, "a", 1).await;
    let before = cluster.node(leader).view().unwrap().position().time_ms;
    let hour = 3_600_000;
    offsets[usize::try_from(leader).unwrap() - 1].store(hour, Ordering::Relaxed);
    eventually("another node leads", async || {
        let status = cluster.node(leader).status();
        status.leader.is_some_and(|id| id.0 != leader)
    })
    .await;
    let trouble = cluster.node(leader).status().trouble().unwrap();
    assert!(trouble.contains("clock"), "{trouble}");
    cluster.put(leader, "b", 2).await;
    let after = cluster.node(leader).view().unwrap().position().time_ms;
    assert!(after - before < 120_000, "the replicated clock jumped by {} ms", after - before);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn time_runs_on_when_non_voters_outvote_the_clocks_of_all_voters() {
    for (size, voters) in [(3, 1), (7, 3)] {
        let offset = Arc::<AtomicI64>::default();
        let of_voters = Arc::clone(&offset);
        let cluster = Cluster::memory(size)
            .with_options(move |options| {
                if options.node.0 <= voters {
                    options.clock =
                        Arc::new(OffsetClock(Arc::clone(&options.clock), Arc::clone(&of_voters)));
                }
            })
            .up()
            .await;
        cluster.lead(1).await;
        for id in voters + 1..=size {
            cluster.change(1, crate::members::MemberChange::Demote(NodeId(id))).await;
        }
        cluster.put(1, "a", 1).await;
        let time_ms = || cluster.node(1).view().unwrap().position().time_ms;
        let (before, start) = (time_ms(), tokio::time::Instant::now());
        offset.store(3_600_000, Ordering::Relaxed);
        eventually("the leader's clock is outvoted", async || {
            cluster.node(1).inner.clock_check.lock().is_wrong
        })
        .await;
        let passed = || Duration::from_millis(time_ms() - before);
        eventually("cluster time runs on", async || {
            cluster.put(1, "b", 2).await;
            passed() >= Duration::from_secs(12)
        })
        .await;
        assert!(passed().abs_diff(start.elapsed()) < Duration::from_secs(2));
        cluster.down().await;
    }
}

/// Two of three nodes answer, and their clocks differ. That does not show which one is wrong.
#[tokio::test(start_paused = true)]
async fn two_differing_clocks_of_three_are_disputed() {
    const HOUR_MS: i64 = 3_600_000;
    let mut cluster = Cluster::memory(3).with_options(|options| {
        let wrong = i64::from(options.node.0 == 1) * HOUR_MS;
        let offset = Arc::new(AtomicI64::new(wrong));
        options.clock = Arc::new(OffsetClock(Arc::clone(&options.clock), offset));
    });
    cluster.start(1).await;
    cluster.start(2).await;
    let inner = &cluster.node(1).inner;
    eventually("node 1 reports that the clocks differ", async || {
        inner.troubles().contains_key("clock")
    })
    .await;
    let trusted = inner.clock_check.lock().trusted;
    let (now, wall_ms) = (tokio::time::Instant::now(), inner.clock.now_ms());
    let stamped = trusted.time_ms(now, wall_ms, inner.clock_skew_max);
    assert!(wall_ms - stamped > 3_000_000, "the lower one counts");
    cluster.down().await;
}

/// An entry as a state applies it, with another value for the row `b`.
fn altered((index, bytes): (u64, bytes::Bytes)) -> ApplyEntry {
    let entry = codec::to_entry_bytes(bytes).unwrap();
    let payload = match entry.payload {
        Payload::Normal(command) => {
            let mut command = Command::from_bytes(&command.0).unwrap();
            if let Command::Transaction(txn) = &mut command {
                for write in &mut txn.writes {
                    if let Write::Put(put) = write
                        && put.key == key("b")
                    {
                        put.value = 9u64.to_be_bytes().to_vec();
                    }
                }
            }
            holdfast_store::Payload::Command(command.to_bytes().into())
        }
        Payload::Blank => holdfast_store::Payload::Blank,
        Payload::Membership(_) => panic!("the members did not change"),
    };
    ApplyEntry { index, log_id: codec::log_id_bytes(&entry.log_id), payload }
}

#[tokio::test(start_paused = true)]
async fn node_with_a_different_state_is_quarantined() {
    let mut cluster = Cluster::memory(3)
        .with_options(|options| options.checkpoint_every = Duration::from_millis(200))
        .up()
        .await;
    let leader = cluster.leader().await;
    let odd = 1 + leader % 3;
    cluster.put(leader, "a", 1).await;
    cluster.node(odd).read_index(SOON).await.unwrap();
    cluster.stop(odd).await;
    cluster.put(leader, "b", 2).await;
    // While it is stopped, the others' entries are applied to its state, with one value changed.
    let stores = cluster.open(odd).await;
    let log = &cluster.node(leader).inner.log;
    let from = stores.state.applied().position.index + 1;
    let to = cluster.node(leader).status().committed + 1;
    let entries = log.read(from, to, usize::MAX).unwrap();
    stores.state.apply(entries.into_iter().map(altered).collect()).unwrap();
    stores.state.build_snapshot().unwrap();
    drop(stores);
    cluster.start(odd).await;
    cluster.wait_for_role(odd, Role::Quarantined).await;
    let trouble = cluster.node(odd).status().trouble().unwrap();
    assert!(trouble.contains("digest"), "{trouble}");
    assert!(cluster.node(odd).view().is_err());
    cluster.put(leader, "c", 3).await;
    let healthy = cluster.node(leader).status();
    assert_eq!((healthy.role, healthy.trouble()), (Role::Leader, None));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn long_round_trip_is_reported_if_it_lasts() {
    let cluster = Cluster::memory(3).up().await;
    let far = NodeId(3);
    for near in [NodeId(1), NodeId(2)] {
        cluster.memory_net().delay(near, far, Duration::from_millis(30));
        cluster.memory_net().delay(far, near, Duration::from_millis(30));
    }
    let inner = &cluster.node(1).inner;
    eventually("the round trip is measured", async || {
        let view = inner.peers.get(far.0);
        view.is_some_and(|view| view.rtt > inner.timing.round_trip_max())
    })
    .await;
    let trouble = cluster.node(1).status().trouble().unwrap_or_default();
    assert!(!trouble.contains("`wan`"), "{trouble}");
    eventually("it is reported with advice", async || {
        let trouble = cluster.node(1).status().trouble();
        trouble.is_some_and(|text| text.contains("node 3") && text.contains("`wan`"))
    })
    .await;
    cluster.memory_net().heal();
    eventually("the warning is cleared", async || cluster.node(1).status().trouble().is_none())
        .await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn last_round_trip_of_a_stopped_node_is_not_reported() {
    let mut cluster = Cluster::memory(3).up().await;
    cluster.memory_net().delay(NodeId(1), NodeId(3), Duration::from_millis(60));
    eventually("a long round trip", async || {
        let since = *cluster.node(1).inner.far_since.lock();
        since.is_some_and(|since| since.elapsed() > Duration::from_secs(3))
    })
    .await;
    cluster.stop(3).await;
    eventually("the end of the suspicion", async || {
        let trouble = cluster.node(1).status().trouble().unwrap_or_default();
        assert!(!trouble.contains("`wan`"), "{trouble}");
        cluster.node(1).inner.far_since.lock().is_none()
    })
    .await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn clock_advances_while_something_can_expire() {
    let cluster = Cluster::memory(3)
        .with_options(|options| options.needs_tick = Arc::new(|| true))
        .up()
        .await;
    let node = cluster.node(2);
    let first = node.view().unwrap().position().time_ms;
    eventually("the clock advances without writes", async || {
        node.view().unwrap().position().time_ms >= first + 1_000
    })
    .await;
    // A tick is proposed like anything else, and answered.
    let tick = node.propose(Command::Tick { proposed_at_ms: 0 }, SOON).await;
    assert!(tick.is_ok());
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn storage_fault_stops_the_node() {
    let mut cluster = Cluster::memory(3).up().await;
    let leader = cluster.leader().await;
    cluster.node(leader).inner.log.close();
    // Whether or not this write succeeds, the node must stop.
    let write = Command::Tick { proposed_at_ms: 0 };
    let wait = Duration::from_millis(500);
    let _ = cluster.node(leader).propose(write, wait).await;
    let why = tokio::time::timeout(SOON, cluster.node(leader).fatal()).await.unwrap();
    assert!(!why.is_empty());
    assert_eq!(cluster.node(leader).status().role, Role::Stopped);
    assert!(cluster.node(leader).read_index(SOON).await.is_err());
    cluster.crash(leader).await;
    let other = cluster.leader().await;
    cluster.put(other, "a", 2).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn node_with_a_quarantined_directory_does_not_serve() {
    let mut cluster = Cluster::memory(1);
    let mut options = cluster.options(1).await;
    options.stores.quarantine = Some(holdfast_store::Quarantine { what: "entry 7".to_owned() });
    let node = crate::start::Consensus::start(options).await.unwrap();
    let status = node.status();
    assert_eq!(status.role, Role::Quarantined);
    assert!(status.trouble().unwrap().contains("entry 7"));
    assert!(node.view().is_err());
    let refused = node.propose(Command::Tick { proposed_at_ms: 0 }, SOON).await;
    assert!(matches!(refused, Err(ProposeError::NotProposed(_))));
    node.shutdown().await;
    node.shutdown().await;
}
