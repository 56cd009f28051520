//! The plan `quorum-loss`: a team recovers a throwaway cluster that has lost three of its five nodes.

use super::throwaway::{Throwaway, ThrowawayNode};
use super::{DrillContext, instruct, reach_next};
use crate::evidence::{Evidence, LiveTimeline, Reached, millis, verdict};
use anyhow::Context;
use holdfast_client::{Client, Initialized, Request};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

const SECRETS: u64 = 20;
const STEPS: [&str; 3] =
    ["The quorum is lost", "A key holder has approved", "Nodes 4 and 5 vote and serve"];
const NOT_TESTED: &str = "Your own cluster and key shares, adding new nodes, and repeating writes that reached only the lost nodes.";

pub(super) async fn run(
    context: &DrillContext<'_>,
    evidence: &mut Evidence,
    timeline: &LiveTimeline,
) -> anyhow::Result<()> {
    let program = &context.connection.program;
    let (mut cluster, nodes) = Throwaway::start::<5>(program, "quorum-loss").await?;
    let keys = prepare(&mut cluster, &nodes).await?;
    let [lost @ .., fourth, fifth] = &nodes;
    let left = [fourth.client()?, fifth.client()?].map(|it| it.with_token(keys.root_token.clone()));
    for node in lost {
        kill_process(Pid::from_raw(node.pid).context("no PID")?, Signal::KILL)?;
    }
    let lost_at = tokio::time::Instant::now();
    evidence.steps = STEPS.map(Reached::not_yet).into();
    instruct(
        "Step 1: make sure that the lost nodes stay off. The drill has killed nodes 1, 2 and 3 of 5.",
    );
    while approvals(&left).await.is_none() {
        cluster.pause().await?;
    }
    reach_next(evidence, timeline);
    // Each command has the addresses, so that none can reach the cluster in the user's environment.
    let addresses = format!("--addr {},{}", fourth.api_addr, fifth.api_addr);
    let (name, first, second) = (program.display(), &*keys.keys[0], &*keys.keys[1]);
    instruct(&format!(
        "Step 2: in another terminal, review which nodes and log entries are kept.\n  {name} operator recover --dry-run {addresses}\n\n\
         Step 3: the first key holder starts the recovery, with the practice share {first}\n  {name} operator recover {addresses}"
    ));
    while approvals(&left).await.unwrap_or(0) == 0 && !is_recovered(&left[0]).await {
        cluster.pause().await?;
    }
    reach_next(evidence, timeline);
    instruct(&format!(
        "Step 4: the second key holder approves it, with the practice share {second}\n  {name} ceremony {addresses}"
    ));
    while !is_recovered(&left[0]).await || !is_recovered(&left[1]).await {
        cluster.pause().await?;
    }
    left[0].write("secret/after", json!({ "n": 0 })).await?;
    evidence.rto_ms = Some(millis(lost_at.elapsed()));
    let missing = count_missing(&left).await?;
    reach_next(evidence, timeline);
    let summary = format!("{missing} of {SECRETS} from before the loss are missing on a survivor");
    evidence.verdicts = vec![verdict("secrets", Some(missing == 0), summary)];
    (evidence.nodes, evidence.writes) = (vec![1, 2, 3], SECRETS);
    (evidence.lost, evidence.rpo_ms) = (Some(missing), (missing == 0).then_some(0));
    evidence.not_tested = vec![NOT_TESTED.to_owned()];
    instruct(
        "In a real recovery, go on: check `holdfast operator members`, add nodes with `holdfast cluster invite`, and repeat lost changes.",
    );
    Ok(())
}

/// Initializes and unseals the cluster, and writes secrets that the last node has.
async fn prepare(
    cluster: &mut Throwaway,
    nodes: &[ThrowawayNode; 5],
) -> anyhow::Result<Initialized> {
    let keys = nodes[0].client()?.sys().init(3, 2).await?;
    for node in nodes {
        let client = node.client()?;
        while !client.sys().seal_status().await?.initialized {
            cluster.pause().await?;
        }
        for share in &keys.keys {
            client.sys().unseal(share).await?;
        }
    }
    let root = nodes[4].client()?.with_token(keys.root_token.clone());
    root.sys().enable("secret", json!({ "type": "kv" })).await?;
    for n in 0..SECRETS {
        (root.write(&format!("secret/{n}"), json!({ "n": n }))).await?;
    }
    anyhow::ensure!(count_missing(&[root]).await? == 0, "a write was lost");
    // If the survivors remembered a lost node as sealed, they would offer an unseal ceremony too.
    for node in &nodes[3..] {
        let client = node.client()?.with_token(keys.root_token.clone());
        while !crate::cluster::Members::find(&client).await?.sealed().is_empty() {
            cluster.pause().await?;
        }
    }
    Ok(keys)
}

async fn count_missing(nodes: &[Client]) -> anyhow::Result<u64> {
    let mut missing = std::collections::BTreeSet::new();
    for (n, node) in (0..SECRETS).flat_map(|n| nodes.iter().map(move |node| (n, node))) {
        let read = node.read(&format!("secret/{n}")).await?;
        if json!(read.and_then(|secret| secret.data))["n"] != n {
            missing.insert(n);
        }
    }
    Ok(missing.len() as u64)
}

/// The approvals of the recovery plan, if a survivor offers one.
async fn approvals(left: &[Client]) -> Option<u64> {
    let mut most = None;
    for node in left {
        let plan = node.call(Request::get("sys/recover").once()).await.ok();
        most = most.max(plan.and_then(|plan| plan.body?["approvals"].as_u64()));
    }
    most
}

async fn is_recovered(node: &Client) -> bool {
    let members = node.sys().ha_status().await.unwrap_or_default();
    members.len() == 2 && members.iter().all(|member| member.voter == Some(true))
}
