//! Runs and sweeps as self-contained HTML pages that work offline and without scripts.
//!
//! The pages are valid HTML and well-formed XML. The templates escape all text, and limit everything that grows with a
//! run.

use std::collections::BTreeMap;

use askama::Template;
use holdfast_check::{Fault, Operation, Ruling, Verdict, Violation};

use crate::figures::{FaultTimes, Figures, Quantiles, can_catch_up};
use crate::run::{Level, Run, Skipped};
use crate::sweep::{Summary, Sweep, Tally};
use crate::text::{Number, Text, Time};
use crate::timeline::{TimeAxis, Timeline, tenth};

/// Maximum number of violations shown per checker, and of operations per violation. run.json has all of them.
const VIOLATIONS_MAX: usize = 8;
const OPERATIONS_MAX: usize = 16;

/// Times until a fault was detected, a leader was elected, a write was acknowledged and the nodes had caught up, and
/// whether each was expected.
type Times = [(Option<u64>, bool); 4];

#[derive(Template)]
#[template(path = "run.html", whitespace = "minimize")]
struct RunPage<'a> {
    ruling: Ruling,
    kind: &'static str,
    title: &'a str,
    cards: Vec<Card>,
    gameday: Option<&'a GamedayPage>,
    sentence: &'a str,
    /// Start time without the fraction of a second.
    started_at: String,
    run: &'a Run,
    figures: &'a Figures,
    violations: Vec<Evidence<'a>>,
    timeline: Timeline,
    /// Percentiles of the times in the table of faults.
    percentiles: [(&'static str, Times); 3],
}

/// A game day has one figure for a failover, its RTO. It samples too rarely, and lacks the logs, to time the phases.
impl RunPage<'_> {
    const fn faults_lead(&self) -> &'static str {
        match self.gameday {
            Some(_) => {
                "Caught up is measured from healing until the affected nodes had applied everything committed by then."
            }
            None => {
                "Detected, elected and next write are measured from the start of the fault, or from the last write that the affected leader still accepted. If the leader was lost, the next write is the first one accepted by a later leader. If the old leader returned without an election, elected is when it was followed again, and the next write is the first after that. Caught up is measured from healing until the affected nodes had applied everything committed by then. Because of sampling, times can be too long by one interval, but never too short."
            }
        }
    }

    fn fault_columns(&self) -> Vec<&'static str> {
        let mut columns = vec!["#", "Fault", "Nodes", "#Start", "#Duration"];
        if self.gameday.is_none() {
            columns.extend(["#Detected", "#Elected", "#Next write"]);
        }
        columns.push("#Caught up");
        columns
    }
}

/// What the page of a game day has besides the run.
pub struct GamedayPage {
    /// Names and values below the verdict.
    pub facts: Vec<(&'static str, String)>,
    pub cards: Vec<Card>,
    /// When, and what happened.
    pub events: Vec<(String, String)>,
    pub not_tested: Vec<String>,
}

/// Renders the page of a run.
#[must_use]
pub fn html(run: &Run) -> String {
    run_page(run, &Figures::of(run), None)
}

/// Renders the page of a game day, whose reads are never stale.
#[must_use]
pub fn html_gameday(run: &Run, gameday: &GamedayPage) -> String {
    let figures = Figures { reads: Vec::new(), staleness: Vec::new(), ..Figures::of(run) };
    run_page(run, &figures, Some(gameday))
}

fn run_page(run: &Run, figures: &Figures, gameday: Option<&GamedayPage>) -> String {
    let summary = Summary::with(run, figures);
    let hits = figures.recovery.leader_hits.of("fault");
    let changes = figures.leader_changes.len().of("leader change");
    let notes = [
        format!("{hits} on leaders, {changes}"),
        format!("{} over 250\u{a0}ms", figures.outages.len().of("period")),
        format!("{} acknowledged", figures.acknowledged.grouped()),
    ];
    let violations = run.verdicts.iter().flat_map(|verdict| {
        let shown = verdict.violations.iter().take(VIOLATIONS_MAX);
        shown.map(move |violation| Evidence::of(run, verdict, violation))
    });
    let recovery = &figures.recovery;
    let columns = [recovery.detected, recovery.elected, recovery.first_ack, recovery.caught_up];
    let percentile = |name, pick: fn(&Quantiles) -> Option<u64>| {
        (name, columns.map(|column| (pick(&column), column.count > 0)))
    };
    render(&RunPage {
        ruling: summary.ruling,
        kind: match run.level {
            _ if gameday.is_some() => "game day",
            Level::Sim => "simulation",
            Level::Proc => "real processes",
        },
        title: &run.title,
        cards: match gameday {
            Some(gameday) => gameday.cards.clone(),
            None => cards(std::slice::from_ref(&summary), notes).into(),
        },
        gameday,
        sentence: &summary.sentence,
        started_at: match run.started_at.split_once('.') {
            Some((second, _)) => format!("{second}Z"),
            None => run.started_at.clone(),
        },
        run,
        figures,
        violations: violations.collect(),
        timeline: Timeline::of(run, figures),
        percentiles: [
            percentile("Median", |times| times.p50),
            percentile("p99", |times| times.p99),
            percentile("Maximum", |times| times.max),
        ],
    })
}

fn reached(fault: &Fault, times: &FaultTimes) -> Times {
    [
        (times.detected_ns, times.leader_lost),
        (times.elected_ns, times.leader_lost),
        (times.first_ack_ns, true),
        (times.caught_up_ns, can_catch_up(fault)),
    ]
}

/// Renders a template. Characters that XML does not allow become U+FFFD.
pub(crate) fn render(template: &impl Template) -> String {
    let text = template.render().expect("writing to a string cannot fail");
    let allowed = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..'\u{fffe}' | '\u{10000}'..);
    text.trim_start().replace(|c| !allowed(c), "\u{fffd}")
}

/// How a verdict looks. It has a sign because colour alone is not accessible.
struct Look {
    word: &'static str,
    class: &'static str,
    sign: char,
    /// The sign as an SVG path, because its size differs between fonts.
    path: &'static str,
}

const fn look(ruling: &Ruling) -> Look {
    let (word, class, sign, path) = match ruling {
        Ruling::Ok => ("Passed", "held", '✓', "M10 21l8 8L31 12"),
        Ruling::Violation => ("Violation", "violated", '✕', "M12 12l16 16M28 12L12 28"),
        Ruling::Inconclusive => {
            let path = "M14 15a6 6 0 1 1 9 5.2c-2 1.3-3 2.3-3 4.8M20 30v.6";
            ("Inconclusive", "inconclusive", '?', path)
        }
    };
    Look { word, class, sign, path }
}

/// A game day also fails by missing an objective, which violates no guarantee.
fn headline(ruling: &Ruling, kind: &str) -> &'static str {
    match (ruling, kind) {
        (Ruling::Violation, "game day") => "Failed",
        _ => look(ruling).word,
    }
}

/// A key figure.
#[derive(Clone)]
pub struct Card {
    pub name: &'static str,
    pub value: String,
    pub note: String,
    /// `good`, `bad`, `unsure` or empty.
    pub class: &'static str,
}

/// The key figures of one or more runs, with notes on leader losses, outages and operations.
fn cards(runs: &[Summary], [losses_note, outage_note, operations_note]: [String; 3]) -> [Card; 6] {
    let card = |name, value, note| Card { name, value, note, class: "" };
    let earnest = || runs.iter().filter(|run| !run.control);
    let losses: u64 = runs.iter().map(|run| run.leader_losses).sum();
    let first_acks = runs.iter().flat_map(|run| &run.first_acks_ns);
    let longest = runs.iter().filter_map(|run| run.outage_longest_ns).max();
    let operations: u64 = runs.iter().map(|run| run.operations).sum();
    [
        Card {
            name: "Acknowledged writes lost",
            ..tally(Tally::sum(earnest().map(|run| run.lost)))
        },
        Card {
            name: "Reads staler than allowed",
            ..tally(Tally::sum(earnest().map(|run| run.stale)))
        },
        card("Leader losses", losses.grouped(), losses_note),
        failover(Quantiles::of(first_acks.copied()), losses),
        card(
            "Longest time without a write",
            longest.map_or_else(|| "none".to_owned(), |ns| ns.time()),
            outage_note,
        ),
        card("Operations", operations.grouped(), operations_note),
    ]
}

/// The number of violations of one kind. An unknown number is shown as such, never as zero.
fn tally(tally: Tally) -> Card {
    let checked = format!("{} checked", tally.checked.grouped());
    let (value, note, class) = match tally.found {
        None if tally.checked == 0 => ("?".to_owned(), "not checked".to_owned(), "unsure"),
        None => ("?".to_owned(), format!("inconclusive; {checked}"), "unsure"),
        Some(0) => ("0".to_owned(), checked, "good"),
        Some(found) => (found.grouped(), format!("at least; {checked}"), "bad"),
    };
    Card { name: "", value, note, class }
}

/// Time from the loss of a leader to the next write, for losses that left a quorum.
fn failover(first_ack: Quantiles, losses: u64) -> Card {
    let time = |ns: Option<u64>| ns.map_or_else(|| "never".to_owned(), |ns| ns.time());
    let p99 = format!("median; p99 {}", time(first_ack.p99));
    let (value, note) = match first_ack.count {
        0 if losses == 0 => ("–".to_owned(), "no leader losses".to_owned()),
        0 => ("–".to_owned(), "no quorum was left".to_owned()),
        n if n < losses => (time(first_ack.p50), format!("{p99}; {n} with a quorum left")),
        _ => (time(first_ack.p50), p99),
    };
    Card {
        name: "Leader loss to next write",
        value,
        note,
        class: if first_ack.missing > 0 { "bad" } else { "" },
    }
}

/// A violation with the operations that demonstrate it, on a small time axis.
struct Evidence<'a> {
    checker: &'a str,
    class: &'static str,
    violation: &'a Violation,
    /// When it happened and which nodes were involved.
    facts: String,
    axis: TimeAxis,
    /// The position of the violation.
    moment: Option<f64>,
    operations: Vec<Shown<'a>>,
}

struct Shown<'a> {
    operation: &'a Operation,
    node: String,
    class: &'static str,
    title: String,
    x: f64,
    width: f64,
}

impl<'a> Evidence<'a> {
    fn of(run: &'a Run, verdict: &'a Verdict, violation: &'a Violation) -> Self {
        let ids = &violation.operations[..violation.operations.len().min(OPERATIONS_MAX)];
        let operations: Vec<_> =
            run.history.operations.iter().filter(|one| ids.contains(&one.id)).collect();
        let times: Vec<u64> = operations
            .iter()
            .flat_map(|one| [Some(one.invoked_ns), one.returned_ns])
            .chain([violation.at_ns])
            .flatten()
            .collect();
        let first_ns = times.iter().copied().min().unwrap_or(0);
        let last_ns = times.iter().copied().max().unwrap_or(0);
        let axis = TimeAxis::new((first_ns, last_ns), 260.0, 4.0);
        let shown = |operation: &'a Operation| {
            let end_ns = operation.returned_ns.unwrap_or(last_ns);
            let (left, right) = axis.span((operation.invoked_ns, end_ns), 2.0);
            let took = end_ns.saturating_sub(operation.invoked_ns).time();
            let (class, title) = match operation.returned_ns {
                None => ("open", "no response".to_owned()),
                Some(_) if operation.is_ok() => ("good", format!("took {took}")),
                Some(_) => ("poor", format!("took {took}")),
            };
            Shown {
                operation,
                node: run.node_name(operation.node),
                class,
                title,
                x: left,
                width: tenth(right - left),
            }
        };
        let at = violation.at_ns.map(|at_ns| format!("at {}", at_ns.time()));
        let nodes = run.node_names(&violation.nodes);
        let nodes = (!nodes.is_empty()).then(|| format!("affects {nodes}"));
        Self {
            checker: &verdict.checker,
            class: look(&verdict.ruling).class,
            violation,
            facts: at.into_iter().chain(nodes).collect::<Vec<_>>().join("; "),
            axis,
            moment: violation.at_ns.map(|at_ns| axis.x(at_ns)),
            operations: operations.into_iter().map(shown).collect(),
        }
    }
}

#[derive(Template)]
#[template(path = "sweep.html", whitespace = "minimize")]
struct SweepPage<'a> {
    ruling: Ruling,
    kind: &'static str,
    title: &'a str,
    cards: [Card; 6],
    sweep: &'a Sweep,
    /// Failed runs come first, so that passed ones are omitted first.
    runs: Vec<&'a Summary>,
    skipped: Vec<Skipped>,
}

impl SweepPage<'_> {
    fn number(&self, ruling: Ruling) -> usize {
        self.runs.iter().filter(|run| run.ruling == ruling).count()
    }
}

/// Renders a sweep. Each row links to `STEM.html` in the same directory (see [`Run::stem`]).
#[must_use]
pub fn html_index(sweep: &Sweep) -> String {
    let faults: usize = sweep.runs.iter().map(|run| run.faults).sum();
    let lasted = sweep.runs.iter().map(|run| run.duration_ns).fold(0, u64::saturating_add);
    let notes = [
        format!("in {}", faults.of("fault")),
        "over all runs".to_owned(),
        format!("in {} of runs", lasted.time()),
    ];
    let mut runs: Vec<&Summary> = sweep.runs.iter().collect();
    runs.sort_by_key(|run| {
        let severity = match run.ruling {
            Ruling::Violation => 0,
            Ruling::Inconclusive => 1,
            Ruling::Ok => 2,
        };
        (severity, &run.scenario, run.level.name(), run.seed)
    });
    // Equal reasons are merged.
    let mut skipped: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for one in runs.iter().flat_map(|run| &run.skipped) {
        *skipped.entry((&one.fault, &one.reason)).or_default() += 1;
    }
    let skipped = skipped.into_iter().map(|((fault, reason), runs)| Skipped {
        fault: fault.to_owned(),
        reason: format!("{reason} (in {})", runs.of("run")),
    });
    render(&SweepPage {
        ruling: sweep.ruling(),
        kind: "sweep",
        title: &sweep.title,
        cards: cards(&sweep.runs, notes),
        sweep,
        skipped: skipped.collect(),
        runs,
    })
}
