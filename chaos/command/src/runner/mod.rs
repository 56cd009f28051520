//! Runs a scenario, from starting the cluster to the report.

mod catch_up;
mod faults;
mod plan;
mod raft_snapshot;
mod testbed;
mod timeline;
mod total_loss;

pub(crate) use plan::{Changes, RunPlan};
pub(crate) use testbed::Testbed;

use crate::agent::{self, AgentLoad};
use crate::evidence::Evidence;
use crate::judge::judge;
use crate::schedule::schedule;
use crate::terminal::Progress;
use crate::{plugin, report};
use anyhow::{Context, anyhow, bail};
use holdfast_check::{History, Ruling};
use holdfast_report::{Level, NodeInfo, Run, Skipped};
use holdfast_tests::AcknowledgedWrites;
use holdfast_workload::{FinalReads, Recorder, Sampler, UnexpectedResponses, Workload};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use timeline::Timeline;
use tokio::sync::watch;
use tokio::task::block_in_place;

/// Maximum number of operations of a run.
const OPERATIONS_MAX: usize = 2_000_000;
/// Interval for sampling all nodes.
const SAMPLE: Duration = Duration::from_millis(20);
/// Time limit for the final reads.
const FINAL_READS: Duration = Duration::from_secs(30);

/// When the working directory is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    Never,
    /// After an error of the harness, unless the run was interrupted.
    OnError,
    Always,
}

/// Options that do not affect what a run does.
pub(crate) struct RunOptions {
    /// Server binary.
    pub(crate) binary: PathBuf,
    /// Output directory.
    pub(crate) out: PathBuf,
    /// The program that stores the continuous backup, in place of a directory.
    pub(crate) azurite: Option<PathBuf>,
    pub(crate) keep: Keep,
    /// Whether to show progress.
    pub(crate) progress: bool,
}

/// A process that exited by itself, or improperly after SIGTERM.
#[derive(Clone, Debug)]
pub(crate) struct ProcessExit {
    pub(crate) node: u64,
    pub(crate) how: String,
    /// Faults that explain it; empty if none does.
    pub(crate) explained_by: Vec<&'static str>,
}

/// Results of a run that are not part of its history.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) exits: Vec<ProcessExit>,
    /// Nodes whose disks were damaged on purpose.
    pub(crate) damaged: BTreeSet<u64>,
    /// Damaged nodes that did not recover.
    pub(crate) lost: BTreeSet<u64>,
    /// How long clients went on after `calm` because throughput had not recovered.
    pub(crate) slow_for: Duration,
    pub(crate) final_reads: FinalReads,
    /// Which node had not caught up in time, and why.
    pub(crate) not_caught_up: Option<String>,
    /// Which holder had no read lease again in time.
    pub(crate) without_read_lease: Option<String>,
    /// Responses that contradict the API documentation.
    pub(crate) unexpected: UnexpectedResponses,
    /// The calls of the clients behind the agent.
    pub(crate) agent_calls: Vec<agent::Call>,
    /// If the run ended with the loss of all nodes.
    pub(crate) before_loss: Option<AcknowledgedWrites>,
}

/// Runs a plan and writes its output files. An error is one of the harness. Nothing is left running.
pub(crate) async fn run(
    plan: &RunPlan,
    options: &RunOptions,
    stop: watch::Receiver<bool>,
) -> anyhow::Result<Run> {
    // Only its owner can read it, because it contains private keys.
    let mut dir = tempfile::Builder::new()
        .prefix("holdfast-chaos-")
        .tempdir()
        .context("creating a temporary directory")?;
    dir.disable_cleanup(options.keep == Keep::Always);
    let error = match run_in(dir.path(), plan, options, stop.clone()).await {
        Ok(run) => return Ok(run),
        Err(error) => error,
    };
    match options.keep {
        Keep::Always => {}
        Keep::OnError if !*stop.borrow() => {
            dir.disable_cleanup(true);
            // This file is large and only needed for the search. It may not exist yet.
            drop(std::fs::remove_file(dir.path().join(testbed::PACKETS)));
        }
        Keep::OnError | Keep::Never => return Err(error),
    }
    let dir = dir.path().display();
    Err(anyhow!("{error:#}; the files of the nodes are kept in {dir}"))
}

async fn run_in(
    dir: &Path,
    plan: &RunPlan,
    options: &RunOptions,
    stop: watch::Receiver<bool>,
) -> anyhow::Result<Run> {
    let started_at = OffsetDateTime::now_utc();
    let scenario = &plan.scenario;
    let title = format!("{} seed {}", scenario.name, plan.seed);
    let progress = Progress::new(options.progress, title);
    progress.show("starting cluster");
    // Remove what a killed harness may have left.
    let leftovers = block_in_place(crate::faults::sweep);
    let mut testbed = Testbed::create(scenario, plan.seed, dir, &options.binary)?;
    if let Some((program, archive)) = options.azurite.as_ref().zip(testbed.archive.as_ref()) {
        testbed.azurite = Some(holdfast_tests::Azurite::start(program, archive).await?);
    }
    let (mut history, mut facts, canaries) = work(plan, &mut testbed, &progress, stop).await?;
    progress.show("stopping nodes and reading their data");
    for (node, how) in testbed.cluster.stop_all().await {
        // All faults are healed, so nothing explains a bad exit here.
        let explained_by = Vec::new();
        facts.exits.push(ProcessExit { node, how, explained_by });
    }
    let evidence = Evidence::gather(&mut testbed, &facts.damaged, &canaries)?;
    history.logs = evidence.logs();
    if scenario.workload.kv_plugin.is_some() {
        plugin::remove_indexes(&mut history.operations);
    }
    evidence.add_digests(&mut history.samples, &facts.damaged);
    progress.show("checking");
    let mut verdicts = judge(scenario, &history, &facts, &evidence);
    verdicts.extend(total_loss::restore(scenario, &testbed, &facts, &options.binary).await?);
    let nodes = testbed.cluster.nodes().map(|(id, node)| {
        let region = scenario.cluster.regions.of(id).unwrap_or_default();
        let gap = if region.is_empty() { "" } else { ", " };
        NodeInfo {
            id,
            name: format!("n{id}"),
            detail: format!("{region}{gap}{}", node.api),
            region: region.to_owned(),
        }
    });
    let run = Run {
        title: scenario.about.clone(),
        scenario: scenario.name.clone(),
        seed: plan.seed,
        level: Level::Proc,
        started_at: started_at.format(&Rfc3339).context("writing a time")?,
        duration_ns: history.ended_ns,
        nodes: nodes.collect(),
        environment: report::environment(plan, options)?,
        history,
        verdicts,
        reproduce: plan.command.clone(),
        notes: report::notes(&facts, &leftovers, options, dir),
        skipped: facts.skipped,
    };
    report::write(&run, plan, &options.out)?;
    if !facts.agent_calls.is_empty() {
        let calls = agent::history(&facts.agent_calls).to_ndjson();
        std::fs::write(options.out.join("agent-history.ndjson"), calls)?;
    }
    if run.ruling() != Ruling::Ok {
        report::keep_logs(&run, &testbed, &options.out)?;
    }
    Ok(run)
}

/// The part of a run with a running cluster. Returns the history without logs, and the secrets that must not be found.
async fn work(
    plan: &RunPlan,
    testbed: &mut Testbed,
    progress: &Progress,
    mut stop: watch::Receiver<bool>,
) -> anyhow::Result<(History, Facts, Vec<Vec<u8>>)> {
    let scenario = &plan.scenario;
    tokio::select! {
        up = testbed.cluster.bring_up(&scenario.cluster) => up?,
        _asked = stop.wait_for(|stop| *stop) => bail!("interrupted"),
    }
    progress.show("starting clients");
    plugin::register(scenario, &testbed.cluster).await?;
    let writers = total_loss::prepare(testbed).await?;
    let recorder = Recorder::new(OPERATIONS_MAX);
    let target = testbed.cluster.target();
    let sampler = Sampler::start(&target, &recorder, &testbed.cluster.start_counts, SAMPLE)?;
    let mut workload = Workload::start(target, scenario.workload.clone(), recorder.clone()).await?;
    let agent = match scenario.expect.agent_operations {
        Some(_) => Some(AgentLoad::start(&testbed.cluster.servers, &recorder, plan.seed).await?),
        None => None,
    };
    let mut timeline = Timeline {
        scenario,
        testbed,
        recorder: &recorder,
        sampler: &sampler,
        agent: agent.as_ref(),
        progress,
        stop: stop.clone(),
        active: Vec::new(),
        healed: Vec::new(),
        history: Vec::new(),
        facts: Facts::default(),
        restart_at: BTreeMap::new(),
    };
    let healed_ns = inject_faults(&mut timeline, &mut workload, plan.seed).await?;
    progress.show("reading all keys and tokens");
    let load_until_ns = recorder.now_ns();
    let finished = workload.stop().await;
    let Timeline { mut facts, history, .. } = timeline;
    facts.lost = catch_up::lost(&sampler, &facts.damaged).await;
    facts.final_reads = tokio::select! {
        // They also unseal nodes.
        reads = finished.final_reads(&facts.lost, FINAL_READS) => reads,
        _asked = stop.wait_for(|stop| *stop) => bail!("interrupted"),
    };
    facts.not_caught_up = catch_up::wait_for_all(&sampler, &facts.lost).await;
    if let Some(agent) = agent {
        facts.agent_calls = agent.finish().await?;
    }
    let granted = testbed.cluster.wait_for_read_leases(&facts.lost).await;
    facts.without_read_lease = granted.err().map(|error| format!("{error:#}"));
    facts.unexpected = finished.stats().unexpected;
    let samples = sampler.stop().await;
    let history = History {
        operations: recorder.finish(),
        samples,
        faults: history,
        logs: Vec::new(),
        healed_ns: Some(healed_ns),
        load_until_ns: Some(load_until_ns),
        ended_ns: recorder.now_ns(),
    };
    if let Some(writers) = writers {
        facts.before_loss = Some(total_loss::lose(testbed, writers, plan.seed).await?);
    }
    Ok((history, facts, finished.canaries()))
}

/// Warm-up, faults, and the time after them. Returns when all faults were healed.
async fn inject_faults(
    timeline: &mut Timeline<'_>,
    workload: &mut Workload,
    seed: u64,
) -> anyhow::Result<u64> {
    let scenario = timeline.scenario;
    timeline.run(scenario.warmup.0, Vec::new()).await?;
    if scenario.faults().contains(&"rolled-back-disk") {
        for disk in timeline.testbed.disks.values() {
            block_in_place(|| disk.take_snapshot())?;
        }
    }
    workload.begin_sealing();
    let steps = schedule(scenario, seed);
    let scheduled = timeline.run(scenario.duration.0, steps).await;
    // Heal even after an error.
    timeline.progress.show("healing faults");
    let healed = timeline.heal(true);
    workload.end_sealing().await;
    scheduled?;
    healed?;
    let healed_ns = timeline.recorder.now_ns();
    timeline.run(scenario.calm.0, Vec::new()).await?;
    timeline.wait_for_throughput(healed_ns).await?;
    if let Some(agent) = timeline.agent {
        agent.stop();
    }
    Ok(healed_ns)
}
