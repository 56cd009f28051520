//! Game days: rehearse a failure on a running cluster.
//!
//! A [`Plan`] is data. It says what happens to which nodes, how it ends, and what must happen meanwhile. Test writes go
//! to the nodes that should serve; if too many fail, the fault ends early.
//!
//! 1. A fault ends by itself, also if this program dies. See [`Hosts`].
//! 2. Nothing is written outside the namespace `gameday`, which is deleted at the end.
//! 3. The audit log says who began and ended it.

mod cluster;
mod hosts;
mod plan;
mod writes;

pub(crate) use cluster::{Connection, Finding, Members};
pub(crate) use hosts::Hosts;
pub(crate) use plan::Plan;

use crate::terminal::Progress;
use anyhow::{Context, ensure};
use cluster::{Member, NAMESPACE, Namespace, Scripts};
use holdfast_client::Request;
use hosts::Faults;
use plan::Step;
use serde::Serialize;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use writes::Writes;

/// How long the test writes must succeed before the fault.
const WARMUP: Duration = Duration::from_secs(1);
/// A fault lasts at most this much longer if this program cannot end it.
const MARGIN: Duration = Duration::from_secs(5);
/// Interval at which the limits are checked.
const TICK: Duration = Duration::from_millis(100);
/// Interval at which the next step is checked.
const STEP_TICK: Duration = Duration::from_millis(300);
/// How long the cluster has to recover after the fault.
const RECOVERY_TIME: Duration = Duration::from_secs(90);
/// The same after an interruption.
const RECOVERY_TIME_INTERRUPTED: Duration = Duration::from_secs(10);

const NO_AUDIT: &str = "there is no audit device: `holdfast audit enable file file_path=audit.log`";
const ABORTED: &str = "somebody ran `gameday abort`";

/// A rehearsal of one plan on one cluster.
pub(crate) struct Gameday {
    pub(crate) plan: Plan,
    pub(crate) hosts: Hosts,
    pub(crate) connection: Connection,
    /// The members before the rehearsal.
    pub(crate) members: Members,
}

/// A step of the plan, and when it happened.
#[derive(Serialize)]
pub(crate) struct Reached {
    pub(crate) what: String,
    /// Milliseconds after the beginning; `None` if it did not happen.
    pub(crate) after_ms: Option<u64>,
}

/// The result of a rehearsal.
#[derive(Serialize)]
pub(crate) struct Outcome {
    /// Why it ended early.
    pub(crate) aborted: Option<String>,
    /// The affected nodes.
    pub(crate) nodes: Vec<u64>,
    /// The leader at the end.
    pub(crate) leader: Option<u64>,
    /// Number of test writes.
    pub(crate) writes: u64,
    /// How many of them failed.
    pub(crate) failed: u64,
    /// Longest time without a successful write.
    pub(crate) longest_outage_ms: u64,
    pub(crate) steps: Vec<Reached>,
    /// Time after the end until all nodes served; `None` if they did not.
    pub(crate) recovered_after_ms: Option<u64>,
}

impl Outcome {
    /// Whether all steps happened and the cluster recovered.
    pub(crate) fn passed(&self) -> bool {
        let happened = self.steps.iter().all(|step| step.after_ms.is_some());
        self.aborted.is_none() && happened && self.recovered_after_ms.is_some()
    }
}

impl Gameday {
    /// The nodes that the plan affects.
    pub(crate) fn affected(&self) -> anyhow::Result<Vec<u64>> {
        let fault = self.plan.fault.as_ref();
        fault.map_or(Ok(Vec::new()), |fault| self.members.chosen(fault))
    }

    fn all(&self) -> Vec<&Member> {
        self.members.all.iter().collect()
    }

    /// Checks whether the rehearsal may begin. Changes nothing.
    pub(crate) async fn findings(&self, affected: &[u64]) -> anyhow::Result<Vec<Finding>> {
        let mut findings = self.members.findings();
        for member in &self.members.all {
            if let Err(why) = self.read_through(member).await {
                let what = format!("node {} at {}: {why:#}", member.id, member.api);
                findings.push(Finding::new(false, what));
            }
        }
        let namespace = Namespace::open(&self.connection, &self.all())?;
        findings.push(match namespace.root.call(Request::get("sys/audit")).await {
            Ok(found) if found.data().is_some_and(|all| !all.is_empty()) => {
                Finding::new(true, "requests are recorded by an audit device")
            }
            Ok(_) => Finding::new(false, NO_AUDIT),
            Err(why) => Finding::new(false, format!("audit devices: {why}")),
        });
        findings.push(match namespace.plan().await {
            Ok(None) => Finding::new(true, "no other rehearsal is active"),
            Ok(Some(plan)) => {
                let what = format!("{plan} is being rehearsed, or did not end: `gameday abort`");
                Finding::new(false, what)
            }
            Err(why) => Finding::new(false, format!("the namespace gameday: {why}")),
        });
        if let Some(fault) = &self.plan.fault {
            for member in self.members.only(affected) {
                let check = self.hosts.check(member, fault).await;
                let can_begin = || format!("node {}: the fault can begin", member.id);
                let what = check
                    .as_ref()
                    .map_or_else(|why| format!("{why:#}"), |()| can_begin());
                findings.push(Finding::new(check.is_ok(), what));
            }
        }
        Ok(findings)
    }

    /// Rehearses the plan.
    pub(crate) async fn run(
        &self,
        stop: &mut watch::Receiver<bool>,
        progress: &Progress,
    ) -> anyhow::Result<Outcome> {
        let affected = self.affected()?;
        let namespace = Namespace::open(&self.connection, &self.all())?;
        let name = &self.plan.name;
        namespace.create(name, &affected).await?;
        let mut done = self.rehearse(&affected, stop, progress).await;
        let is_gone = matches!(namespace.plan().await, Ok(None));
        if is_gone && let Ok(outcome) = &mut done {
            outcome.aborted = Some(ABORTED.to_owned());
        }
        let aborted = match &done {
            Ok(outcome) => outcome.aborted.as_deref(),
            Err(_) => Some("an error"),
        };
        let ended = namespace.end(name, aborted).await;
        let outcome = done?;
        ended?;
        Ok(outcome)
    }

    async fn rehearse(
        &self,
        affected: &[u64],
        stop: &mut watch::Receiver<bool>,
        progress: &Progress,
    ) -> anyhow::Result<Outcome> {
        progress.show("test writes begin");
        let fault = self.plan.fault.as_ref();
        let stops = fault.is_some_and(|fault| !fault.keeps_serving);
        let mut serving = self.all();
        serving.retain(|member| !stops || !affected.contains(&member.id));
        let writes = Arc::new(Writes::new(self.plan.limit, serving.len()));
        let tasks = self.begin_writes(&serving, &writes).await?;
        let scripts = Scripts::new(&self.connection, &serving, &self.hosts.settings)?;
        scripts.run(&self.plan.prepare, &[]).await?;
        ensure!(!*stop.borrow_and_update(), "interrupted before the fault");
        let mut faults = None;
        if let Some(fault) = fault {
            let members = self.members.only(affected);
            let lasts = self.plan.lasts.0 + MARGIN;
            faults = Some(self.hosts.begin(&members, fault, lasts).await?);
        }
        let reached = RefCell::new(Vec::new());
        let aborted = tokio::select! {
            aborted = self.watch(&mut faults, &writes, &reached, stop, progress) => aborted,
            failed = self.follow(&serving, &scripts, &writes, &reached) => return Err(failed),
        };
        if let Some(faults) = faults {
            faults.end(&self.hosts).await?;
        }
        progress.show("the fault has ended; waiting until all nodes serve");
        let (recovered, leader) = self.recover(&writes, stop).await?;
        drop(tasks);
        let (all, failed) = writes.counts();
        let reached = reached.into_inner();
        let step = |(at, step): (usize, &Step)| Reached {
            what: step.what.clone(),
            after_ms: reached.get(at).copied().map(millis),
        };
        Ok(Outcome {
            aborted,
            nodes: affected.to_vec(),
            leader,
            writes: all,
            failed,
            longest_outage_ms: millis(writes.longest_outage()),
            steps: self.plan.steps.iter().enumerate().map(step).collect(),
            recovered_after_ms: recovered.map(millis),
        })
    }

    /// Writes through all these nodes until the result is dropped. At first no write may fail.
    async fn begin_writes(
        &self,
        serving: &[&Member],
        writes: &Arc<Writes>,
    ) -> anyhow::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        for member in serving {
            let client = self.connection.client(&[member], NAMESPACE)?;
            tasks.spawn(Arc::clone(writes).send(client, member.id));
        }
        tokio::time::sleep(WARMUP).await;
        let (all, failed) = writes.counts();
        ensure!(
            all > 0 && failed == 0,
            "{failed} of {all} test writes failed before the fault, so it did not begin"
        );
        Ok(tasks)
    }

    /// Waits until the time is over or all is done. Returns why it must end early, if so.
    async fn watch(
        &self,
        faults: &mut Option<Faults>,
        writes: &Writes,
        reached: &RefCell<Vec<Duration>>,
        stop: &mut watch::Receiver<bool>,
        progress: &Progress,
    ) -> Option<String> {
        let ends = Instant::now() + self.plan.lasts.0;
        loop {
            if *stop.borrow_and_update() {
                return Some("interrupted".to_owned());
            }
            if let Some(percent) = writes.too_many_failed() {
                return Some(format!("{percent} % of the recent test writes failed"));
            }
            if let Some(node) = faults.as_mut().and_then(Faults::ended) {
                let why = format!("{ABORTED}, or the connection to its host was lost");
                return Some(format!("the fault on node {node} ended: {why}"));
            }
            let next = self.plan.steps.get(reached.borrow().len());
            if Instant::now() >= ends || faults.is_none() && next.is_none() {
                return None;
            }
            let (all, failed) = writes.counts();
            let left = ends.saturating_duration_since(Instant::now()).as_secs();
            let next = next.map_or_else(
                || format!("the fault ends in {left}s"),
                |step| format!("next: {}", step.what),
            );
            progress.show(&format!("{failed} of {all} test writes failed; {next}"));
            tokio::time::sleep(TICK).await;
        }
    }

    /// Adds the time of each step when it has happened. Goes on after the last one, because test writes must avoid sealed
    /// nodes. Returns only errors.
    async fn follow(
        &self,
        serving: &[&Member],
        scripts: &Scripts,
        writes: &Writes,
        reached: &RefCell<Vec<Duration>>,
    ) -> anyhow::Error {
        let begun = Instant::now();
        let client = match self.connection.client(serving, "") {
            Ok(client) => client,
            Err(error) => return error,
        };
        let id = |id: Option<u64>| id.map(|id| id.to_string()).unwrap_or_default();
        loop {
            if let Ok(members) = Members::find(&client).await {
                writes.set_sealed(members.sealed());
                let variables = [
                    ("nodes", members.all.len().to_string()),
                    ("sealed", members.sealed().len().to_string()),
                    ("leader", id(members.leader)),
                    ("first_leader", id(self.members.leader)),
                ];
                let next = self.plan.steps.get(reached.borrow().len());
                if let Some(step) = next
                    && scripts.run(&step.until, &variables).await.is_ok()
                {
                    reached.borrow_mut().push(begun.elapsed());
                    continue;
                }
            }
            tokio::time::sleep(STEP_TICK).await;
        }
    }

    /// Waits until all nodes serve and have their read leases again. Returns how long this took, and the leader.
    async fn recover(
        &self,
        writes: &Writes,
        stop: &mut watch::Receiver<bool>,
    ) -> anyhow::Result<(Option<Duration>, Option<u64>)> {
        let begun = Instant::now();
        let client = self.connection.client(&self.all(), "")?;
        let holders: Vec<u64> = self.members.holders().into_iter().collect();
        let mut leader = None;
        let limit = if *stop.borrow_and_update() {
            RECOVERY_TIME_INTERRUPTED
        } else {
            RECOVERY_TIME
        };
        while begun.elapsed() < limit && !stop.has_changed()? {
            if let Ok(members) = Members::find(&client).await {
                leader = members.leader;
                writes.set_sealed(members.sealed());
                let former = members.only(&holders);
                let mut is_ready = members.are_ready() && former.iter().all(|one| one.read_lease);
                for member in &self.members.all {
                    is_ready = is_ready && self.read_through(member).await.is_ok();
                }
                if is_ready {
                    return Ok((Some(begun.elapsed()), leader));
                }
            }
            tokio::time::sleep(STEP_TICK).await;
        }
        Ok((None, leader))
    }

    /// Reads something through one node. This needs a leader too.
    async fn read_through(&self, member: &Member) -> anyhow::Result<()> {
        let client = self.connection.client(&[member], "")?;
        client.call(Request::get("auth/token/lookup-self")).await?;
        Ok(())
    }
}

/// Ends everything that any rehearsal has begun on this cluster. Returns the nodes with a fault, and the plan.
pub(crate) async fn abort(
    connection: &Connection,
    hosts: &Hosts,
) -> anyhow::Result<(Vec<String>, Option<String>)> {
    let given = |(id, api): (u64, &String)| Member {
        id,
        api: api.clone(),
        ..Member::default()
    };
    let members = match Members::find(&connection.client(&[], "")?).await {
        Ok(members) => members.all,
        // The hosts of the given addresses can be reached even if no node answers.
        Err(_) => (1..).zip(&connection.addresses).map(given).collect(),
    };
    let (mut ended, mut failures) = (Vec::new(), Vec::new());
    for member in &members {
        match hosts.abort(member).await {
            Ok(nodes) => ended.extend(nodes),
            Err(why) => failures.push(format!("{why:#}")),
        }
    }
    ensure!(
        failures.is_empty(),
        "a fault may go on: {}",
        failures.join("; ")
    );
    let namespace = Namespace::open(connection, &members.iter().collect::<Vec<_>>())?;
    let plan = namespace.plan().await;
    let plan = plan.context("all faults have ended; the namespace gameday may remain")?;
    if let Some(plan) = &plan {
        namespace.end(plan, Some(ABORTED)).await?;
    }
    Ok((ended, plan))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
