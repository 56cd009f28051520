//! The test load, and the polling of the nodes meanwhile.

use crate::evidence::{LiveTimeline, nodes_text};
use crate::judge::has_failed;
use crate::links::{CLIENTS, Links};
use crate::plan::Plan;
use crate::writes::Writes;
use anyhow::bail;
use holdfast_check::{Action, NodeState, Outcome};
use holdfast_workload::{FreshnessMix, Mix, Recorder, Sampler, StartCounts, Workload};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// How long the load must succeed before the fault: a tenth of the plan's time, within these bounds.
const WARMUP: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// Longer plans send a fifth of the requests, because every write is read back from every node.
const SHORT_PLAN: Duration = Duration::from_mins(2);
/// Above the requests of the longest plan, and their reading back from 50 nodes.
const OPERATIONS_MAX: usize = 2_000_000;
/// The number of versions that a secret keeps, so that every write can be read back.
const OPERATIONS_PER_KEY: u32 = 10;
const SAMPLE_PERIOD: Duration = Duration::from_millis(200);
/// Requests count as succeeding again after this many periods without a failure.
const CALM_PERIODS: u32 = 15;

/// Running clients. Dropping it stops them.
pub(crate) struct TestLoad {
    pub(crate) recorder: Recorder,
    pub(crate) workload: Workload,
    pub(crate) sampler: Sampler,
    pub(crate) writes: Arc<Writes>,
}

/// Half of their requests are writes. They delete nothing, so that every write can be read back.
fn clients(rate: u32, creates_tokens: bool) -> holdfast_workload::Plan {
    let tokens = u32::from(creates_tokens);
    holdfast_workload::Plan {
        clients: CLIENTS,
        rate_per_client: Some(rate.into()),
        operations_per_key: OPERATIONS_PER_KEY,
        mix: Mix {
            put: 40,
            cas: 10,
            get: 25,
            delete: 0,
            list: 0,
            create_token: 10 * tokens,
            use_token: 10 * tokens,
            revoke_token: 5 * tokens,
            issue: 0,
            redeem: 0,
            cubbyhole: 0,
        },
        freshness: FreshnessMix { linearizable: 1, at_least: 0, bounded: 0, stale: 0 },
        ..holdfast_workload::Plan::default()
    }
}

impl TestLoad {
    /// Starts the clients. At first no request may fail.
    pub(crate) async fn start(
        plan: &Plan,
        links: &Arc<Links>,
        nodes: &[u64],
        creates_tokens: bool,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<Self> {
        let rate = if plan.lasts.0 > SHORT_PLAN { 1 } else { 5 };
        let clients = clients(rate, creates_tokens);
        let writes = Arc::new(Writes::new(plan.limit, CLIENTS * rate / 2));
        let counted = Arc::clone(&writes);
        let recorder = Recorder::observed(timeline.started, OPERATIONS_MAX, move |operation| {
            if matches!(operation.action, Action::Put { .. })
                && operation.outcome != Outcome::CasMismatch
            {
                counted.add(std::time::Instant::now(), !has_failed(operation));
            }
        });
        let polled = StartCounts::new(nodes.iter().copied());
        let sampler =
            Sampler::start_on(Arc::<Links>::clone(links), &recorder, &polled, SAMPLE_PERIOD);
        let workload = Workload::start_on(
            Arc::<Links>::clone(links),
            (Vec::new(), 0),
            clients,
            recorder.clone(),
        )
        .await?;
        timeline.event(format!("{CLIENTS} clients begin to send requests"));
        let warmup = if plan.fault.is_some() { plan.lasts.0 / 10 } else { Duration::ZERO };
        tokio::time::sleep(warmup.clamp(WARMUP[0], WARMUP[1])).await;
        let mut sent = recorder.so_far();
        sent.retain(|operation| operation.returned_ns.is_some() && has_failed(operation));
        let why = match sent.first().map(|failed| &failed.outcome) {
            Some(Outcome::Denied) => Some("were denied; check the token's policy"),
            Some(Outcome::Sealed) => Some("reached a sealed node"),
            None if writes.counts().1 == 0 => None,
            _ => Some(
                "were refused or took over 2 s; check the cluster's load and its rate limit quotas",
            ),
        };
        if let Some(why) = why {
            bail!(
                "the rehearsal did not begin, because test requests to {} {why}",
                links.front_text()
            );
        }
        Ok(Self { recorder, workload, sampler, writes })
    }

    /// Shows each change of the nodes and of the service as an event.
    pub(crate) async fn narrate(&self, timeline: &LiveTimeline) -> Infallible {
        let (mut states, mut term, mut failed, mut calm) = (BTreeMap::new(), 0, 0, CALM_PERIODS);
        loop {
            let mut changed: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
            for sample in self.sampler.latest() {
                let state = match sample.state {
                    NodeState::Down => "No answer",
                    _ if sample.sealed => "Sealed",
                    _ => "Back",
                };
                if states.insert(sample.node, state).unwrap_or("Back") != state {
                    changed.entry(state).or_default().push(sample.node);
                }
                if sample.state == NodeState::Leader && sample.term > term {
                    if term > 0 {
                        timeline.event(format!(
                            "Election: node {} leads in term {}",
                            sample.node, sample.term
                        ));
                    }
                    term = sample.term;
                }
            }
            for (state, nodes) in changed {
                timeline.event(format!("{state}: {}", nodes_text(&nodes)));
            }
            let before = std::mem::replace(&mut failed, self.writes.counts().1);
            if failed > before && calm >= CALM_PERIODS {
                timeline.event("Writes begin to fail");
            }
            calm = if failed > before { 0 } else { calm + 1 };
            if calm == CALM_PERIODS {
                timeline.event("No write has failed for 3 s");
            }
            tokio::time::sleep(SAMPLE_PERIOD).await;
        }
    }
}
