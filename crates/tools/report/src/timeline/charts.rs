//! Charts of throughput, latency and staleness.

use std::collections::BTreeMap;

use super::layout::tenth;
use super::{CONSISTENCIES, Timeline, WIDTH, text_at};
use crate::figures::{Figures, Read};

const HEIGHT: f64 = 92.0;
/// Marks that are closer than this are drawn as one.
const MARK_GRID: f64 = 4.0;

impl Timeline {
    /// Starts a chart: title, unit, grid lines and their labels. `place` maps a value to 0 at the bottom up to 1 at the top.
    /// Returns the vertical position of a value.
    fn chart(
        &mut self,
        [title, unit]: [&str; 2],
        ticks: &[f64],
        label: fn(f64) -> String,
        place: impl Fn(f64) -> f64 + 'static,
    ) -> Box<dyn Fn(f64) -> f64> {
        let top = self.y + 14.0;
        let y = move |value| tenth(top + HEIGHT * (1.0 - place(value).clamp(0.0, 1.0)));
        self.name("head", top + 6.0, title);
        self.name("unit", top + 20.0, unit);
        let mut grid = String::new();
        let mut free = f64::INFINITY;
        for &tick in ticks {
            let y = y(tick);
            grid += &format!("M0 {y}H{WIDTH}");
            if free - y >= 12.0 {
                self.names.push(text_at("tick", (146.0, y + 3.5), &label(tick)));
                free = y;
            }
        }
        self.path("grid", grid);
        self.y = top + HEIGHT + 10.0;
        Box::new(y)
    }

    /// Successful operations per second, with failed ones on top.
    pub(super) fn throughput(&mut self, figures: &Figures) {
        let rates = figures.intervals.iter().map(|one| {
            let length_ns = one.until_ns.min(figures.span_ns) - one.from_ns;
            let rate = |number: u64| number as f64 * 1e9 / length_ns as f64;
            (one, rate(one.acknowledged), rate(one.acknowledged + one.failed))
        });
        let highest = rates.clone().map(|(_, _, all)| all).fold(0.0, f64::max);
        if highest <= 0.0 {
            return;
        }
        let max = nice_above(highest);
        let names = ["Throughput", "operations/s"];
        let y = self.chart(names, &[0.0, max / 2.0, max], number, move |rate| rate / max);
        let [mut acknowledged, mut failed] = [const { String::new() }; 2];
        for (interval, good, all) in rates {
            let [left, right] = [interval.from_ns, interval.until_ns].map(|ns| self.axis.x(ns));
            let [foot, middle, top] = [0.0, good, all].map(&y);
            if good > 0.0 {
                acknowledged += &format!("M{left} {foot}V{middle}H{right}V{foot}z");
            }
            if all > good {
                failed += &format!("M{left} {middle}V{top}H{right}V{middle}z");
            }
        }
        self.path("acked", acknowledged);
        self.path("failed", failed.clone());
        self.path("p-failed", failed);
    }

    /// Latency: median as a line, up to the 99th percentile as a band, maximum as marks.
    pub(super) fn latency(&mut self, figures: &Figures) {
        let latencies = figures.intervals.iter().map(|one| &one.latency);
        let least = latencies.clone().filter_map(|one| one.p50).min();
        let most = latencies.filter_map(|one| one.max).max();
        let (Some(least), Some(most)) = (least, most) else {
            return;
        };
        let min = 10_f64.powf((least as f64).max(1.0).log10().floor());
        let max = 10_f64.powf((most as f64).max(1.0).log10().ceil()).max(min * 10.0);
        let place = move |ns: f64| (ns.max(min) / min).ln() / (max / min).ln();
        let y = self.chart(["Latency", "log scale"], &decades(min, max), time, place);
        let [mut band, mut line, mut marks] = [const { String::new() }; 3];
        let mut joined = false;
        for interval in &figures.intervals {
            let [Some(p50), Some(p99), Some(max)] = interval.latency.all() else {
                joined = false;
                continue;
            };
            let [left, right] = [interval.from_ns, interval.until_ns].map(|ns| self.axis.x(ns));
            let [low, high, top] = [p50, p99, max].map(|ns| y(ns as f64));
            band += &format!("M{left} {low}V{high}H{right}V{low}z");
            line += &match joined {
                true => format!("V{low}H{right}"),
                false => format!("M{left} {low}H{right}"),
            };
            joined = true;
            if max > p99 {
                marks += &format!("M{left} {top}H{right}");
            }
        }
        self.path("band", band);
        self.path("max", marks);
        self.path("p50", line);
    }

    /// Staleness of reads. All reads at the same position are one mark, whose shade depends on their number.
    pub(super) fn reads(
        &mut self,
        figures: &Figures,
        names: [&str; 2],
        value: fn(&Read) -> Option<u64>,
    ) {
        let most = figures.reads.iter().filter_map(value).max().unwrap_or(0);
        if most == 0 {
            return;
        }
        let max = nice_above(most as f64);
        let mut ticks = vec![0.0];
        ticks.extend(decades(10.0, max));
        if ticks.last().is_some_and(|last| max >= last * 2.5) {
            ticks.push(max);
        }
        let y = self.chart(names, &ticks, number, move |value| value.ln_1p() / max.ln_1p());
        let top = y(max);
        for (kind, consistency) in CONSISTENCIES.iter().enumerate() {
            let mut marks: BTreeMap<String, u64> = BTreeMap::new();
            let reads = figures.reads.iter().filter(|one| one.consistency == *consistency);
            for (read, value) in reads.filter_map(|one| Some((one, value(one)?))) {
                let on_grid = |position: f64| (position / MARK_GRID).round() * MARK_GRID;
                // Marks of different consistency levels are shifted so that they do not overlap.
                let x = on_grid(self.axis.x(read.at_ns)) + kind as f64 - 1.5;
                let y = top + on_grid(y(value as f64) - top);
                *marks.entry(mark(kind, x, y)).or_default() += 1;
            }
            let most = marks.values().copied().max().unwrap_or(0);
            let [mut few, mut some, mut many] = [const { String::new() }; 3];
            for (mark, reads) in marks {
                match reads {
                    _ if reads * 2 > most => many += &mark,
                    _ if reads * 6 > most => some += &mark,
                    _ => few += &mark,
                }
            }
            for (class, path) in [("few", few), ("some", some), ("many", many)] {
                self.path(&format!("mark m{kind} {class}"), path);
            }
        }
    }
}

/// Each consistency level has its own shape: square, cross, diamond, triangle.
pub(super) fn mark(kind: usize, x: f64, y: f64) -> String {
    let at = |dx: f64, dy: f64| format!("M{} {}", tenth(x + dx), tenth(y + dy));
    match kind {
        0 => at(-1.7, -1.7) + "h3.4v3.4h-3.4z",
        1 => at(-2.0, 0.0) + "h4" + &at(0.0, -2.0) + "v4",
        2 => at(0.0, -2.6) + "l2.6 2.6l-2.6 2.6l-2.6-2.6z",
        _ => at(0.0, -2.6) + "l2.6 4.4h-5.2z",
    }
}

/// The next round number above a value.
fn nice_above(value: f64) -> f64 {
    let decade = 10_f64.powf(value.max(1e-9).log10().floor());
    let factors = [1.0, 1.2, 1.6, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0];
    let factor = factors.into_iter().find(|factor| factor * decade >= value * 0.999_999);
    factor.unwrap_or(10.0) * decade
}

fn decades(from: f64, until: f64) -> Vec<f64> {
    let decades = std::iter::successors(Some(from), |last| Some(last * 10.0));
    decades.take_while(|tick| *tick <= until * 1.001).collect()
}

/// The label of a number.
fn number(value: f64) -> String {
    match value {
        1e6.. => format!("{}M", tenth(value / 1e6)),
        1e3.. => format!("{}k", tenth(value / 1e3)),
        _ => tenth(value).to_string(),
    }
}

/// The label of a power of ten in nanoseconds.
fn time(ns: f64) -> String {
    match ns {
        1e9.. => format!("{:.0} s", ns / 1e9),
        1e6.. => format!("{:.0} ms", ns / 1e6),
        1e3.. => format!("{:.0} µs", ns / 1e3),
        _ => format!("{ns:.0} ns"),
    }
}
