//! Disks that hang or are slow, while their nodes keep answering.

use super::cluster::{Cluster, SOON, eventually};
use crate::leader_rank::HomeRegion;
use crate::lease::ReadLeases;
use crate::members::{MemberChange, MembersError};
use crate::timing::Preset;
use futures::future::join_all;
use holdfast_machine::Replica as _;
use holdfast_store::memory::DiskOp;
use holdfast_types::NodeId;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep};

const SECOND: Duration = Duration::from_secs(1);
/// Each timing, without and with read leases.
const SETTINGS: [(Preset, bool); 4] =
    [(Preset::Lan, false), (Preset::Lan, true), (Preset::Wan, false), (Preset::Wan, true)];

/// Node 1 leads, and is alone in the home region.
async fn cluster(size: u64, (preset, has_leases): (Preset, bool)) -> Cluster {
    let cluster = Cluster::memory(size)
        .with_options(move |options| {
            options.timing = preset.timing();
            options.read_leases = has_leases.then(ReadLeases::default);
            options.home_region =
                Some(HomeRegion { name: "region-1".to_owned(), return_after: SECOND });
        })
        .up()
        .await;
    cluster.lead(1).await;
    cluster.put(1, "before", 1).await;
    cluster
}

fn set_sync_ms(cluster: &Cluster, id: u64, ms: u64) {
    cluster.disk(id).set_latency(move |op| match op {
        DiskOp::Write { .. } => Duration::ZERO,
        DiskOp::Sync { .. } => Duration::from_millis(ms),
    });
}

fn stalled(cluster: &Cluster, seen_by: u64) -> Vec<u64> {
    let members = cluster.node(seen_by).status().members.into_iter();
    members.filter(|one| one.disk_stalled).map(|one| one.id.0).collect()
}

#[tokio::test(start_paused = true)]
async fn home_leader_with_a_hung_disk_is_replaced_until_it_recovers() {
    for setting in SETTINGS {
        let cluster = cluster(3, setting).await;
        let start = Instant::now();
        set_sync_ms(&cluster, 1, 15_000);
        cluster.put(2, "a", 1).await;
        cluster.leader_among(&[2, 3]).await;
        cluster.put(2, "a", 2).await;
        assert!(start.elapsed() < SECOND * 5, "{setting:?}");
        let term = cluster.node(2).status().term;
        let deadline = start + SECOND * 14;
        while Instant::now() < deadline {
            assert_eq!(cluster.node(2).status().term, term, "{setting:?}");
            sleep(SECOND).await;
        }
        assert_eq!([stalled(&cluster, 1), stalled(&cluster, 2)], [[1], [1]]);
        assert!(cluster.node(1).status().trouble().unwrap().contains("stalled"));
        set_sync_ms(&cluster, 1, 2);
        eventually("leadership to return", async || cluster.leader().await == 1).await;
        assert_eq!(cluster.node(1).status().trouble(), None);
        cluster.down().await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_stays_while_all_disks_are_slow() {
    for (sync_ms, has_leases) in [(1_000, false), (1_000, true), (2_900, false), (4_000, false)] {
        let cluster = cluster(3, (Preset::Lan, has_leases)).await;
        let term = cluster.node(1).status().term;
        for id in 1..=3 {
            set_sync_ms(&cluster, id, sync_ms + if id == 1 { 200 } else { 0 });
        }
        // A steady rate keeps the disks busy without a break.
        let arrivals = tokio::sync::Mutex::new(interval(SECOND / 3));
        let write = async |number: u32| {
            arrivals.lock().await.tick().await;
            let written = cluster.try_put(2, &format!("k{number}"), 1, SECOND * 5).await;
            written.is_ok() && cluster.get(1, "before").await.is_ok()
        };
        let served = join_all((0..45).map(write)).await;
        assert!(sync_ms > 1_000 || !served.contains(&false), "{served:?}");
        assert_eq!(cluster.node(2).status().term, term, "{sync_ms} ms");
        cluster.down().await;
    }
}

#[tokio::test(start_paused = true)]
async fn write_that_commits_before_its_deadline_is_acknowledged() {
    for (has_leases, sync_ms) in [(false, 2_200), (true, 2_200), (false, 4_200)] {
        assert!(Duration::from_millis(sync_ms) > Preset::Lan.timing().failover());
        for node in [1, 2] {
            let cluster = cluster(3, (Preset::Lan, has_leases)).await;
            for id in 1..=3 {
                set_sync_ms(&cluster, id, sync_ms);
            }
            // A sync in progress, and its own.
            let deadline = Duration::from_millis(sync_ms) * 2 + SECOND / 2;
            let written = cluster.try_put(node, "a", 1, deadline).await;
            assert!(written.is_ok(), "node {node}, {sync_ms} ms: {written:?}");
            assert_eq!(cluster.local(node, "a"), Some(1));
            cluster.down().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_entries_soon_reach_a_follower_whose_disk_has_recovered() {
    for setting in SETTINGS {
        let cluster = cluster(3, setting).await;
        // Widens the window, so that many bytes are in flight when they are lost.
        cluster.put_many(1, 2_000).await;
        set_sync_ms(&cluster, 3, 5_000);
        cluster.put(1, "a", 1).await;
        eventually("the stall", async || stalled(&cluster, 1) == [3]).await;
        set_sync_ms(&cluster, 3, 2);
        // The sync ends, and the node still reports its duration.
        let deadline = Instant::now() + SECOND * 4;
        while Instant::now() < deadline {
            sleep(SECOND).await;
            assert_eq!(stalled(&cluster, 1), [3]);
        }
        cluster.memory_net().cut(NodeId(1), NodeId(3));
        cluster.put(1, "b", 1).await;
        cluster.put_many(1, 2_000).await;
        cluster.put(1, "a", 2).await;
        cluster.memory_net().heal();
        let start = Instant::now();
        eventually("the entry", async || cluster.local(3, "a") == Some(2)).await;
        assert!(start.elapsed() < SECOND * 4, "{setting:?}");
        cluster.down().await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_is_elected_despite_slow_syncs() {
    let survivors: [&[u64]; 5] =
        [&[400, 400], &[1_000, 1_000], &[2, 1_000], &[1_000, 2], &[1_000, 700, 1_000, 900]];
    for setting in SETTINGS {
        for syncs_ms in survivors {
            let mut cluster = cluster(syncs_ms.len() as u64 + 1, setting).await;
            for (id, ms) in (2..).zip(syncs_ms) {
                set_sync_ms(&cluster, id, *ms);
            }
            cluster.crash(1).await;
            let start = Instant::now();
            cluster.put(2, "a", 1).await;
            assert!(start.elapsed() < SECOND * 12, "{setting:?} {syncs_ms:?}");
            cluster.down().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn voter_stays_if_another_has_just_crashed_or_lost_its_disk() {
    for change in [MemberChange::Demote, MemberChange::Remove] {
        for crashes in [true, false] {
            let mut cluster = cluster(3, SETTINGS[0]).await;
            set_sync_ms(&cluster, 3, 60_000);
            if crashes {
                cluster.crash(3).await;
            }
            let changed = cluster.node(1).change_members(change(NodeId(2)), SOON).await;
            assert!(matches!(changed, Err(MembersError::Refused(_))), "{changed:?}");
            cluster.put(2, "a", 1).await;
            eventually("the report", async || crashes || stalled(&cluster, 1) == [3]).await;
            cluster.down().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn followers_confirm_the_leader_during_a_slow_sync_but_not_a_hung_one() {
    let cluster = cluster(3, SETTINGS[0]).await;
    eventually("the followers know the leader's disk", async || {
        (2..=3).all(|id| cluster.node(id).inner.peers.disk_delay(1).is_some())
    })
    .await;
    for id in 2..=3 {
        set_sync_ms(&cluster, id, 60_000);
    }
    assert!(cluster.try_put(1, "a", 1, SECOND).await.is_err());
    assert_eq!(cluster.get(1, "a").await, Ok(None));
    let is_lost = async || cluster.node(1).read_index(SECOND).await.is_err();
    eventually("the quorum is lost", is_lost).await;
    cluster.down().await;
}
