//! Runs as JUnit XML: one suite per run, one case per checker and skipped fault. A sweep also contains harness errors,
//! skipped scenarios and seeded bugs.

use askama::Template;
use holdfast_check::{Ruling, Verdict};

use crate::page::render;
use crate::run::{Level, Run};
use crate::sweep::{MutantRow, Sweep};

/// Maximum number of violations per checker.
const VIOLATIONS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "junit.xml")]
struct Document<'a> {
    suites: Vec<Suite<'a>>,
}

#[derive(Default)]
struct Suite<'a> {
    /// Prefix of the names.
    place: String,
    seconds: f64,
    started_at: Option<&'a str>,
    /// Seed and command that repeats the run.
    reproduce: Option<(u64, &'a str)>,
    cases: Vec<Case<'a>>,
}

struct Case<'a> {
    class: &'static str,
    name: &'a str,
    /// `None` if it passed.
    problem: Option<Problem>,
}

struct Problem {
    /// `failure`, `error` or `skipped`.
    element: &'static str,
    kind: &'static str,
    message: String,
    text: String,
}

impl Document<'_> {
    fn number(&self, element: &str) -> usize {
        self.suites.iter().map(|suite| suite.number(element)).sum()
    }
}

impl<'a> Suite<'a> {
    /// Number of elements with this name.
    fn number(&self, element: &str) -> usize {
        let elements = self.cases.iter().map(|case| match &case.problem {
            _ if element == "testcase" => element,
            Some(problem) => problem.element,
            None => "",
        });
        elements.filter(|name| *name == element).count()
    }

    /// The suite of something that has no verdicts.
    fn of(level: Level, scenario: &str, name: &'a str, problem: Problem) -> Self {
        Self {
            place: format!("{}.{scenario}", level.name()),
            cases: vec![Case { class: "harness", name, problem: Some(problem) }],
            ..Self::default()
        }
    }
}

impl Problem {
    fn new(element: &'static str, kind: &'static str, message: &str) -> Self {
        Self { element, kind, message: message.to_owned(), text: message.to_owned() }
    }
}

/// Writes several runs. An inconclusive verdict is a failure with its own type.
#[must_use]
pub fn junit(runs: &[Run]) -> String {
    junit_sweep(&Sweep::default(), runs)
}

/// Writes a sweep. `judged` are its runs, possibly without histories.
#[must_use]
pub fn junit_sweep(sweep: &Sweep, judged: &[Run]) -> String {
    let runs = judged.iter().map(|run| Suite {
        place: format!("{}.{}", run.level.name(), run.scenario),
        seconds: run.duration_ns as f64 / 1e9,
        started_at: Some(&run.started_at),
        reproduce: Some((run.seed, &run.reproduce)),
        cases: cases(run),
    });
    let broken = sweep.broken.iter().map(|one| Suite {
        reproduce: Some((one.seed, &one.reproduce)),
        ..Suite::of(one.level, &one.scenario, "run", Problem::new("error", "harness", &one.error))
    });
    let left_out = sweep.left_out.iter().map(|one| {
        let skipped = Problem::new("skipped", "harness", &one.reason);
        Suite::of(one.level, &one.scenario, "run", skipped)
    });
    let unfinished = sweep.unfinished.iter().map(|why| {
        let error = Problem::new("error", "harness", why);
        Suite::of(Level::Proc, "sweep", "all-runs", error)
    });
    let mutants = Suite {
        place: "sim.seeded-bugs".to_owned(),
        cases: sweep.mutants.iter().map(mutant).collect(),
        ..Suite::default()
    };
    let mutants = Some(mutants).filter(|suite| !suite.cases.is_empty());
    let suites = runs.chain(broken).chain(left_out).chain(unfinished).chain(mutants);
    render(&Document { suites: suites.collect() })
}

fn cases(run: &Run) -> Vec<Case<'_>> {
    let mut cases: Vec<Case<'_>> = run.verdicts.iter().map(checker).collect();
    if cases.is_empty() {
        cases.push(Case {
            class: "checkers",
            name: "verdict",
            problem: Some(Problem::new("failure", "inconclusive", "no checker was run")),
        });
    }
    cases.extend(run.skipped.iter().map(|skipped| Case {
        class: "faults",
        name: &skipped.fault,
        problem: Some(Problem::new("skipped", "", &skipped.reason)),
    }));
    cases
}

fn checker(verdict: &Verdict) -> Case<'_> {
    let kind = match verdict.ruling {
        Ruling::Ok => None,
        Ruling::Violation => Some("violation"),
        Ruling::Inconclusive => Some("inconclusive"),
    };
    let mut text = verdict.summary.clone();
    for violation in verdict.violations.iter().take(VIOLATIONS_MAX) {
        text += &format!("\n- {}", violation.what);
        if !violation.operations.is_empty() {
            text += &format!(" (operations {:?})", violation.operations);
        }
    }
    if verdict.violations.len() > VIOLATIONS_MAX {
        text += &format!("\nand {} more", verdict.violations.len() - VIOLATIONS_MAX);
    }
    Case {
        class: "checkers",
        name: &verdict.checker,
        problem: kind
            .map(|kind| Problem { text, ..Problem::new("failure", kind, &verdict.summary) }),
    }
}

fn mutant(row: &MutantRow) -> Case<'_> {
    let lived = format!("{} did not find it in {} seeds", row.checker, row.seeds);
    Case {
        class: "mutants",
        name: &row.name,
        problem: (!row.killed).then(|| Problem::new("failure", "mutant-lived", &lived)),
    }
}
