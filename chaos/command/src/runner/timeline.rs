//! Runs the schedule: injects due faults, heals expired ones, and restarts nodes that have exited.

use super::Facts;
use super::faults::{Active, Healed};
use super::testbed::Testbed;
use crate::agent::AgentLoad;
use crate::budget;
use crate::catalogue::{self, Cost};
use crate::judge;
use crate::scenario::{Scenario, Target};
use crate::schedule::Step;
use crate::target::ClusterView;
use crate::terminal::Progress;
use anyhow::{Context, ensure};
use holdfast_check::{History, NodeState, throughput_recovered};
use holdfast_report::Skipped;
use holdfast_workload::{Recorder, Sampler};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Interval of the main loop.
const TICK: Duration = Duration::from_millis(20);
/// How much longer clients go on while throughput is still low after healing.
const SLOW_MAX: Duration = Duration::from_secs(30);
/// Interval for checking throughput during that time.
const SLOW_CHECK: Duration = Duration::from_secs(1);
/// How long a fault waits for a target or for the budget before it is skipped.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// Delay before a node that exited by itself is restarted, as by a supervisor.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Maximum age of a sample that identifies the leader. Samples are taken every 20 ms, but a busy node answers late.
const LEADER_SAMPLE_AGE_NS_MAX: u64 = 600_000_000;
/// Interval of progress updates.
const SHOW: Duration = Duration::from_millis(500);

/// The part of a run in which clients send requests.
pub(crate) struct Timeline<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) testbed: &'a mut Testbed,
    pub(super) recorder: &'a Recorder,
    pub(super) sampler: &'a Sampler,
    pub(super) agent: Option<&'a AgentLoad>,
    pub(super) progress: &'a Progress,
    /// Becomes true when the user interrupts the run.
    pub(super) stop: watch::Receiver<bool>,
    pub(super) active: Vec<Active>,
    pub(super) healed: Vec<Healed>,
    /// All faults so far.
    pub(super) history: Vec<holdfast_check::Fault>,
    pub(super) facts: Facts,
    /// Nodes that exited by themselves, and when they are restarted.
    pub(super) restart_at: BTreeMap<u64, Instant>,
}

impl Timeline<'_> {
    /// Runs until the time has passed and all steps are done. Faults that are still active are left to the caller.
    pub(super) async fn run(&mut self, lasts: Duration, steps: Vec<Step>) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut waiting: VecDeque<Step> = steps.into();
        let mut shown = started;
        while started.elapsed() < lasts || !waiting.is_empty() {
            ensure!(!*self.stop.borrow(), "interrupted");
            self.restart_exited()?;
            self.heal(false)?;
            while let Some(step) = waiting.front() {
                let due = started + step.at.0;
                if due > Instant::now() || !self.try_inject(step, due).await? {
                    break;
                }
                waiting.pop_front();
            }
            if shown.elapsed() >= SHOW {
                shown = Instant::now();
                self.show();
            }
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// Lets clients go on until throughput has recovered, for [`SLOW_MAX`] at most. A short stall of the machine is not
    /// a violation. The checkers judge the end of the run, and the report shows how long this took.
    pub(super) async fn wait_for_throughput(&mut self, healed_ns: u64) -> anyhow::Result<()> {
        let since = Instant::now();
        while self.scenario.must_recover()
            && !self.has_throughput_recovered(healed_ns)
            && self.facts.slow_for < SLOW_MAX
        {
            self.run(SLOW_CHECK, Vec::new()).await?;
            self.facts.slow_for = since.elapsed();
        }
        Ok(())
    }

    fn has_throughput_recovered(&self, healed_ns: u64) -> bool {
        let now_ns = self.recorder.now_ns();
        let so_far = History {
            operations: self.recorder.so_far(),
            faults: self.history.clone(),
            healed_ns: Some(healed_ns),
            load_until_ns: Some(now_ns),
            ended_ns: now_ns,
            ..History::default()
        };
        // Ask for slightly more than the checker does, because the run goes on for a moment.
        let mut bounds = judge::BOUNDS;
        bounds.throughput_percent += 10;
        throughput_recovered(&so_far, bounds)
    }

    /// Injects a due step. Returns whether it is done, which includes being skipped.
    async fn try_inject(&mut self, step: &Step, due: Instant) -> anyhow::Result<bool> {
        let fault = catalogue::find(&step.fault).context("a checked scenario has known faults")?;
        // The loss of a holder that has no lease yet would test nothing.
        let holders = match step.target {
            Target::HolderRegion => self.testbed.cluster.lease_holders().await,
            _ => BTreeSet::new(),
        };
        let target = match self.agent.filter(|_| step.on_agent_node) {
            Some(agent) => agent.node().await.map(|id| Target::Nodes(vec![id])),
            None => Some(step.target.clone()),
        };
        let down = self.restart_at.keys().copied();
        let view = ClusterView {
            nodes: self.testbed.cluster.ids(),
            regions: self.scenario.cluster.regions.clone(),
            leader: self.leader(),
            holders,
            affected: self.affected(fault.group).into_iter().chain(down.clone()).collect(),
            broken: self
                .broken()
                .into_iter()
                .chain(down)
                .chain(self.facts.damaged.clone())
                .collect(),
        };
        let chosen = target.and_then(|it| view.choose(&it, self.scenario.minority(), step.pick));
        let breaks = chosen.as_ref().map(|nodes| budget::breaks(&view, fault.cost, nodes));
        let reason = match (chosen, breaks) {
            (Some(nodes), Some(breaks))
                if budget::allows(&view, self.scenario.budget(), &breaks) =>
            {
                if fault.cost == Cost::Lost {
                    self.facts.damaged.extend(&nodes);
                }
                self.inject(fault, step, nodes, breaks).await?;
                return Ok(true);
            }
            (Some(_), _) => "it would have broken more nodes than the budget allows".to_owned(),
            (None, _) if step.on_agent_node => "the agent used no healthy node in time".to_owned(),
            (None, _) => format!("no node matched the target {:?} in time", step.target),
        };
        let is_late = Instant::now() > due + WAIT_MAX;
        if is_late {
            let fault = step.fault.clone();
            self.facts.skipped.push(Skipped { fault, reason });
        }
        Ok(is_late)
    }

    /// The node that reported recently that it leads. An older sample may be that of a dead node.
    pub(super) fn leader(&self) -> Option<u64> {
        let (leader, now_ns) = (self.sampler.leader()?, self.recorder.now_ns());
        let is_recent = self.sampler.latest().iter().any(|sample| {
            sample.node == leader
                && sample.state == NodeState::Leader
                && now_ns.saturating_sub(sample.at_ns) < LEADER_SAMPLE_AGE_NS_MAX
        });
        is_recent.then_some(leader)
    }

    /// Records processes that exited by themselves and restarts them: after [`RESTART_DELAY`] if no fault affects them,
    /// otherwise when the fault is healed. Nodes that are lost are not restarted.
    fn restart_exited(&mut self) -> anyhow::Result<()> {
        let nodes = self.testbed.cluster.nodes_mut();
        let exited: Vec<_> = nodes.filter_map(|(id, node)| Some((id, node.ended()?))).collect();
        for (node, status) in exited {
            if !self.is_affected(node) && !self.facts.damaged.contains(&node) {
                self.restart_at.insert(node, Instant::now() + RESTART_DELAY);
            }
            self.add_exit(node, status.to_string());
        }
        let now = Instant::now();
        for (node, _) in self.restart_at.extract_if(.., |_, at| *at <= now) {
            self.testbed.cluster.restart(node)?;
        }
        Ok(())
    }

    fn show(&self) {
        let counts = self.recorder.counts();
        let leader = self.sampler.leader().map_or("none".to_owned(), |id| format!("n{id}"));
        self.progress.show(&format!(
            "{} ok, {} refused, {} unknown   leader {leader}   faults {}",
            counts.ok,
            counts.refused,
            counts.unknown,
            self.describe_faults()
        ));
    }
}
