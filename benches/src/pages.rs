//! Writes the figures of `benches/results.json` into the manual.
//!
//! A page has `<!-- measured: TITLE -->…<!-- end -->` for a table, and `TITLE; ROW; COLUMN` there for one figure.

use crate::results::BenchResults;
use anyhow::{Context as _, bail};
use std::fs;
use std::path::{Path, PathBuf};

const RESULTS: &str = "benches/results.json";
const PAGES: [&str; 2] = ["docs/internals/benchmarks.md", "README.md"];
const START: &str = "<!-- measured: ";
const END: &str = "<!-- end -->";

/// Stores a run in the checkout at `root`, and rewrites the pages.
pub(crate) fn publish(root: &Path, run: &BenchResults) -> anyhow::Result<()> {
    let mut results = stored(root)?;
    results.update(run);
    // First, so that a mistake in a page loses no measurement.
    fs::write(root.join(RESULTS), serde_json::to_string_pretty(&results)? + "\n")?;
    for (path, text) in rewritten(root, &results)? {
        fs::write(path, text)?;
    }
    Ok(())
}

fn stored(root: &Path) -> anyhow::Result<BenchResults> {
    let text = fs::read(root.join(RESULTS)).context(RESULTS)?;
    serde_json::from_slice(&text).context(RESULTS)
}

fn rewritten(root: &Path, results: &BenchResults) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let rewrite = |page| {
        let path = root.join(page);
        let text = fill(&fs::read_to_string(&path).context(page)?, results).context(page)?;
        Ok((path, text))
    };
    PAGES.into_iter().map(rewrite).collect()
}

fn fill(page: &str, results: &BenchResults) -> anyhow::Result<String> {
    let mut parts = page.split(START);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").context("a comment is not closed")?;
        let (_, rest) = rest.split_once(END).with_context(|| format!("`{name}` has no `{END}`"))?;
        let labels: Vec<&str> = name.split("; ").collect();
        let table = results.tables().iter().find(|table| table.title == labels[0]);
        let text = match (table, &labels[1..]) {
            (Some(table), []) => table.markdown(),
            (Some(table), [row, column]) => table.figure(row, column).context(name.to_owned())?,
            _ => bail!("{RESULTS} has no `{name}`"),
        };
        filled.extend([START, name, " -->", &text, END, rest]);
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_the_stored_figures() {
        let root = Path::new("..");
        let results = stored(root).unwrap();
        let pages = rewritten(root, &results).unwrap();
        for (path, text) in &pages {
            assert!(
                fs::read_to_string(path).unwrap() == *text,
                "{} differs from {RESULTS}; run `cargo run -p holdfast-benches -- --only nothing --publish`",
                path.display()
            );
        }
        for table in results.tables() {
            assert!(pages[0].1.contains(&table.markdown()), "`{}` is not shown", table.title);
        }
    }

    #[test]
    fn edited_figure_is_replaced_and_unknown_one_refused() {
        let mut results = BenchResults::default();
        results.table("t").add("r", &[("c", 0.49)]);
        let page = |name, value| format!("a {START}{name} -->{value}{END} b");
        assert_eq!(fill(&page("t; r; c", "0.84"), &results).unwrap(), page("t; r; c", "0.49"));
        for name in ["u", "t; r", "t; r; d"] {
            assert!(fill(&page(name, "1"), &results).is_err(), "{name}");
        }
    }
}
