//! Positions: the time axis, and fault bars with their labels in rows.

use super::{Bar, WIDTH};

/// Steps between marked times.
const STEPS_MS: [u64; 26] = [
    1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 15_000, 30_000, 60_000, 120_000,
    300_000, 600_000, 900_000, 1_800_000, 3_600_000, 7_200_000, 10_800_000, 21_600_000, 43_200_000,
];
/// Average width of a letter, slightly overestimated.
pub(super) const LETTER: f64 = 6.4;
/// Maximum number of rows of bars.
const ROWS_MAX: usize = 7;
/// Gap between a bar and its label, and between a label and the next bar.
const GAP: f64 = 4.0;

/// Rounds a position, so that the page stays small.
pub(crate) fn tenth(position: f64) -> f64 {
    (position * 10.0).round() / 10.0
}

/// A horizontal time axis.
#[derive(Clone, Copy)]
pub(crate) struct TimeAxis {
    pub(crate) from_ns: u64,
    pub(crate) span_ns: u64,
    width: f64,
    margin: f64,
}

impl TimeAxis {
    pub(crate) fn new((from_ns, until_ns): (u64, u64), width: f64, margin: f64) -> Self {
        Self { from_ns, span_ns: until_ns.saturating_sub(from_ns).max(1), width, margin }
    }

    /// The position of a time.
    pub(crate) fn x(&self, at_ns: u64) -> f64 {
        let part = at_ns.saturating_sub(self.from_ns) as f64 / self.span_ns as f64;
        tenth(self.margin + part.min(1.0) * (self.width - 2.0 * self.margin))
    }

    /// Left and right end of a period, at least `width_min` apart.
    pub(crate) fn span(&self, (from_ns, until_ns): (u64, u64), width_min: f64) -> (f64, f64) {
        let end = self.width - self.margin;
        let left = self.x(from_ns).min(end - width_min);
        (left, self.x(until_ns).max(left + width_min))
    }

    /// About a dozen times to mark, with labels.
    pub(super) fn ticks(&self) -> impl Iterator<Item = (u64, String)> + use<> {
        let least_ms = self.span_ns.div_ceil(11_000_000);
        let step_ms = STEPS_MS.into_iter().find(|step| *step >= least_ms).unwrap_or(43_200_000);
        let label = move |ms: u64| match (step_ms, ms / 1000) {
            (..200, _) => format!("{ms} ms"),
            (..1000, _) => format!("{:.1} s", ms as f64 / 1e3),
            (..15_000, s) => format!("{s} s"),
            (..1_800_000, s) => format!("{}:{:02}", s / 60, s % 60),
            (_, s) => format!("{}:{:02} h", s / 3600, s % 3600 / 60),
        };
        let last = self.span_ns / (step_ms * 1_000_000);
        (0..=last).map(move |n| (n * step_ms * 1_000_000, label(n * step_ms)))
    }
}

/// The position of a bar and its label.
pub(super) struct Place {
    pub(super) row: usize,
    /// Start and text of the label, if there is space for one.
    pub(super) label: Option<(f64, String)>,
}

/// Arranges bars, sorted by their left ends. Uses the long labels if all of them fit, else the short ones, else none.
pub(super) fn pack(bars: &[Bar<'_>]) -> Vec<Place> {
    (0..=2).find_map(|labels| arranged(bars, labels)).unwrap_or_default()
}

/// Arranges bars with the long labels (0), the short ones (1) or none, if there are enough rows. Without labels, bars may
/// overlap.
fn arranged(bars: &[Bar<'_>], labels: usize) -> Option<Vec<Place>> {
    // The end of the last element in each row.
    let mut ends: Vec<f64> = Vec::new();
    let mut places = Vec::new();
    for bar in bars {
        let ((left, right), label) = (bar.span, bar.labels.get(labels));
        let width = label.map_or(0.0, |label| label.chars().count() as f64 * LETTER);
        // The label is inside the bar, else to the right of it, or to the left at the right edge.
        let (from, until, at) = if label.is_none() || right - left >= width + 2.0 * GAP {
            (left, right, left + GAP)
        } else if right + GAP + width <= WIDTH {
            (left, right + GAP + width, right + GAP)
        } else {
            let at = (left - GAP - width).max(0.0);
            (at, right, at)
        };
        let mut row = ends.iter().position(|end| end + GAP <= from);
        if row.is_none() && ends.len() < ROWS_MAX {
            ends.push(0.0);
            row = Some(ends.len() - 1);
        }
        if row.is_none() && label.is_none() {
            row = (0..ROWS_MAX).min_by(|a, b| ends[*a].total_cmp(&ends[*b]));
        }
        let row = row?;
        ends[row] = ends[row].max(until);
        places.push(Place { row, label: label.map(|label| (at, label.clone())) });
    }
    Some(places)
}
