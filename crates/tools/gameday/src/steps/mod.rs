//! Checks that the steps of a plan happen in order, and that lasting conditions hold until the end.

#[cfg(test)]
mod tests;

use crate::cluster::{Members, ask};
use crate::connection::{REQUEST_TIME, Scripts, Unmet};
use crate::evidence::{LiveTimeline, Reached, millis};
use crate::plan::{ExpectedLeader, Step};
use crate::terminal::warn;
use anyhow::Context;
use holdfast_client::Client;
use std::time::Instant;

/// The cluster at one moment.
struct Observation {
    members: Members,
    /// It reveals an election between two observations.
    term: u64,
}

impl Observation {
    async fn of(client: &Client) -> anyhow::Result<Self> {
        let members = Members::find(client).await?;
        let term = ask(client, "sys/leader").await?["raft_term"]
            .as_u64()
            .context("sys/leader has no term")?;
        Ok(Self { members, term })
    }
}

#[derive(Clone, Default)]
struct StepState {
    after_ms: Option<u64>,
    /// The last reason why it had not happened.
    waiting: Option<Unmet>,
    /// The first violation of its lasting conditions, or why their last check could not tell.
    lapse: Option<Unmet>,
}

impl StepState {
    fn is_violated(&self) -> bool {
        self.lapse.as_ref().is_some_and(|why| !why.is_unknown)
    }
}

pub(crate) struct StepWatch<'a> {
    steps: &'a [Step],
    pub(crate) client: &'a Client,
    scripts: &'a Scripts,
    /// The nodes that the fault does not stop.
    serving: Vec<u64>,
    first: Observation,
    begun: Instant,
    states: Vec<StepState>,
}

impl<'a> StepWatch<'a> {
    /// Observes the cluster before the fault.
    pub(crate) async fn new(
        steps: &'a [Step],
        client: &'a Client,
        scripts: &'a Scripts,
        serving: Vec<u64>,
    ) -> anyhow::Result<Self> {
        let first = Observation::of(client).await?;
        (first.members.leader).context("the leader was lost before the fault")?;
        Ok(Self {
            steps,
            client,
            scripts,
            serving,
            first,
            begun: Instant::now(),
            states: vec![StepState::default(); steps.len()],
        })
    }

    /// Starts the clock of the steps.
    pub(crate) fn begin(&mut self, timeline: &LiveTimeline) {
        self.begun = Instant::now();
        self.announce(0, timeline);
    }

    fn announce(&self, at: usize, timeline: &LiveTimeline) {
        if let Some(step) = self.steps.get(at) {
            timeline.event(format!("Waiting for step {}: {}", at + 1, step.what));
        }
    }

    /// Checks the next steps, and then the lasting conditions. Returns whether nothing is left to wait for.
    pub(crate) async fn check(&mut self, has_fault_begun: bool, timeline: &LiveTimeline) -> bool {
        while let Some(at) = self.states.iter().position(|one| one.after_ms.is_none()) {
            let step = &self.steps[at];
            let checked = if has_fault_begun || step.until.is_empty() {
                self.test(step.leader, &[&step.until, &step.always]).await
            } else {
                Err(Unmet::because("an isolated node still answers"))
            };
            if let Err(why) = checked {
                let known = self.states[at].waiting.as_ref();
                if !why.stderr.is_empty() && known.is_none_or(|known| known.reason != why.reason) {
                    timeline.progress.keep(&format!("{:14}Not yet: {}", "", why.stderr));
                }
                self.states[at].waiting = Some(why);
                break;
            }
            self.states[at].after_ms = Some(millis(self.begun.elapsed()));
            timeline.event(format!("Step {} has happened", at + 1));
            self.announce(at + 1, timeline);
        }
        self.check_lasting(timeline).await;
        (self.states.iter())
            .all(|one| one.is_violated() || one.after_ms.is_some() && one.lapse.is_none())
    }

    pub(crate) async fn check_lasting(&mut self, timeline: &LiveTimeline) {
        for (at, step) in self.steps.iter().enumerate() {
            let lasts = step.lasting && self.states[at].after_ms.is_some();
            let leader = step.leader.filter(|_| lasts || self.forbids_elections());
            if !self.states[at].is_violated()
                && (lasts || leader.is_some() || !step.always.is_empty())
            {
                let until = if lasts { &*step.until } else { "" };
                let checked = self.test(leader, &[until, &step.always]).await;
                self.note(at, checked, timeline);
            }
        }
    }

    /// Checks only that there was no election, if the plan forbids one.
    pub(crate) async fn check_leader(&mut self, timeline: &LiveTimeline) {
        for (at, step) in self.steps.iter().enumerate() {
            let lapse = self.states[at].lapse.as_ref();
            // This check cannot settle what a script has left open.
            let is_open =
                lapse.is_none_or(|why| why.is_unknown && !step.lasting && step.always.is_empty());
            if step.leader.is_some() && self.forbids_elections() && is_open {
                let checked = self.test(step.leader, &[]).await;
                self.note(at, checked, timeline);
            }
        }
    }

    fn note(&mut self, at: usize, checked: Result<(), Unmet>, timeline: &LiveTimeline) {
        self.states[at].lapse = checked.err();
        if self.states[at].is_violated() {
            timeline.event(format!("Step {} does not hold", at + 1));
        }
    }

    /// `leader = "same"` covers the whole rehearsal, unless another step expects a new leader.
    fn forbids_elections(&self) -> bool {
        (self.steps.iter()).all(|step| step.leader != Some(ExpectedLeader::New))
    }

    async fn test(&self, leader: Option<ExpectedLeader>, scripts: &[&str]) -> Result<(), Unmet> {
        let now = tokio::time::timeout(REQUEST_TIME, Observation::of(self.client))
            .await
            .context("the cluster does not answer")
            .flatten()
            .map_err(|why| Unmet::unknown(format!("{why:#}")))?;
        if let Some(expected) = leader {
            self.test_leader(expected, &now)?;
        }
        let (first, members) = (&self.first.members, &now.members);
        let id = |id: Option<u64>| id.map(|id| id.to_string()).unwrap_or_default();
        let is_ready = |id| members.only(&[id]).iter().any(|one| one.healthy && !one.sealed);
        let unready = first.all.iter().filter(|one| !is_ready(one.id)).count();
        let variables = [
            ("nodes", members.all.len().to_string()),
            ("sealed", members.sealed().len().to_string()),
            ("unready", unready.to_string()),
            ("leader", id(members.leader)),
            ("first_leader", id(first.leader)),
        ];
        for script in scripts {
            self.scripts.run(script, &variables).await?;
        }
        Ok(())
    }

    fn test_leader(&self, expected: ExpectedLeader, now: &Observation) -> Result<(), Unmet> {
        if self.forbids_elections() && now.term > self.first.term {
            return Err(Unmet::because("there was an election"));
        }
        let leader = (now.members.leader).ok_or_else(|| Unmet::unknown("no leader is known"))?;
        let is_same = Some(leader) == self.first.members.leader;
        match expected {
            ExpectedLeader::Same if is_same => Ok(()),
            ExpectedLeader::New if !is_same && self.serving.contains(&leader) => Ok(()),
            _ => Err(Unmet::because(format!("node {leader} leads"))),
        }
    }

    /// The results. Prints the last error of each script that failed.
    pub(crate) fn finish(self) -> Vec<Reached> {
        let result = |((number, step), state): ((usize, &Step), StepState)| {
            let mut reached = Reached::not_yet(&step.what);
            let (outcome, why) = if state.is_violated() {
                ("did not hold throughout", state.lapse)
            } else if state.after_ms.is_none() {
                ("did not happen", state.waiting)
            } else {
                reached.is_unknown = state.lapse.is_some();
                ("could not be checked at the end", state.lapse)
            };
            if let Some(why) = why.as_ref().filter(|why| !why.stderr.is_empty()) {
                warn(&format!("step {number}: {}", why.for_terminal()));
            }
            reached.after_ms = state.after_ms.filter(|_| why.is_none());
            reached.error = why.map(|why| format!("{outcome}: {}", why.reason));
            reached
        };
        (1..).zip(self.steps).zip(self.states).map(result).collect()
    }
}
