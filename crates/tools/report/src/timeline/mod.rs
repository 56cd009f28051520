//! The timeline: faults, periods without a write, node states, throughput, latency and staleness, on a common time
//! axis. This module determines positions; the template writes the SVG.

mod charts;
mod layout;

use askama::Template;
use holdfast_check::{Fault, NodeState};
use serde_json::json;

use crate::figures::{CONSISTENCIES, Figures, NodeTimeline, StatePeriod};
use crate::run::Run;
use crate::text::{Number, Text, Time};
use charts::mark;
use layout::{LETTER, pack};
pub(crate) use layout::{TimeAxis, tenth};

/// Width of the plot in SVG units, and its margin at both ends.
const WIDTH: f64 = 1120.0;
const MARGIN: f64 = 14.0;
/// Maximum number of faults and outages drawn. The table and run.json have more.
const BARS_MAX: usize = 200;
/// Maximum number of faults for which vertical lines are drawn.
const LINES_MAX: usize = 80;
/// Maximum number of periods drawn per node. If there are more, the row is drawn in this many columns with the worst
/// state of each.
const PERIODS_MAX: usize = 280;

/// The timeline while it is drawn from top to bottom, and then as a template.
#[derive(Template)]
#[template(path = "timeline.html", whitespace = "minimize")]
pub(crate) struct Timeline {
    axis: TimeAxis,
    /// Labels at the left. They stay visible while the plot is scrolled on a narrow screen.
    names: Vec<Shape>,
    plot: Vec<Shape>,
    /// Lines and areas behind the whole plot.
    behind: Vec<Shape>,
    /// Height of everything drawn so far.
    y: f64,
    /// For screen readers.
    description: String,
    /// Numbers for the tooltips.
    data: serde_json::Value,
}

struct Shape {
    class: String,
    kind: Kind,
}

enum Kind {
    Path(String),
    Text { x: f64, y: f64, text: String },
    Rect { x: f64, y: f64, width: f64, height: f64, title: String },
}

/// The bar of a fault.
struct Bar<'a> {
    fault: &'a Fault,
    class: &'static str,
    title: String,
    /// A long and a short label.
    labels: [String; 2],
    /// Left and right end.
    span: (f64, f64),
    row: usize,
}

impl Timeline {
    pub(crate) fn of(run: &Run, figures: &Figures) -> Self {
        let ms = |ns: u64| ns as f64 / 1e6;
        let rows = figures.intervals.iter().map(|one| {
            let latency = &one.latency;
            json!([one.acknowledged, one.failed, latency.p50.map(ms), latency.p99.map(ms)])
        });
        let step = figures.intervals.first().map(|one| ms(one.until_ns));
        let mut drawing = Self {
            axis: TimeAxis::new((0, figures.span_ns), WIDTH, MARGIN),
            names: Vec::new(),
            plot: Vec::new(),
            behind: Vec::new(),
            y: 22.0,
            description: format!(
                "{} over {}. {}, {}, {} without an acknowledged write. The tables below contain the details.",
                run.nodes.len().of("node"),
                figures.span_ns.time(),
                run.history.faults.len().of("fault"),
                figures.leader_changes.len().of("leader change"),
                figures.outages.len().of("period"),
            ),
            data: json!({
                "margin": MARGIN,
                "span": ms(figures.span_ns),
                "step": step,
                "rows": rows.collect::<Vec<_>>(),
            }),
        };
        let bars = drawing.faults(run);
        drawing.outages(figures);
        drawing.nodes(run, figures, &bars);
        drawing.throughput(figures);
        drawing.latency(figures);
        drawing.reads(figures, ["Read age", "ms"], |read| read.age_ms);
        drawing.reads(figures, ["Read lag", "entries"], |read| read.lag);
        drawing.frame(run, figures);
        drawing
    }

    fn path(&mut self, class: &str, d: String) {
        if !d.is_empty() {
            let (class, kind) = (class.to_owned(), Kind::Path(d));
            self.plot.push(Shape { class, kind });
        }
    }

    fn rect(
        &mut self,
        class: &str,
        (left, right): (f64, f64),
        (top, height): (f64, f64),
        title: &str,
    ) {
        self.plot.push(Shape {
            class: class.to_owned(),
            kind: Kind::Rect {
                x: tenth(left),
                y: tenth(top),
                width: tenth(right - left),
                height,
                title: title.to_owned(),
            },
        });
    }

    fn text(&mut self, class: &str, (x, y): (f64, f64), text: &str) {
        self.plot.push(text_at(class, (x, y), text));
    }

    /// Writes a label at the left.
    fn name(&mut self, class: &str, y: f64, text: &str) {
        self.names.push(text_at(class, (16.0, y), text));
    }

    /// Whether anything was drawn with this class. The legend explains only that.
    fn has(&self, class: &str) -> bool {
        self.plot.iter().flat_map(|shape| shape.class.split(' ')).any(|one| one == class)
    }

    /// Draws the bars of all faults.
    fn faults<'a>(&mut self, run: &'a Run) -> Vec<Bar<'a>> {
        let end_ns = run.history.ended_ns.max(run.duration_ns);
        let bar = |(number, fault): (usize, &'a Fault)| {
            let until_ns = fault.until_ns.unwrap_or(end_ns).max(fault.from_ns);
            Bar {
                fault,
                class: match (fault.verified, fault.hit_leader) {
                    (false, _) => "fault unproven",
                    (true, true) => "fault on-leader",
                    (true, false) => "fault on-follower",
                },
                title: format!("{number} {}", describe(run, fault)),
                labels: [format!("{number} {}", fault.kind.short(22)), number.to_string()],
                span: self.axis.span((fault.from_ns, until_ns), 3.0),
                row: 0,
            }
        };
        let faults = run.history.faults.iter().take(BARS_MAX);
        let mut bars: Vec<Bar<'a>> = (1..).zip(faults).map(bar).collect();
        let places = pack(&bars);
        let top = self.y + 4.0;
        for (bar, place) in bars.iter_mut().zip(&places) {
            bar.row = place.row;
            let y = top + place.row as f64 * 18.0;
            self.rect(bar.class, bar.span, (y, 13.0), &bar.title);
            if let Some((x, label)) = &place.label {
                let inside = bar.fault.verified && *x > bar.span.0 && *x < bar.span.1;
                let class = if inside { "label inside" } else { "label" };
                self.text(class, (*x, y + 10.5), label);
            }
        }
        if let Some(last) = places.iter().map(|place| place.row).max() {
            self.name("head", top + 10.5, "Faults");
            self.y = top + (last + 1) as f64 * 18.0 + 2.0;
        }
        bars
    }

    /// Draws the periods without an acknowledged write, with their lengths if there is space.
    fn outages(&mut self, figures: &Figures) {
        if figures.outages.is_empty() {
            return;
        }
        let top = self.y + 4.0;
        let starts = figures.outages.iter().skip(1).map(|next| self.axis.x(next.from_ns) - 2.0);
        let limits: Vec<f64> = starts.chain([WIDTH]).collect();
        let mut free = 0.0;
        for (outage, limit) in figures.outages.iter().zip(limits).take(BARS_MAX) {
            let (left, right) = self.axis.span((outage.from_ns, outage.until_ns), 2.0);
            let length = outage.length_ns().time();
            let from = outage.from_ns.time();
            let title = format!("no acknowledged write for {length}, from {from}");
            self.rect("no-write", (left, right), (top + 4.0, 6.0), &title);
            let end = right + 4.0 + length.chars().count() as f64 * LETTER;
            if end <= limit && right >= free {
                self.text("label red", (right + 4.0, top + 10.5), &length);
                free = end;
            }
        }
        self.name("head", top + 10.5, "No writes");
        self.y = top + 16.0;
    }

    /// Draws one row per node: state, seal and term, with bars above it for the faults that affected it.
    fn nodes(&mut self, run: &Run, figures: &Figures, bars: &[Bar<'_>]) {
        self.y += 4.0;
        for lane in &figures.lanes {
            for bar in bars.iter().filter(|bar| bar.fault.nodes.contains(&lane.node)) {
                // Two heights, so that overlapping faults can be distinguished.
                let top = self.y + if bar.row % 2 == 1 { 1.0 } else { 5.0 };
                let class = format!("{} strip", bar.class);
                self.rect(&class, bar.span, (top, 3.0), &bar.title);
            }
            let top = self.y + 9.0;
            let name = run.node_name(lane.node).short(40);
            self.name("node", top + 12.0, &name.short(16));
            if lane.periods.is_empty() {
                self.text("label", (20.0, top + 12.0), "never sampled");
            }
            for period in merged(lane, figures.span_ns) {
                self.period(&period, top, &name);
            }
            self.y = top + 20.0;
        }
        self.y += 6.0;
    }

    fn period(&mut self, period: &StatePeriod, top: f64, node: &str) {
        let (left, right) = self.axis.span((period.from_ns, period.until_ns), 0.8);
        let (class, letter, _) = look(period.state);
        let sealed = if period.sealed { ", sealed" } else { "" };
        let term = match period.state {
            NodeState::Down => String::new(),
            _ => format!(", term {}", period.term),
        };
        let from = period.from_ns.time();
        let length = period.until_ns.saturating_sub(period.from_ns).time();
        let title = format!("{node}: {class}{sealed}{term}, from {from} for {length}");
        self.rect(class, (left, right), (top, 16.0), &title);
        if !letter.is_empty() {
            self.rect(&format!("p-{class}"), (left, right), (top, 16.0), "");
        }
        if period.sealed {
            self.rect("seal", (left, right), (top + 11.0, 5.0), "");
            self.rect("p-sealed", (left, right), (top + 11.0, 5.0), "");
        }
        let labels = match period.state {
            NodeState::Leader => [format!("term {}", period.term), period.term.to_string()],
            NodeState::Follower => return,
            _ => [class.to_owned(), letter.to_owned()],
        };
        let fits = |label: &&String| label.len() as f64 * 6.2 + 6.0 <= right - left;
        if let Some(label) = labels.iter().find(fits) {
            let y = top + if period.sealed { 10.0 } else { 11.5 };
            self.text(&format!("in-{class}"), ((left + right) / 2.0, y), label);
        }
    }

    /// Draws the time labels, and the background: grid lines, fault lines and periods without writes.
    fn frame(&mut self, run: &Run, figures: &Figures) {
        let foot = self.y;
        self.y += 18.0;
        let [mut grid, mut outages, mut lines] = [const { String::new() }; 3];
        for (at_ns, label) in self.axis.ticks() {
            let x = self.axis.x(at_ns);
            grid += &format!("M{x} 18V{foot}");
            // The last label must not extend beyond the drawing.
            let (class, x) = match x {
                ..=1096.0 => ("tick", x),
                _ => ("tick last", WIDTH - 2.0),
            };
            self.text(class, (x, 13.0), &label);
            self.text(class, (x, foot + 10.0), &label);
        }
        for outage in &figures.outages {
            let (left, right) = self.axis.span((outage.from_ns, outage.until_ns), 1.0);
            outages += &format!("M{left} 18V{foot}H{right}V18z");
        }
        if run.history.faults.len() <= LINES_MAX {
            for fault in &run.history.faults {
                lines += &format!("M{} 20V{foot}", self.axis.x(fault.from_ns));
            }
        }
        let mut elections = String::new();
        if figures.leader_changes.len() <= LINES_MAX {
            for change in &figures.leader_changes {
                elections += &format!("M{} 20V{foot}", self.axis.x(change.at_ns));
            }
        }
        self.path("election", elections);
        for (class, d) in [("grid", grid), ("outage", outages), ("strike", lines)] {
            let (class, kind) = (class.to_owned(), Kind::Path(d));
            self.behind.push(Shape { class, kind });
        }
    }
}

fn text_at(class: &str, (x, y): (f64, f64), text: &str) -> Shape {
    let (x, y, text) = (tenth(x), tenth(y), text.to_owned());
    Shape { class: class.to_owned(), kind: Kind::Text { x, y, text } }
}

/// Describes a fault in a tooltip.
fn describe(run: &Run, fault: &Fault) -> String {
    let mut text = fault.kind.short(60);
    if !fault.nodes.is_empty() {
        text += &format!(" on {}", run.node_names(&fault.nodes));
    }
    if fault.hit_leader {
        text += " (the leader)";
    }
    text += &format!(", at {}", fault.from_ns.time());
    text += &match fault.until_ns {
        Some(until_ns) => format!(" for {}", until_ns.saturating_sub(fault.from_ns).time()),
        None => ", not healed".to_owned(),
    };
    if !fault.verified {
        text += "; no effect observed";
    }
    if !fault.detail.is_empty() {
        text += &format!("; {}", fault.detail.short(120));
    }
    text
}

/// Class and letter of a state, and its priority if several share a column.
const fn look(state: NodeState) -> (&'static str, &'static str, u8) {
    match state {
        NodeState::Follower => ("follower", "", 0),
        NodeState::Learner => ("learner", "N", 1),
        NodeState::Candidate => ("candidate", "C", 2),
        NodeState::Down => ("down", "D", 3),
        NodeState::Leader => ("leader", "", 4),
        NodeState::Quarantined => ("quarantined", "Q", 5),
    }
}

/// The periods to draw.
fn merged(lane: &NodeTimeline, span_ns: u64) -> Vec<StatePeriod> {
    if lane.periods.len() <= PERIODS_MAX {
        return lane.periods.clone();
    }
    let column_ns = span_ns.div_ceil(PERIODS_MAX as u64);
    let column = |from_ns| {
        let until_ns = from_ns + column_ns;
        let inside = |one: &&StatePeriod| one.from_ns < until_ns && one.until_ns > from_ns;
        let periods = lane.periods.iter().filter(inside);
        let worst = periods.max_by_key(|one| (look(one.state).2, one.sealed))?;
        Some(StatePeriod { from_ns, until_ns, ..*worst })
    };
    let columns: Vec<StatePeriod> =
        (0..PERIODS_MAX as u64).filter_map(|n| column(n * column_ns)).collect();
    let equal = columns.chunk_by(StatePeriod::is_like);
    let joined = equal
        .filter_map(|part| Some(StatePeriod { until_ns: part.last()?.until_ns, ..*part.first()? }));
    joined.collect()
}
