//! The course of a plan on a running cluster: load, fault, steps, recovery, reading back.

use crate::cluster::{
    FOREIGN_NAMESPACE, Finding, Member, Members, Namespace, NamespaceOwner, Operator,
};
use crate::connection::{Connection, Scripts, Unmet};
use crate::evidence::{Evidence, LiveTimeline, millis, nodes_text, time_text, verdict};
use crate::hosts::{Faults, Hosts};
use crate::links::Links;
use crate::load::TestLoad;
use crate::plan::{Injection, Plan};
use crate::steps::StepWatch;
use crate::terminal::warn;
use crate::{faults, judge};
use anyhow::{Context, anyhow, ensure};
use futures::future::join_all;
use holdfast_check::{NodeState, Verdict};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A fault lasts at most this much longer if this program cannot end it.
const MARGIN: Duration = Duration::from_secs(5);
/// Interval at which the limits are checked.
const TICK: Duration = Duration::from_millis(100);
/// Interval at which the next step is checked.
const STEP_TICK: Duration = Duration::from_millis(300);
/// Interval at which lasting conditions are checked once all steps have happened.
const LASTING_TICK: Duration = Duration::from_secs(1);
/// Time limit for the last check of lasting conditions under the fault, which must not expire meanwhile.
const LAST_CHECK_TIME: Duration = Duration::from_secs(3);
/// How long the baseline has to hold again after all nodes serve.
const BASELINE_TIME: Duration = Duration::from_secs(3);
/// How long the cluster has to recover after the fault.
const RECOVERY_TIME: Duration = Duration::from_secs(90);
/// The same after an interruption.
const RECOVERY_TIME_INTERRUPTED: Duration = Duration::from_secs(10);
/// How long one read is repeated while the writes are read back.
const READ_BACK_TIME: Duration = Duration::from_secs(45);

const ABORTED: &str = "somebody ran `gameday abort`";
pub(crate) const INTERRUPTED: &str = "interrupted";

/// A rehearsal of one plan on one cluster.
pub(crate) struct Rehearsal<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) connection: &'a Connection,
    pub(crate) hosts: &'a Hosts,
    /// The fault, if the nodes inject it. Otherwise a shell does.
    pub(crate) injection: Option<Injection>,
    /// The members before the rehearsal.
    pub(crate) members: Members,
    pub(crate) affected: Vec<u64>,
    pub(crate) operator: &'a Operator,
    pub(crate) links: Arc<Links>,
}

/// Why a rehearsal ends early.
enum EarlyEnd {
    /// This percentage of the recent writes failed.
    Limit(u32),
    /// Somebody ended it, which says nothing about the cluster.
    Stopped(String),
}

impl Rehearsal<'_> {
    fn ids(&self) -> Vec<u64> {
        self.members.all.iter().map(|member| member.id).collect()
    }

    fn serving(&self) -> Vec<&Member> {
        let stops = self.plan.fault.as_ref().is_some_and(|fault| !fault.keeps_serving);
        let all = self.members.all.iter();
        all.filter(|member| !stops || !self.affected.contains(&member.id)).collect()
    }

    pub(crate) fn namespace(&self) -> anyhow::Result<Namespace> {
        Namespace::open(self.connection, &self.serving())
    }

    /// The kind of the fault, and what it does to which nodes.
    pub(crate) fn fault_text(&self) -> Option<(&'static str, String)> {
        let (fault, nodes) = (self.plan.fault.as_ref()?, nodes_text(&self.affected));
        Some(match self.injection {
            Some(Injection::Isolate) => {
                ("isolate", format!("{nodes} cut off from peers and clients"))
            }
            Some(Injection::Block) => {
                ("block", format!("{nodes} cut off from {}", self.hosts.settings.get("address")?))
            }
            None => ("shell", format!("`{}` on {nodes}", fault.begin)),
        })
    }

    async fn check_baseline(&self) -> anyhow::Result<Result<(), Unmet>> {
        let all = Vec::from_iter(&self.members.all);
        let scripts = Scripts::new(self.connection, &all, &self.hosts.settings)?;
        let root = ["HOLDFAST_NAMESPACE", "VAULT_NAMESPACE", "BAO_NAMESPACE"]
            .map(|name| (name, String::new()));
        Ok(scripts.run(&self.plan.baseline, &root).await)
    }

    /// Whether the baseline holds again after the fault.
    async fn judge_baseline(&self) -> anyhow::Result<Verdict> {
        let begun = Instant::now();
        while let Err(why) = self.check_baseline().await? {
            if begun.elapsed() > BASELINE_TIME {
                warn(&format!("baseline: {}", why.for_terminal()));
                let summary = format!("held only before the rehearsal: {}", why.reason);
                return Ok(verdict("baseline", (!why.is_unknown).then_some(false), summary));
            }
            tokio::time::sleep(STEP_TICK).await;
        }
        Ok(verdict("baseline", Some(true), "held before and after the rehearsal"))
    }

    /// Checks whether the rehearsal may begin. Changes nothing.
    pub(crate) async fn findings(&self, runs_scripts: bool) -> anyhow::Result<Vec<Finding>> {
        let mut findings = self.members.findings();
        for Member { id, api, .. } in self.silent_members().await {
            let what = format!(
                "node {id} serves neither at {api} nor through --addr; add an address that leads to it"
            );
            findings.push(Finding::new(false, what));
        }
        let namespace = self.namespace()?;
        findings.push(match namespace.owner().await {
            Ok(NamespaceOwner::Other) => Finding::new(false, FOREIGN_NAMESPACE),
            Ok(NamespaceOwner::Nobody) => Finding::new(true, "no other rehearsal is active"),
            Ok(NamespaceOwner::Rehearsal(plan)) => {
                let what = format!("{plan} is being rehearsed, or did not end: `gameday abort`");
                Finding::new(false, what)
            }
            Err(why) => Finding::new(false, format!("the namespace gameday: {why}")),
        });
        if runs_scripts && !self.plan.baseline.is_empty() {
            findings.push(match self.check_baseline().await? {
                Ok(()) => Finding::new(true, "the plan's baseline holds"),
                Err(why) => Finding::new(false, format!("baseline: {}", why.for_terminal())),
            });
        }
        let Some(fault) = &self.plan.fault else {
            return Ok(findings);
        };
        if self.operator.ttl.is_some_and(|ttl| ttl < self.plan.lasts.0 + RECOVERY_TIME) {
            findings.push(Finding::new(
                false,
                "the token would expire during the rehearsal: `holdfast token renew`",
            ));
        }
        if self.injection.is_some() {
            findings.push(faults::finding(&namespace.root, &self.affected).await);
            return Ok(findings);
        }
        for member in self.members.only(&self.affected) {
            findings.push(match self.hosts.check(member, fault).await {
                Ok(()) => Finding::new(true, format!("node {}: the fault can begin", member.id)),
                Err(why) => Finding::new(false, format!("{why:#}")),
            });
        }
        Ok(findings)
    }

    async fn silent_members(&self) -> Vec<&Member> {
        let all = self.members.all.iter();
        let silent = all.map(async |one| (!self.links.serves(one.id).await).then_some(one));
        join_all(silent).await.into_iter().flatten().collect()
    }

    /// Rehearses the plan in the namespace, which must exist.
    pub(crate) async fn run(
        &self,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<Evidence> {
        let (ids, mut evidence) = (self.ids(), self.circumstances());
        let load = TestLoad::start(self.plan, &self.links, &ids, !self.operator.is_batch, timeline)
            .await?;
        let mut early = tokio::select! {
            early = self.disturb(&load, &mut evidence, stop, timeline) => early?,
            never = load.narrate(timeline) => match never {},
        };
        let of_fault = std::mem::take(&mut evidence.verdicts);
        evidence.longest_outage_ms = millis(load.writes.longest_outage());
        let finished = load.workload.stop().await;
        (evidence.writes, evidence.failed) = load.writes.counts();
        evidence.history.samples = load.sampler.stop().await;
        evidence.history.ended_ns = load.recorder.now_ns();
        let mut is_complete = false;
        if !matches!(early, Some(EarlyEnd::Stopped(_))) {
            timeline.event("Reading every write back from every node");
            let show = |done, all| {
                timeline.progress.show(&format!("{done} of {all} secrets and tokens checked"))
            };
            tokio::select! {
                read = finished.read_back(&ids, READ_BACK_TIME, show) => is_complete = read,
                _stopped = stop.wait_for(|stop| *stop) => early = Some(EarlyEnd::Stopped(INTERRUPTED.to_owned())),
            }
        }
        evidence.history.operations = load.recorder.finish();
        // Data that went with the namespace, and requests with an expired token, must not count against the cluster.
        match self.namespace()?.owner().await {
            Ok(NamespaceOwner::Nobody | NamespaceOwner::Other) => {
                early = Some(EarlyEnd::Stopped(ABORTED.to_owned()))
            }
            Err(why) if why.status() == Some(403) => {
                early = Some(EarlyEnd::Stopped("the token expired or was revoked".to_owned()))
            }
            _ => {}
        }
        match early {
            Some(EarlyEnd::Stopped(why)) => {
                evidence.aborted = Some(why);
                return Ok(evidence);
            }
            Some(EarlyEnd::Limit(percent)) => {
                let why = format!("{percent} % of the recent test writes failed");
                evidence.verdicts.push(verdict("limit", Some(false), &why));
                evidence.aborted = Some(why);
            }
            None => evidence.rto_ms = Some(judge::recovery_time_ms(&evidence.history)),
        }
        judge::judge(&mut evidence, ids.len(), is_complete);
        let unexpected = load.recorder.unexpected().kept;
        if let Some(wrong) = unexpected.iter().find(|one| one.invalid_body) {
            evidence.verdicts.push(verdict("responses", Some(false), wrong.describe()));
        }
        self.judge_nodes(&mut evidence);
        evidence.verdicts.extend(of_fault);
        Ok(evidence)
    }

    fn needs_attempt(&self) -> bool {
        self.plan.fault.iter().any(|fault| fault.needs_attempt)
    }

    /// What is known before the rehearsal.
    fn circumstances(&self) -> Evidence {
        let mut not_tested = vec![
            "Your applications, with their own timeouts and retries. The test clients use KV secrets and tokens, and wait 2 s for an answer.",
        ];
        let needs_attempt = self.needs_attempt();
        not_tested.extend(match self.injection {
            Some(Injection::Isolate) => Some(
                "A crash, a hung process or a lost disk: isolated nodes keep running, with their keys and data, and close the connections of clients at once.",
            ),
            Some(Injection::Block) if needs_attempt => Some("A service that hangs: blocked connections fail at once."),
            Some(Injection::Block) => {
                Some("That the cluster uses the blocked address, unless a step shows it; and a service that hangs: blocked connections fail at once.")
            }
            None => needs_attempt.then_some("That the cluster uses the blocked address, unless a step shows it."),
        });
        if !self.links.has_balancer {
            not_tested.push("A load balancer, and clients that know only one node: the test clients knew all nodes.");
        }
        Evidence {
            nodes: self.affected.clone(),
            facts: vec![("Test load".to_owned(), self.links.front_text())],
            not_tested: not_tested.into_iter().map(str::to_owned).collect(),
            ..Evidence::default()
        }
    }

    /// Whether the fault was observed, and whether the cluster recovered.
    fn judge_nodes(&self, evidence: &mut Evidence) {
        for fault in &mut evidence.history.faults {
            let was_down = |node: &u64| {
                let mut samples = evidence.history.samples.iter();
                samples.any(|one| {
                    one.node == *node && one.at_ns > fault.from_ns && one.state == NodeState::Down
                })
            };
            fault.verified = fault.nodes.iter().all(was_down);
            if self.injection != Some(Injection::Isolate) {
                fault.verified |= evidence.steps.iter().any(|step| step.after_ms.is_some());
            } else if !fault.verified {
                evidence.verdicts.push(verdict(
                    "fault",
                    None,
                    "an isolated node was never seen to be down",
                ));
            }
        }
        evidence.verdicts.push(match evidence.recovered_after_ms {
            Some(ms) => verdict(
                "recovery",
                Some(true),
                format!("all nodes served {} after the end", time_text(ms)),
            ),
            None => verdict(
                "recovery",
                Some(false),
                "not all nodes served 90 s after the end: `holdfast operator members`",
            ),
        });
    }

    /// Prepares the plan, runs its fault, and waits for the cluster to recover.
    async fn disturb(
        &self,
        load: &TestLoad,
        evidence: &mut Evidence,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<Option<EarlyEnd>> {
        let scripts = Scripts::new(self.connection, &self.serving(), &self.hosts.settings)?;
        let prepared = scripts.run(&self.plan.prepare, &[]).await;
        prepared.map_err(|why| anyhow!("prepare: {}", why.for_terminal()))?;
        ensure!(!*stop.borrow_and_update(), "interrupted before the fault");
        let client = self.connection.patient_client(&self.serving(), "")?;
        let serving = self.serving().iter().map(|member| member.id).collect();
        let mut steps = StepWatch::new(&self.plan.steps, &client, &scripts, serving).await?;
        let early = self.run_fault(&mut steps, load, evidence, stop, timeline).await?;
        self.recover(evidence, stop, timeline).await?;
        if early.is_none() {
            // The nodes that return must not cause an election either.
            steps.check_leader(timeline).await;
            if !self.plan.baseline.is_empty() {
                evidence.verdicts.push(self.judge_baseline().await?);
            }
        }
        evidence.steps = steps.finish();
        Ok(early)
    }

    /// Begins the fault, follows the steps, and ends the fault.
    async fn run_fault(
        &self,
        steps: &mut StepWatch<'_>,
        load: &TestLoad,
        evidence: &mut Evidence,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<Option<EarlyEnd>> {
        let client = steps.client;
        let (lasts, mut shells) = (self.plan.lasts.0 + MARGIN, None);
        let (mut from_ns, leader) = (load.recorder.now_ns(), load.sampler.leader());
        if let Some(kind) = self.injection {
            faults::begin(client, kind, self.hosts.settings.get("address"), &self.affected, lasts)
                .await?;
            // Nodes begin it after they have answered.
            from_ns = load.recorder.now_ns();
        } else if let Some(fault) = &self.plan.fault {
            shells =
                Some(self.hosts.begin(&self.members.only(&self.affected), fault, lasts).await?);
        }
        if let Some((_, what)) = self.fault_text() {
            timeline.event(format!("Fault: {what}"));
        }
        let early = tokio::select! {
            early = self.watch(&mut shells, load, stop, timeline) => early,
            early = self.follow(steps, load, timeline) => early,
        };
        if early.is_none() && self.plan.fault.is_some() {
            if self.injection.is_some() && self.needs_attempt() {
                evidence.verdicts.push(faults::judge_attempts(client).await);
            }
            // A slower script keeps the result of its last complete run.
            let _is_slow =
                tokio::time::timeout(LAST_CHECK_TIME, steps.check_lasting(timeline)).await;
        }
        let until_ns = Some(load.recorder.now_ns());
        if let Some(shells) = shells {
            shells.end(self.hosts).await?;
        } else if self.injection.is_some()
            && let Err(why) = faults::end(client).await
        {
            timeline.event(format!("{why:#}"));
        }
        evidence.history.healed_ns = Some(load.recorder.now_ns());
        if let Some((kind, detail)) = self.fault_text() {
            timeline.event("The fault ends");
            evidence.history.faults.push(holdfast_check::Fault {
                kind: kind.to_owned(),
                nodes: self.affected.clone(),
                detail,
                from_ns,
                until_ns,
                verified: false,
                hit_leader: leader
                    .is_some_and(|id| self.serving().iter().all(|member| member.id != id)),
            });
        }
        Ok(early)
    }

    /// Waits until the time is over, or the rehearsal must end early.
    async fn watch(
        &self,
        shells: &mut Option<Faults>,
        load: &TestLoad,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> Option<EarlyEnd> {
        let ends = Instant::now() + self.plan.lasts.0;
        loop {
            if *stop.borrow_and_update() {
                return Some(EarlyEnd::Stopped(INTERRUPTED.to_owned()));
            }
            if let Some(percent) = load.writes.too_many_failed() {
                return Some(EarlyEnd::Limit(percent));
            }
            if let Some(node) = shells.as_mut().and_then(Faults::ended) {
                let why = format!("{ABORTED}, or the connection to its host was lost");
                return Some(EarlyEnd::Stopped(format!("the fault on node {node} ended: {why}")));
            }
            let left = ends.checked_duration_since(Instant::now())?.as_secs();
            let (all, failed) = load.writes.counts();
            timeline.progress.show(&format!("{failed} of {all} test writes failed; {left} s left"));
            tokio::time::sleep(TICK).await;
        }
    }

    /// Checks the steps. Returns when a plan without a fault is done, or somebody has ended the fault.
    async fn follow(
        &self,
        steps: &mut StepWatch<'_>,
        load: &TestLoad,
        timeline: &LiveTimeline,
    ) -> Option<EarlyEnd> {
        let client = steps.client;
        steps.begin(timeline);
        // An isolation begins after its request has returned.
        let mut awaited = self.affected.clone();
        awaited.retain(|_| self.injection == Some(Injection::Isolate));
        let steps = async {
            loop {
                for sample in load.sampler.latest() {
                    awaited.retain(|id| *id != sample.node || sample.state != NodeState::Down);
                }
                let is_done = steps.check(awaited.is_empty(), timeline).await;
                if is_done && self.plan.fault.is_none() {
                    return;
                }
                tokio::time::sleep(if is_done { LASTING_TICK } else { STEP_TICK }).await;
            }
        };
        let ended = async {
            while !faults::affected(client).await.is_ok_and(|nodes| nodes.is_empty()) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            () = steps => None,
            () = ended, if self.injection.is_some() => Some(EarlyEnd::Stopped(ABORTED.to_owned())),
        }
    }

    /// Waits until all nodes serve and have their read leases again. Notes how long this took, and the leader.
    async fn recover(
        &self,
        evidence: &mut Evidence,
        stop: &mut watch::Receiver<bool>,
        timeline: &LiveTimeline,
    ) -> anyhow::Result<()> {
        let begun = Instant::now();
        let client = self.connection.client(&self.serving(), "")?;
        let holders: Vec<u64> = self.members.holders().into_iter().collect();
        let limit =
            if *stop.borrow_and_update() { RECOVERY_TIME_INTERRUPTED } else { RECOVERY_TIME };
        while begun.elapsed() < limit && !stop.has_changed()? {
            timeline.progress.show("waiting until all nodes serve");
            if let Ok(members) = Members::find(&client).await {
                evidence.leader = members.leader;
                let has_leases = members.only(&holders).iter().all(|one| one.read_lease);
                if members.are_ready() && has_leases && self.silent_members().await.is_empty() {
                    evidence.recovered_after_ms = Some(millis(begun.elapsed()));
                    timeline.event("All nodes serve");
                    break;
                }
            }
            tokio::time::sleep(STEP_TICK).await;
        }
        Ok(())
    }
}

/// Ends everything that any rehearsal has begun on this cluster. Returns the nodes with a fault, and the plan.
pub(crate) async fn abort(
    connection: &Connection,
    hosts: Option<&Hosts>,
) -> anyhow::Result<(Vec<String>, Option<String>)> {
    let client = connection.client(&[], "")?;
    let given = |(id, api): (u64, &String)| Member { id, api: api.clone(), ..Member::default() };
    let (mut ended, mut failures) = (Vec::new(), Vec::new());
    if let Some(hosts) = hosts {
        let members = match Members::find(&client).await {
            Ok(members) => members.all,
            // The hosts of the given addresses can be reached even if no node answers.
            Err(_) => (1..).zip(&connection.addresses).map(given).collect(),
        };
        for member in &members {
            match hosts.abort(member).await {
                Ok(nodes) => ended.extend(nodes),
                Err(why) => failures.push(format!("{why:#}")),
            }
        }
    }
    let client = connection.patient_client(&[], "")?;
    match faults::affected(&client).await {
        Ok(nodes) if nodes.is_empty() => {}
        // Faults through a shell need neither this route nor the permission for it.
        Err(why) if why.status() == Some(404) || hosts.is_some() && why.status().is_some() => {}
        nodes => {
            ended.extend(nodes.iter().flatten().map(u64::to_string));
            faults::end(&client).await?;
        }
    }
    ensure!(failures.is_empty(), "a fault may go on: {}", failures.join("; "));
    let namespace = Namespace::open(connection, &[])?;
    let owner = namespace.owner_patiently().await;
    let plan = match owner.context("all faults have ended; the namespace gameday may remain")? {
        NamespaceOwner::Rehearsal(plan) => Some(plan),
        NamespaceOwner::Nobody => None,
        NamespaceOwner::Other => {
            warn(FOREIGN_NAMESPACE);
            None
        }
    };
    if let Some(plan) = &plan {
        namespace.end(plan, Some(ABORTED), None).await?;
    }
    Ok((ended, plan))
}
