//! Judges the health model. A healthy cluster must let any minority stop. Then links, seals and disks are broken at
//! random, the most nodes that the model calls safe are killed, and writes must go on.

use crate::cluster::Cluster;
use holdfast_readiness::health::{ClusterHealth, SILENT_MS, answers};
use holdfast_wire::{HaMember, HaStatus};
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, Verb};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time until a fault is noticed, leadership has moved, and all nodes have heard of it.
const SETTLE_TIME: Duration = Duration::from_millis(2 * SILENT_MS + 2_000);
/// Time in which a write must succeed. A leader with a stalled disk needs seconds to hand over.
const WRITE_TIME: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(500);

/// The members as a node shows them to clients.
async fn members(cluster: &Cluster, node: u64) -> Option<Vec<HaMember>> {
    let request = Request::new(Verb::Read, "sys/ha-status", Some(&cluster.root_token()));
    let Exchange::Answered(answer) =
        cluster.exchange_within(cluster.paced(500), node, request).await
    else {
        return None;
    };
    let status: HaStatus = holdfast_readiness::parse("", answer.data()).ok()?;
    Some(status.nodes)
}

/// Whether any node acknowledges a write.
async fn writes(cluster: &Cluster) -> bool {
    for node in cluster.active_nodes() {
        let body = json!({ "at": cluster.trace.now_ns() });
        let request = Request::write("cubbyhole/can-stop", Some(&cluster.root_token()), body);
        let answer = cluster.exchange_within(cluster.paced(500), node, request).await;
        if matches!(answer, Exchange::Answered(answer) if answer.is_ok()) {
            return true;
        }
    }
    false
}

/// A member that hears a retired node which the answering node does not hear.
///
/// A node with a wiped disk refuses members that it has never known. They cannot tell that it is quarantined, and must
/// assume that it could lead.
fn better_informed(members: &[HaMember], active: &[u64]) -> Option<u64> {
    let unheard = |id: &u64| {
        !active.contains(id) && members.iter().any(|one| one.node_id == *id && !answers(one))
    };
    let hears_more = |one: &&HaMember| {
        let mut contacts = one.view.iter().flat_map(|view| &view.peer_contact_ms);
        active.contains(&one.node_id) && contacts.any(|(id, ms)| *ms < SILENT_MS && unheard(id))
    };
    members.iter().find(hears_more).map(|one| one.node_id)
}

async fn check_healthy(cluster: &Cluster, rng: &Rng) -> Result<(), String> {
    let (active, deadline) = (cluster.active_nodes(), Instant::now() + SETTLE_TIME);
    let mut node = rng.pick(&active).ok_or("no node runs")?;
    loop {
        let members = members(cluster, node).await.unwrap_or_default();
        let voters = || members.iter().filter(|one| one.voter);
        let running = voters().filter(|one| active.contains(&one.node_id)).count();
        let (spare, health) =
            (running.checked_sub(voters().count() / 2 + 1), ClusterHealth::of(&members));
        let tolerance = health.failure_tolerance();
        if spare.is_some_and(|spare| spare as u64 == tolerance)
            && (tolerance == 0 || active.iter().all(|id| health.without(&[*id]).can_stop))
        {
            return Ok(());
        } else if Instant::now() > deadline {
            return Err(format!(
                "node {node} of a healthy cluster has tolerance {tolerance}: {members:?}"
            ));
        }
        node = better_informed(&members, &active).unwrap_or(node);
        sleep(PAUSE).await;
    }
}

/// Returns a description of the faults.
fn break_at_random(cluster: &Cluster, rng: &Rng) -> Vec<String> {
    let (mut ids, mut faults) = (cluster.active_nodes(), Vec::new());
    for _ in 0..rng.number(1..ids.len() as u64 + 1) {
        rng.shuffle(&mut ids);
        let [one, other, ..] = ids[..] else { break };
        let node = &cluster.nodes.lock()[&one];
        faults.push(match rng.number(0..10) {
            0..3 => {
                cluster.conditions.cut([(one, other), (other, one)]);
                format!("cut {one}-{other}")
            }
            3 | 4 => {
                cluster.conditions.cut([(one, other)]);
                format!("cut {one}>{other}")
            }
            5..8 => {
                node.running.iter().for_each(|running| running.barrier().forget_keys());
                format!("sealed {one}")
            }
            _ => {
                node.sync_delay.set(Duration::from_hours(1));
                format!("stalled {one}")
            }
        });
    }
    faults
}

/// Call it last, on a recovered cluster. Returns whether it stopped a node.
pub(crate) async fn check(cluster: &Cluster) -> Result<bool, String> {
    let rng = Rng::new(cluster.setup.seed, "can-stop");
    check_healthy(cluster, &rng).await?;
    let faults = break_at_random(cluster, &rng).join(", ");
    cluster.trace.event(&format!("lasting faults: {faults}"));
    // A disk is seen to stall only when it is used.
    writes(cluster).await;
    sleep(SETTLE_TIME).await;
    let mut ids = cluster.active_nodes();
    rng.shuffle(&mut ids);
    // Its loss is the hardest one.
    if let Some(leader) = cluster.leader().filter(|_| rng.percent(70)) {
        ids.sort_by_key(|id| *id != leader);
    }
    let mut answers = Vec::new();
    for asked in &ids {
        let members = members(cluster, *asked).await.unwrap_or_default();
        let (health, mut stopped) = (ClusterHealth::of(&members), Vec::new());
        for id in &ids {
            stopped.push(*id);
            if !health.without(&stopped).can_stop {
                stopped.pop();
            }
        }
        let boldness: Vec<bool> = ids.iter().map(|id| stopped.contains(id)).collect();
        answers.extend((!stopped.is_empty()).then_some((boldness, asked, stopped)));
    }
    // A node at a broken link allows less than the others, so its answer would test little.
    if let Some((_, asked, stopped)) = answers.into_iter().max() {
        let verdict = format!("with {faults}, node {asked} lets nodes {stopped:?} stop");
        cluster.trace.event(&verdict);
        stopped.iter().for_each(|id| cluster.kill(*id));
        // The later writes come after a sealed leader has handed over.
        for pause in [0, 4, 1] {
            sleep(Duration::from_secs(pause)).await;
            let deadline = Instant::now() + WRITE_TIME;
            while !writes(cluster).await {
                if Instant::now() > deadline {
                    return Err(format!("{verdict}, but then no write succeeds"));
                }
                sleep(PAUSE).await;
            }
        }
        return Ok(true);
    }
    Ok(false)
}
