//! The verdict of a rehearsal, as text, JSON and a page.

use crate::cluster::Members;
use crate::evidence::{Evidence, LiveTimeline, millis, time_text, verdict};
use crate::human_duration::HumanDuration;
use crate::links::FRONT;
use crate::plan::{Drill, Plan};
use crate::terminal::table;
use holdfast_check::{Ruling, overall};
use holdfast_report::figures::Figures;
use holdfast_report::{Card, GamedayPage, Level, NodeInfo, Run};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A judged rehearsal.
pub(crate) struct GamedayReport<'a> {
    pub(crate) plan: &'a Plan,
    members: &'a Members,
    operator: &'a str,
    pub(crate) evidence: Evidence,
    events: Vec<(u64, String)>,
    duration_ms: u64,
    run: Run,
}

/// For RTO and RPO: name, measured milliseconds and objective.
fn objectives(
    plan: &Plan,
    evidence: &Evidence,
) -> [(&'static str, Option<u64>, Option<HumanDuration>); 2] {
    [
        ("Recovery time (RTO)", evidence.rto_ms, plan.objectives.rto),
        ("Data loss (RPO)", evidence.rpo_ms, plan.objectives.rpo),
    ]
}

/// Adds the verdicts on objectives and steps.
fn compare(plan: &Plan, evidence: &mut Evidence) {
    if let Some(why) = &evidence.aborted {
        evidence.verdicts.push(verdict("ended early", None, why));
    }
    for (name, measured, objective) in objectives(plan, evidence) {
        let Some(objective) = objective else {
            evidence.not_tested.push(format!("{name} against an objective: the plan states none."));
            continue;
        };
        let holds = measured.map(|ms| ms <= objective.as_millis());
        let measured = measured.map_or_else(|| "not measured".to_owned(), time_text);
        let summary = format!("{measured}; the objective is {}", time_text(objective.as_millis()));
        evidence.verdicts.push(verdict(name, holds, summary));
    }
    for (number, step) in (1..).zip(&evidence.steps) {
        let (holds, when) = match step.after_ms {
            Some(ms) => (Some(true), format!("after {}", time_text(ms))),
            None => (
                (evidence.aborted.is_none() && !step.is_unknown).then_some(false),
                step.error.as_deref().unwrap_or("did not happen").to_owned(),
            ),
        };
        evidence.verdicts.push(verdict(
            &format!("step {number}"),
            holds,
            format!("{} ({when})", step.what),
        ));
    }
}

impl<'a> GamedayReport<'a> {
    pub(crate) fn new(
        plan: &'a Plan,
        members: &'a Members,
        operator: &'a str,
        mut evidence: Evidence,
        timeline: LiveTimeline,
    ) -> anyhow::Result<Self> {
        compare(plan, &mut evidence);
        let lasted = timeline.started.elapsed();
        // The charts show the test load. Reads of the end stay if they prove a violation.
        let mut history = std::mem::take(&mut evidence.history);
        let violations = evidence.verdicts.iter().flat_map(|one| &one.violations);
        let proofs: BTreeSet<&u64> = violations.flat_map(|one| &one.operations).collect();
        history.operations.retain(|one| one.node == FRONT || proofs.contains(&one.id));
        let nodes = members.all.iter().map(|member| NodeInfo {
            id: member.id,
            name: format!("node {} {}", member.id, member.region).trim_end().to_owned(),
            detail: format!("{}, version {}", member.api, member.version),
            region: String::new(),
        });
        let run = Run {
            title: plan.about.clone(),
            scenario: plan.name.clone(),
            seed: 0,
            level: Level::Proc,
            started_at: (OffsetDateTime::now_utc() - lasted)
                .replace_nanosecond(0)?
                .format(&Rfc3339)?,
            duration_ns: history.ended_ns,
            nodes: nodes.collect(),
            environment: evidence.facts.clone(),
            history,
            verdicts: evidence.verdicts.clone(),
            reproduce: String::new(),
            skipped: Vec::new(),
            notes: Vec::new(),
        };
        Ok(Self {
            plan,
            members,
            operator,
            evidence,
            events: timeline.into_events(),
            duration_ms: millis(lasted),
            run,
        })
    }

    pub(crate) fn verdict(&self) -> &'static str {
        match overall(&self.evidence.verdicts) {
            Ruling::Ok => "passed",
            Ruling::Violation => "failed",
            Ruling::Inconclusive => "inconclusive",
        }
    }

    /// What the cluster keeps.
    pub(crate) fn result(&self, sha256: &str) -> Json {
        let rehearsed = match self.plan.drill {
            Some(Drill::Restore) => "restore",
            None if self.run.history.faults.iter().any(|fault| fault.hit_leader) => "failover",
            _ => "other",
        };
        let mut result = json!({ "plan": self.plan.name, "rehearsed": rehearsed, "verdict": self.verdict(), "report_sha256": sha256 });
        for (name, measured) in [("rto_ms", self.evidence.rto_ms), ("rpo_ms", self.evidence.rpo_ms)]
        {
            if let Some(ms) = measured {
                result[name] = ms.into();
            }
        }
        result
    }

    pub(crate) fn json(&self) -> Json {
        let figures = Figures::of(&self.run);
        let events =
            self.events.iter().map(|(at_ms, what)| json!({ "at_ms": at_ms, "what": what }));
        let objective = |time: Option<HumanDuration>| json!(time.map(HumanDuration::as_millis));
        let mut json = json!(self.evidence);
        for (name, value) in [
            ("cluster", json!(self.members.cluster)),
            ("cluster_id", json!(self.members.cluster_id)),
            ("version", json!(self.members.version())),
            ("plan", json!(self.plan.name)),
            ("operator", json!(self.operator)),
            ("date", json!(self.run.started_at)),
            ("duration_ms", json!(self.duration_ms)),
            ("verdict", json!(self.verdict())),
            ("rto_objective_ms", objective(self.plan.objectives.rto)),
            ("rpo_objective_ms", objective(self.plan.objectives.rpo)),
            ("events", events.collect()),
            ("faults", json!(self.run.history.faults)),
            ("elections", json!(figures.leader_changes)),
            ("intervals", json!(figures.intervals)),
        ] {
            json[name] = value;
        }
        json
    }

    fn cards(&self) -> Vec<Card> {
        let evidence = &self.evidence;
        let card = |name, value: Option<String>, note: String, holds: Option<bool>| Card {
            name,
            class: match holds {
                _ if value.is_none() => "unsure",
                Some(true) => "good",
                Some(false) => "bad",
                None => "",
            },
            value: value.unwrap_or_else(|| "?".to_owned()),
            note,
        };
        let mut cards =
            Vec::from(objectives(self.plan, evidence).map(|(name, measured, objective)| {
                let objective = objective.map(HumanDuration::as_millis);
                let note = objective.map_or_else(
                    || "no objective".to_owned(),
                    |ms| format!("objective: {}", time_text(ms)),
                );
                card(
                    name,
                    measured.map(time_text),
                    note,
                    measured.zip(objective).map(|(ms, most)| ms <= most),
                )
            }));
        if self.plan.drill.is_none() {
            let lost = evidence.lost;
            let read = if lost.is_some() { "read back from every node" } else { "not read back" };
            cards.extend([
                card(
                    "Acknowledged writes lost",
                    lost.map(|lost| lost.to_string()),
                    read.to_owned(),
                    lost.map(|lost| lost == 0),
                ),
                card(
                    "Writes that failed",
                    Some(evidence.failed.to_string()),
                    format!("of {}", evidence.writes),
                    None,
                ),
                card(
                    "All nodes served again",
                    evidence.recovered_after_ms.map(time_text),
                    "after the end".to_owned(),
                    None,
                ),
            ]);
        }
        cards
    }

    pub(crate) fn html(&self) -> String {
        let page = GamedayPage {
            facts: vec![
                ("Cluster", self.members.cluster.clone()),
                ("Version", self.members.version()),
                ("Plan", self.plan.name.clone()),
                ("Operator", self.operator.to_owned()),
                ("Date", self.run.started_at.clone()),
                ("Duration", time_text(self.duration_ms)),
            ],
            cards: self.cards(),
            events: self
                .events
                .iter()
                .map(|(at_ms, what)| (time_text(*at_ms), what.clone()))
                .collect(),
            not_tested: self.evidence.not_tested.clone(),
        };
        holdfast_report::html_gameday(&self.run, &page)
    }

    pub(crate) fn text(&self) -> String {
        let verdicts = self.evidence.verdicts.iter().map(|one| {
            let mark = match one.ruling {
                Ruling::Ok => "ok",
                Ruling::Violation => "FAILED",
                Ruling::Inconclusive => "UNKNOWN",
            };
            [mark.to_owned(), one.checker.clone(), one.summary.clone()]
        });
        let (verdicts, name) = (table(0, &verdicts.collect::<Vec<_>>()), &self.plan.name);
        let untested = self.evidence.not_tested.join("\n  ");
        format!(
            "\n{verdicts}\nNot tested:\n  {untested}\n\n{name}: {}",
            self.verdict().to_uppercase()
        )
    }
}
