//! Nodes with different versions of the software in one cluster.

use super::cluster::{Cluster, SOON, eventually};
use crate::format;
use crate::members::MemberChange;
use crate::records;
use crate::start::{Consensus, StartError};
use holdfast_machine::{Formats, SystemKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const OLD: Formats = Formats { oldest: 1, newest: 1 };
const NEW: Formats = Formats { oldest: 1, newest: 2 };
const NEXT_BUT_ONE: Formats = Formats { oldest: 3, newest: 4 };

/// What is installed on each machine.
#[derive(Clone)]
struct Installed(Arc<Mutex<BTreeMap<u64, Formats>>>);

impl Installed {
    /// A cluster whose nodes start with what is installed.
    fn cluster(size: u64, formats: Formats) -> (Self, Cluster) {
        let all = (1..=size).map(|id| (id, formats)).collect();
        let installed = Self(Arc::new(Mutex::new(all)));
        let now = installed.clone();
        let cluster = Cluster::memory(size).with_options(move |options| {
            options.formats = now.0.lock()[&options.node.0];
        });
        (installed, cluster)
    }

    fn install(&self, id: u64, formats: Formats) {
        self.0.lock().insert(id, formats);
    }
}

fn format_at(cluster: &Cluster, id: u64) -> Option<u32> {
    format::of_cluster(&cluster.node(id).inner)
}

/// Starts a node that must refuse to. Returns why.
async fn refusal(cluster: &mut Cluster, id: u64) -> String {
    let options = cluster.options(id).await;
    match Consensus::start(options).await {
        Err(StartError::Storage(why)) => why,
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("node {id} started"),
    }
}

#[tokio::test(start_paused = true)]
async fn format_rises_after_the_last_node_was_upgraded() {
    let (installed, cluster) = Installed::cluster(3, OLD);
    let mut cluster = cluster.up().await;
    for id in 1..=3 {
        cluster.put(id, "a", id).await;
        assert_eq!(format_at(&cluster, id), Some(1), "before node {id}");
        installed.install(id, NEW);
        cluster.stop(id).await;
        cluster.start(id).await;
        cluster.leader().await;
    }
    eventually("the new format on all nodes", async || {
        (1..=3).all(|id| format_at(&cluster, id) == Some(2))
    })
    .await;
    cluster.put(2, "a", 4).await;

    cluster.stop(3).await;
    for (formats, advice) in [(OLD, "the other nodes"), (NEXT_BUT_ONE, "left out")] {
        installed.install(3, formats);
        let why = refusal(&mut cluster, 3).await;
        assert!(why.contains("format 2") && why.contains(advice), "{why}");
    }
    installed.install(3, NEW);
    cluster.start(3).await;
    assert_eq!(cluster.get(3, "a").await, Ok(Some(4)));
    cluster.down().await;
}

#[tokio::test(start_paused = true)]
async fn old_version_cannot_join_a_cluster_with_a_newer_format() {
    let (installed, cluster) = Installed::cluster(4, NEW);
    let (mut cluster, last) = cluster.up_without_last().await;
    cluster.put(1, "a", 1).await;
    assert_eq!(format_at(&cluster, 1), Some(2), "from the beginning");
    installed.install(4, OLD);
    cluster.start(4).await;
    // Members do not answer it before it is being added, which may succeed before it stops.
    let add = async {
        let added = cluster.node(1).change_members(MemberChange::Add(last), SOON);
        drop(added.await);
        std::future::pending::<String>().await
    };
    let why = async {
        tokio::select! {
            why = cluster.node(4).fatal() => why,
            why = add => why,
        }
    };
    let why = tokio::time::timeout(SOON, why).await.expect("it stops");
    assert!(why.contains("format 2"), "{why}");
    cluster.down().await;
}

/// The leader never raises the format too early, but an older version may be installed again at the same moment.
#[tokio::test(start_paused = true)]
async fn old_version_stops_before_it_applies_a_newer_format() {
    let (_, cluster) = Installed::cluster(1, OLD);
    let cluster = cluster.up().await;
    cluster.put(1, "a", 1).await;
    let value = 2u32.to_be_bytes().to_vec();
    let inner = Arc::clone(&cluster.node(1).inner);
    records::put_row(&inner, SystemKey::Format, 0, value).await;
    let why = tokio::time::timeout(SOON, cluster.node(1).fatal()).await.expect("the node stops");
    assert!(why.contains("format 2"), "{why}");
    assert_eq!(format_at(&cluster, 1), Some(1));
    cluster.down().await;
}
