//! The samples of all figures, and their tables.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// What a run has measured, or the content of `benches/results.json`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BenchResults(Vec<ResultTable>);

/// Figures of one run.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ResultTable {
    pub(crate) title: String,
    /// The programs and the machine.
    sources: Vec<String>,
    figures: Vec<SampledFigure>,
}

#[derive(Clone, Serialize, Deserialize)]
struct SampledFigure {
    row: String,
    column: String,
    /// One for each round.
    samples: Vec<f64>,
}

impl BenchResults {
    /// The table with this title, which is created if necessary.
    pub(crate) fn table(&mut self, title: &str) -> &mut ResultTable {
        match self.0.iter().position(|table| table.title == title) {
            Some(at) => &mut self.0[at],
            None => self.0.push_mut(ResultTable {
                title: title.to_owned(),
                sources: Vec::new(),
                figures: Vec::new(),
            }),
        }
    }

    pub(crate) fn tables(&self) -> &[ResultTable] {
        &self.0
    }

    /// Names what all tables were measured with.
    pub(crate) fn measured_with(&mut self, source: &str) {
        for table in &mut self.0 {
            table.sources.insert(0, source.to_owned());
        }
    }

    /// Replaces whole tables, so that none mixes runs.
    pub(crate) fn update(&mut self, newer: &Self) {
        for table in &newer.0 {
            self.table(&table.title).clone_from(table);
        }
    }

    pub(crate) fn markdown(&self) -> String {
        let tables: Vec<_> = self.0.iter().map(ResultTable::markdown).collect();
        tables.concat()
    }
}

impl ResultTable {
    /// Adds a sample to each of these columns of a row.
    pub(crate) fn add(&mut self, row: &str, cells: &[(&str, f64)]) {
        for &(column, sample) in cells {
            assert!(sample.is_finite(), "{row}, {column}: nothing was measured");
            match self.figures.iter_mut().find(|it| it.row == row && it.column == column) {
                Some(figure) => figure.samples.push(sample),
                None => self.figures.push(SampledFigure {
                    row: row.to_owned(),
                    column: column.to_owned(),
                    samples: vec![sample],
                }),
            }
        }
    }

    /// Names the version of another program in the table.
    pub(crate) fn beside(&mut self, version: String) {
        self.sources.push(version);
    }

    /// The median, and the range if the samples differ.
    pub(crate) fn figure(&self, row: &str, column: &str) -> anyhow::Result<String> {
        let figure = self
            .figures
            .iter()
            .find(|it| it.row == row && it.column == column && !it.samples.is_empty());
        let mut all = figure.context("there is no such figure")?.samples.clone();
        all.sort_unstable_by(f64::total_cmp);
        let last = all.len() - 1;
        let [lowest, median, highest] =
            [all[0], all[last / 2].midpoint(all[all.len() / 2]), all[last]].map(two_digits);
        Ok(if lowest == highest { median } else { format!("{median} ({lowest}–{highest})") })
    }

    fn labels(&self, of: fn(&SampledFigure) -> &str) -> Vec<&str> {
        let mut labels = Vec::new();
        for label in self.figures.iter().map(of) {
            if !labels.contains(&label) {
                labels.push(label);
            }
        }
        labels
    }

    pub(crate) fn markdown(&self) -> String {
        let columns = self.labels(|it| &it.column);
        let mut lines = vec![
            format!("| {} | {} |", self.title, columns.join(" | ")),
            format!("|---|{}", "--:|".repeat(columns.len())),
        ];
        for row in self.labels(|it| &it.row) {
            let cells: Vec<_> =
                columns.iter().map(|column| self.figure(row, column).unwrap_or_default()).collect();
            lines.push(format!("| {row} | {} |", cells.join(" | ")));
        }
        let samples = self.figures.iter().map(|it| it.samples.len()).max().unwrap_or(0);
        format!("\n\n{}\n\n<sub>n={samples}; {}</sub>\n", lines.join("\n"), self.sources.join("; "))
    }
}

/// More digits would be noise.
fn two_digits(number: f64) -> String {
    let rounded: f64 = format!("{number:.1e}").parse().expect("it was just printed");
    rounded.to_string()
}

/// The order in which a round measures `count` things. The speed of a shared machine changes from minute to minute, and each
/// phase pays for the compactions of the one before, so every other round goes backward.
pub(crate) fn turns(round: u32, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |at| if round.is_multiple_of(2) { at } else { count - 1 - at })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figure_is_the_median_and_the_range_to_two_digits() {
        for (samples, expected) in [
            (&[0.84, 0.49, 0.751, 2.0, 0.6][..], "0.75 (0.49–2)"),
            (&[7_606.0, 9_990.0], "8800 (7600–10000)"),
            (&[0.0, 3.0, 0.0], "0 (0–3)"),
            (&[181.0, 179.0], "180"),
        ] {
            let mut results = BenchResults::default();
            for sample in samples {
                results.table("t").add("r", &[("c", *sample)]);
            }
            assert_eq!(results.table("t").figure("r", "c").unwrap(), expected);
        }
    }

    #[test]
    fn newer_run_replaces_only_its_own_tables_and_all_of_each() {
        let (mut stored, mut newer) = (BenchResults::default(), BenchResults::default());
        stored.table("kept").add("r", &[("a", 1.0)]);
        stored.table("again").add("r", &[("a", 1.0), ("b", 1.0)]);
        newer.table("again").add("r", &[("a", 2.0)]);
        stored.update(&newer);
        assert_eq!(stored.table("kept").figure("r", "a").unwrap(), "1");
        assert_eq!(stored.table("again").figure("r", "a").unwrap(), "2");
        assert!(stored.table("again").figure("r", "b").is_err());
    }
}
