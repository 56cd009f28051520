//! Tests of several nodes: shares given to one reach all, restarted nodes get the root key from others, and a probe finds
//! nodes that changes do not reach.

use crate::fixture::{Cluster, SOON};
use holdfast_barrier::{
    Barrier, Ceremony, CeremonyError, CeremonyKind, Contribution, Freshness, ProbeStep, Probed,
    Task,
};
use holdfast_machine::{BoxFuture, PeerHandler};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Long enough to ask all nodes once, and shorter than the pause before the next time.
const ONCE: Duration = Duration::from_millis(500);
/// Interval at which a condition is checked.
const MOMENT: Duration = Duration::from_millis(10);

#[tokio::test]
async fn enough_shares_on_any_nodes_unseal_every_node() {
    let cluster = Cluster::sealed(3).await;
    let first = cluster.submit(1, 0).await;
    assert_eq!(first.nodes.len(), 2);
    for node in &first.nodes {
        let state = node.state.as_ref().unwrap();
        assert_eq!((state.sealed, state.progress, state.threshold), (true, 1, 3));
    }
    cluster.submit(2, 1).await;
    assert!(cluster.nodes().all(|node| node.is_sealed()));
    let last = cluster.submit(3, 2).await;
    assert!(cluster.nodes().all(|node| !node.is_sealed()));
    assert!(last.nodes.iter().all(|node| !node.state.as_ref().unwrap().sealed));
    for share in &cluster.shares {
        let bytes = hex::decode(share).unwrap();
        assert!(!cluster.has_sent(&bytes[..16]), "a share was sent in clear");
    }
}

#[tokio::test]
async fn invalid_share_causes_no_traffic() {
    let cluster = Cluster::sealed(3).await;
    let wrong = format!("{}{}", "00".repeat(32), &cluster.shares[0][64..]);
    for share in [wrong.as_str(), "x"] {
        assert!(cluster.node(1).submit_share(share, None).await.is_err());
        assert!(cluster.node(1).reset_attempt(None, Some(share)).await.is_err());
    }
    cluster.node(1).reset_attempt(None, None).await.unwrap();
    assert_eq!(cluster.replica.messages().len(), 0);
}

#[tokio::test]
async fn node_that_missed_shares_gets_them_with_the_next() {
    let cluster = Cluster::sealed(3).await;
    cluster.replica.set_connected(3, false);
    let first = cluster.submit(1, 0).await;
    assert!(first.nodes[0].state.is_ok() && first.nodes[1].state.is_err());
    cluster.submit(1, 1).await;
    cluster.replica.set_connected(3, true);
    // Node 3 gets the first two shares from the others.
    cluster.submit(3, 2).await;
    assert!(cluster.nodes().all(|node| !node.is_sealed()));

    // A share given to an unsealed node still reaches a sealed one.
    let restarted = cluster.restart(2);
    for at in 2..5 {
        assert!(restarted.is_sealed());
        cluster.submit(1, at).await;
    }
    assert!(!restarted.is_sealed());
}

#[tokio::test]
async fn reset_with_a_share_clears_all_nodes() {
    let cluster = Cluster::sealed(3).await;
    let holder = Some("10.0.0.1".parse().unwrap());
    let progress = |at| cluster.node(at).seal_status().unwrap().progress;
    cluster.node(1).submit_share(&cluster.shares[0], holder).await.unwrap();
    cluster.submit(2, 1).await;
    // Without a share, a reset removes only what came from that address, but on all nodes.
    cluster.node(1).reset_attempt(holder, None).await.unwrap();
    assert_eq!([1, 2, 3].map(progress), [1, 1, 1]);
    let share = Some(cluster.shares[4].as_str());
    cluster.node(3).reset_attempt(None, share).await.unwrap();
    assert_eq!([1, 2, 3].map(progress), [0, 0, 0]);
}

#[tokio::test]
async fn cluster_seal_discards_earlier_shares() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    let restarted = cluster.restart(3);
    cluster.submit(1, 0).await;
    cluster.submit(1, 1).await;
    assert_eq!(restarted.seal_status().unwrap().progress, 2);
    cluster.node(1).seal_cluster(SOON).await.unwrap();
    cluster.node(2).forget_keys();
    let last = cluster.submit(2, 2).await;
    assert!(cluster.nodes().all(|node| node.is_sealed()));
    assert_eq!(last.progress, 1);
}

#[tokio::test]
async fn restarted_node_gets_root_key_only_if_allowed() {
    let cluster = Cluster::sealed(2).await;
    cluster.unseal().await;
    let restarted = cluster.restart(2);
    let ask = || tokio::time::timeout(ONCE, restarted.unseal_from_peers());
    assert!(ask().await.is_err() && restarted.is_sealed());
    cluster.node(1).allow_unseal_from_peers();
    assert!(ask().await.is_err() && restarted.begin_local().is_ok());
}

/// Waits until a node is unsealed.
async fn unsealed(node: &Barrier) {
    let deadline = Instant::now() + SOON;
    while node.is_sealed() {
        assert!(Instant::now() < deadline, "the node is still sealed");
        tokio::time::sleep(MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_connects_during_the_unsealing_gets_shares() {
    let cluster = Cluster::sealed(3).await;
    cluster.replica.set_connected(3, false);
    cluster.submit(1, 0).await;
    cluster.submit(1, 1).await;
    let connects = async {
        unsealed(&cluster.node(1)).await;
        cluster.replica.set_connected(3, true);
    };
    let (last, ()) = tokio::join!(cluster.submit(1, 2), connects);
    assert!(cluster.nodes().all(|node| !node.is_sealed()));
    assert!(last.nodes.iter().all(|node| node.state.is_ok()));
}

#[tokio::test(start_paused = true)]
async fn share_for_an_unsealed_node_waits_for_one_that_connects() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    let restarted = cluster.restart(3);
    cluster.replica.set_connected(3, false);
    assert!(cluster.submit(1, 0).await.undelivered);

    let mut submitted = std::pin::pin!(cluster.submit(1, 0));
    assert!(tokio::time::timeout(ONCE, &mut submitted).await.is_err());
    cluster.replica.set_connected(3, true);
    assert!(!submitted.await.undelivered);
    assert_eq!(restarted.seal_status().unwrap().progress, 1);
}

#[tokio::test(start_paused = true)]
async fn node_that_was_away_during_the_unsealing_asks_peers() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    cluster.nodes().for_each(|node| node.allow_unseal_from_peers());
    let away = cluster.node(3);
    let asks = Arc::clone(&away);
    tokio::spawn(async move { asks.unseal_from_peers().await });
    // It begins while the node is unsealed.
    tokio::task::yield_now().await;
    cluster.replica.set_connected(3, false);
    cluster.node(1).seal_cluster(SOON).await.unwrap();
    cluster.nodes().for_each(|node| node.forget_keys());
    for share in 0..3 {
        cluster.submit(1, share).await;
    }
    assert!(away.is_sealed() && !cluster.node(2).is_sealed());
    cluster.replica.set_connected(3, true);
    unsealed(&away).await;
}

#[tokio::test(start_paused = true)]
async fn node_sealed_without_quorum_asks_no_peers() {
    let cluster = Cluster::sealed(2).await;
    cluster.unseal().await;
    cluster.nodes().for_each(|node| node.allow_unseal_from_peers());
    let node = cluster.node(2);
    cluster.replica.set_available(false);
    assert!(node.seal_cluster(SOON).await.is_err());
    cluster.replica.set_available(true);
    let asked = tokio::time::timeout(SOON, node.unseal_from_peers()).await;
    assert!(asked.is_err() && node.is_sealed());
}

#[tokio::test]
async fn sealed_cluster_is_not_opened_by_peers() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    cluster.nodes().for_each(|node| node.allow_unseal_from_peers());
    let restarted = cluster.restart(3);
    // Node 2 has not noticed the seal yet: its keys are older.
    cluster.node(1).seal_cluster(SOON).await.unwrap();
    assert!(!cluster.node(2).is_sealed());
    let asked = tokio::time::timeout(ONCE, restarted.unseal_from_peers()).await;
    assert!(asked.is_err() && restarted.is_sealed());
    cluster.unseal().await;
    assert!(!restarted.is_sealed(), "key holders can open it");
}

/// Opens a ceremony and returns it.
async fn start(cluster: &Cluster) -> Ceremony {
    let node = cluster.node(1);
    let mut txn = node.begin(Freshness::Linearizable, SOON).await.unwrap();
    let task = Task::GenerateRoot {
        otp: "x".to_owned(),
        recipient: String::new(),
        fingerprint: String::new(),
        ttl_s: 60,
    };
    let ceremony = Ceremony::new(&txn, task);
    ceremony.store(&mut txn).unwrap();
    node.commit(txn, SOON).await.unwrap();
    ceremony
}

async fn contribute(
    cluster: &Cluster,
    node: u64,
    share: usize,
) -> Result<Contribution, CeremonyError> {
    let (node, share) = (cluster.node(node), &cluster.shares[share]);
    node.contribute(CeremonyKind::GenerateRoot, "", share, None).await
}

#[tokio::test]
async fn ceremony_survives_the_loss_of_a_node() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    let none = contribute(&cluster, 1, 0).await.err();
    assert_eq!(none, Some(CeremonyError::None));
    start(&cluster).await;
    assert_eq!(contribute(&cluster, 1, 0).await.unwrap().progress, 1);
    assert_eq!(contribute(&cluster, 1, 0).await.unwrap().progress, 1);
    assert_eq!(contribute(&cluster, 2, 1).await.unwrap().progress, 2);
    cluster.restart(1);
    let last = contribute(&cluster, 3, 4).await.unwrap();
    assert!(last.is_complete());
    assert_eq!((last.progress, last.threshold), (3, 3));
}

#[tokio::test]
async fn only_one_node_completes_a_ceremony() {
    let cluster = Cluster::sealed(2).await;
    cluster.unseal().await;
    let ceremony = start(&cluster).await;
    let mut ends = Vec::new();
    for id in [1, 2] {
        let node = cluster.node(id);
        let mut txn = node.begin(Freshness::Linearizable, SOON).await.unwrap();
        assert!(ceremony.end(&mut txn).unwrap());
        ends.push((node, txn));
    }
    let mut committed = Vec::new();
    for (node, txn) in ends {
        committed.push(node.commit(txn, SOON).await.is_ok());
    }
    assert_eq!(committed, [true, false]);
    let mut txn = cluster.node(2).begin_local().unwrap();
    assert!(!ceremony.end(&mut txn).unwrap());
}

#[tokio::test]
async fn expired_ceremony_accepts_no_shares() {
    let cluster = Cluster::sealed(1).await;
    cluster.unseal().await;
    let ceremony = start(&cluster).await;
    cluster.replica.set_time_ms(ceremony.expires_ms);
    // Any commit advances the clock.
    let node = cluster.node(1);
    let mut txn = node.begin_local().unwrap();
    txn.key_admin().rotate_keyring().unwrap();
    node.commit(txn, SOON).await.unwrap();
    let late = contribute(&cluster, 1, 0).await.err();
    assert_eq!(late, Some(CeremonyError::None));
}

/// The nodes on which a step worked, and those on which it failed.
fn nodes(results: &[Probed], step: ProbeStep) -> (Vec<u64>, Vec<u64>) {
    let of_step = results.iter().filter(|one| one.step == step);
    let (worked, failed): (Vec<&Probed>, Vec<&Probed>) =
        of_step.partition(|one| one.result.is_ok());
    let ids = |nodes: Vec<&Probed>| nodes.iter().map(|one| one.node.0).collect();
    (ids(worked), ids(failed))
}

#[tokio::test]
async fn probe_reports_each_step_on_each_node() {
    let cluster = Cluster::sealed(3).await;
    cluster.unseal().await;
    let results = cluster.node(2).probe().await;
    assert_eq!(nodes(&results, ProbeStep::Write), (vec![2], vec![]));
    for step in [ProbeStep::Read, ProbeStep::Rotate, ProbeStep::Revoke] {
        assert_eq!(nodes(&results, step), (vec![1, 2, 3], vec![]), "{step:?}");
    }

    cluster.replica.set_connected(3, false);
    let results = cluster.node(2).probe().await;
    assert_eq!(nodes(&results, ProbeStep::Revoke), (vec![1, 2], vec![3]));
    cluster.replica.set_connected(3, true);
    cluster.restart(1);
    let results = cluster.node(2).probe().await;
    assert_eq!(nodes(&results, ProbeStep::Read), (vec![2, 3], vec![1]));
}

#[tokio::test]
async fn probe_without_commits_ends_early() {
    let cluster = Cluster::sealed(1).await;
    cluster.unseal().await;
    cluster.replica.set_available(false);
    let results = cluster.node(1).probe().await;
    assert_eq!(results.len(), 1);
    assert_eq!(nodes(&results, ProbeStep::Write), (vec![], vec![1]));
}

/// Answers with the question and its own node.
struct Echo(u64);

impl PeerHandler for Echo {
    fn handle(&self, from: NodeId, mut message: Vec<u8>) -> BoxFuture<'_, Vec<u8>> {
        message.extend(format!(" from {from} to {}", self.0).bytes());
        Box::pin(std::future::ready(message))
    }
}

#[tokio::test]
async fn only_unsealed_nodes_exchange_questions() {
    let cluster = Cluster::sealed(3).await;
    let echo: Arc<dyn PeerHandler> = Arc::new(Echo(2));
    cluster.node(2).set_pipeline(Arc::downgrade(&echo));
    let ask = async |from: u64, to: u64| {
        cluster.node(from).ask_pipeline(NodeId(to), b"canary", SOON).await
    };
    assert!(ask(1, 2).await.is_err());
    cluster.unseal().await;
    let answer = ask(1, 2).await.unwrap();
    assert_eq!(answer.as_slice(), b"canary from 1 to 2");
    assert!(ask(1, 3).await.is_err(), "its pipeline has not started");
    assert!(!cluster.has_sent(b"canary"));
    cluster.restart(2).set_pipeline(Arc::downgrade(&echo));
    assert!(ask(1, 2).await.is_err() && ask(2, 1).await.is_err());
}

#[tokio::test]
async fn share_reaches_only_the_nodes_that_it_covers() {
    let cluster = Cluster::sealed(3).await;
    let only = [NodeId(2)].into();
    cluster.node(1).submit_share_for(&cluster.shares[0], None, only).await.unwrap();
    // Node 2 must neither return it to node 3 nor send it on.
    cluster.submit(3, 1).await;
    cluster.submit(2, 2).await;
    assert_eq!([1, 2, 3].map(|at| cluster.node(at).is_sealed()), [true, false, true]);
}
