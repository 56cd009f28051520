//! Read leases in whole clusters.

use super::cluster::{Cluster, SOON, eventually, key};
use crate::lease::{self, ReadLeases};
use crate::members::MemberChange;
use crate::timing::Timing;
use holdfast_machine::{FormatGate, ReadSet, Replica as _, SystemKey};
use holdfast_transport::{Channel, Verdict};
use holdfast_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// A lease lasts much longer than a write, so a write that does not wait for it leaves the holder with a stale value.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(50),
    election_min: Duration::from_millis(300),
    election_max: Duration::from_secs(2),
};

/// A cluster with this many voters and one non-voter after them, in which `a` is 1 and all nodes hold a lease.
async fn leased(voters: u64) -> Cluster {
    let cluster = Cluster::memory(voters + 1)
        .with_options(move |options| {
            options.timing = TIMING;
            options.learners.insert(NodeId(voters + 1));
            options.read_leases = Some(ReadLeases::default());
        })
        .up()
        .await;
    cluster.put(1, "a", 1).await;
    for id in cluster.ids() {
        reads_locally(&cluster, id, 1).await;
    }
    cluster
}

/// The value that a node answers under its lease, 0 if there is none; `None` if it needs the read index.
fn local_read(cluster: &Cluster, at: u64, name: &str) -> Option<u64> {
    let (node, mut reads) = (cluster.node(at), ReadSet::default());
    let view = node.view().unwrap();
    reads.add_key(&key(name));
    let row = view.get(&key(name)).unwrap();
    let value = row.map_or(0, |row| u64::from_be_bytes(row.value.try_into().unwrap()));
    node.confirm_read(view.position().index, &reads).then_some(value)
}

async fn reads_locally(cluster: &Cluster, at: u64, value: u64) {
    let reads = async || local_read(cluster, at, "a") == Some(value);
    eventually("a local read", reads).await;
}

#[tokio::test(start_paused = true)]
async fn leases_go_to_the_leader_and_the_chosen_members() {
    let cluster = Cluster::memory(4)
        .with_options(|options| {
            options.timing = TIMING;
            options.learners.insert(NodeId(4));
            options.read_leases =
                Some(ReadLeases { nodes: BTreeSet::from([NodeId(4)]), ..ReadLeases::default() });
        })
        .up()
        .await;
    let leader = cluster.leader().await;
    let other = 1 + leader % 3;
    eventually("the holders are known", async || {
        cluster.node(other).read_lease_status().holders == [NodeId(leader), NodeId(4)]
    })
    .await;
    assert_eq!(local_read(&cluster, other, "a"), None);
    reads_locally(&cluster, 4, 0).await;
    assert_eq!(cluster.node(4).read_lease_status().local_reads, 1);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_lease_answers_the_read_index_without_a_quorum() {
    let cluster = leased(3).await;
    let leader = cluster.leader().await;
    cluster.memory_net().isolate(NodeId(leader));
    assert_eq!(cluster.get(leader, "a").await, Ok(Some(1)));
    cluster.down().await;
}

/// Its requests for leases still arrive.
#[tokio::test(start_paused = true)]
async fn holder_without_new_entries_loses_its_lease_before_they_are_applied() {
    let cluster = leased(3).await;
    let leader = cluster.leader().await;
    let follower = 1 + leader % 3;
    cluster.memory_net().filter(|packet| {
        match packet.channel == Some(Channel::Log) && packet.to == NodeId(4) {
            true => Verdict::Lose,
            false => Verdict::Deliver,
        }
    });
    let watch = eventually("the write is applied", async || {
        let is_applied = cluster.local(follower, "a") == Some(2);
        assert!(!is_applied || local_read(&cluster, 4, "a").is_none());
        is_applied
    });
    tokio::join!(cluster.put(leader, "a", 2), watch);
    cluster.put(leader, "a", 3).await;
    assert!(!cluster.node(4).has_read_lease());
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn pending_entry_stops_only_the_reads_of_its_rows() {
    let cluster = leased(3).await;
    let leader = cluster.leader().await;
    let follower = 1 + leader % 3;
    // The write stays pending until this holder's lease has run out.
    cluster.memory_net().isolate(NodeId(4));
    let pending = eventually("only the read of a is refused", async || {
        local_read(&cluster, follower, "a").is_none()
            && local_read(&cluster, follower, "b") == Some(0)
    });
    tokio::join!(cluster.put(leader, "a", 2), pending);
    assert_ne!(local_read(&cluster, follower, "a"), Some(1));
    reads_locally(&cluster, follower, 2).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn only_voter_waits_for_holders_also_after_a_restart() {
    let mut cluster = leased(1).await;
    cluster.memory_net().isolate(NodeId(2));
    cluster.put(1, "a", 2).await;
    assert_eq!(local_read(&cluster, 2, "a"), None);
    cluster.memory_net().heal();
    reads_locally(&cluster, 2, 2).await;
    cluster.stop(1).await;
    cluster.memory_net().filter(|_| Verdict::Lose);
    cluster.start(1).await;
    cluster.put(1, "a", 3).await;
    assert_eq!(local_read(&cluster, 2, "a"), None);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_voters_keep_their_promise() {
    let mut cluster = leased(3).await;
    for id in cluster.ids() {
        cluster.stop(id).await;
    }
    let start = Instant::now();
    for id in cluster.ids() {
        cluster.start(id).await;
        assert!(!cluster.node(id).inner.link.leases.promise_left().is_zero());
    }
    cluster.leader().await;
    assert!(start.elapsed() >= TIMING.election_max);
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn leases_of_a_replaced_leader_end_before_the_next_write() {
    let cluster = leased(3).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for other in &others {
        for id in [old, 4] {
            cluster.memory_net().cut_both(NodeId(id), NodeId(*other));
        }
    }
    let new = cluster.leader_among(&others).await;
    cluster.put(new, "a", 2).await;
    for id in [old, 4] {
        assert_eq!(local_read(&cluster, id, "a"), None, "node {id}");
    }
    reads_locally(&cluster, new, 2).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn no_lease_outlives_a_transfer() {
    let cluster = leased(3).await;
    let target = 1 + cluster.leader().await % 3;
    cluster.memory_net().isolate(NodeId(4));
    let node = cluster.node(target);
    node.step_down(Some(NodeId(target)), SOON).await.unwrap();
    cluster.put(target, "a", 2).await;
    assert_eq!(local_read(&cluster, 4, "a"), None);
    cluster.memory_net().heal();
    for id in cluster.ids() {
        reads_locally(&cluster, id, 2).await;
    }
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn no_lease_outlives_the_removal_of_its_holder_or_the_leader() {
    let cluster = leased(3).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for (removed, value) in [(4, 2), (old, 3)] {
        let removal = MemberChange::Remove(NodeId(removed));
        cluster.change(others[0], removal).await;
        cluster.put(others[0], "a", value).await;
        assert_ne!(local_read(&cluster, removed, "a"), Some(value - 1));
    }
    reads_locally(&cluster, others[1], 3).await;
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn leases_wait_for_a_format_that_all_members_support() {
    let cluster = Cluster::memory(3)
        .with_options(|options| {
            options.timing = TIMING;
            options.read_leases = Some(ReadLeases::default());
            if options.node == NodeId(3) {
                options.formats.newest = FormatGate::READ_LEASES.format() - 1;
            }
        })
        .up()
        .await;
    cluster.put(1, "a", 1).await;
    let leader = cluster.node(cluster.leader().await);
    lease::store(&leader.inner).await;
    let row = leader.view().unwrap().get(&SystemKey::Promise.to_bytes());
    assert_eq!(row, Ok(None));
    assert!(!leader.has_read_lease());
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn leases_follow_the_setting_of_running_nodes_without_a_stale_read() {
    let cluster = Cluster::memory(3).with_options(|options| options.timing = TIMING).up().await;
    let leader = cluster.leader().await;
    let holder = 1 + leader % 3;
    cluster.put(leader, "a", 1).await;
    assert_eq!(local_read(&cluster, holder, "a"), None);
    for id in cluster.ids() {
        cluster.node(id).set_read_leases(Some(&ReadLeases::default()));
    }
    reads_locally(&cluster, holder, 1).await;

    // The leader still waits for the lease that it has granted.
    cluster.memory_net().isolate(NodeId(holder));
    cluster.node(leader).set_read_leases(None);
    cluster.put(leader, "a", 2).await;
    assert_eq!(local_read(&cluster, holder, "a"), None);
    assert!(!cluster.node(leader).has_read_lease());
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn acknowledgments_from_while_the_setting_was_off_are_no_promises() {
    let cluster = leased(3).await;
    let leader = cluster.leader().await;
    cluster.node(leader).set_read_leases(None);
    let stays_without_lease = async |time| {
        let deadline = Instant::now() + time;
        eventually("the time has passed", async || {
            assert!(!cluster.node(leader).has_read_lease());
            Instant::now() > deadline
        })
        .await;
    };
    stays_without_lease(TIMING.election_max * 2).await;
    cluster.memory_net().isolate(NodeId(leader));
    cluster.node(leader).set_read_leases(Some(&ReadLeases::default()));
    stays_without_lease(TIMING.election_min).await;
    cluster.down().await;
}
