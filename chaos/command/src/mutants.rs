//! Results of the seeded bugs, as `cargo xtask sim --mutant all --json` prints them: one JSON object per line.

use anyhow::{Context, Result};
use holdfast_check::{MUTANTS, Mutant};
use holdfast_report::MutantRow;
use std::fs;
use std::path::Path;

/// Reads the results. Seeded bugs without one are added as not tested, so that an incomplete search is noticed.
/// An error does not repeat the content, because it may be secret.
pub(crate) fn read(path: &Path) -> Result<Vec<MutantRow>> {
    let text = fs::read_to_string(path)?;
    let rows: Option<Vec<MutantRow>> =
        text.lines().map(|line| serde_json::from_str(line).ok()).collect();
    let rows = rows.context("it is not a result of `cargo xtask sim --mutant all --json`")?;
    let row_of = |mutant: &Mutant| {
        let row = rows.iter().find(|row| row.name == mutant.name && row.checker == mutant.checker);
        row.cloned().unwrap_or_else(|| MutantRow {
            name: mutant.name.to_owned(),
            checker: mutant.checker.to_owned(),
            killed: false,
            seed: None,
            seeds: 0,
        })
    };
    Ok(MUTANTS.iter().map(row_of).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_results_are_added_as_not_tested() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mutants.ndjson");
        let found =
            r#"{"mutant":"nonce-reused","checker":"nonces","killed":true,"seed":3,"seeds":5}"#;
        fs::write(&path, found).unwrap();
        let rows = read(&path).unwrap();
        assert_eq!(rows.len(), MUTANTS.len());
        let (tested, others): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.seeds > 0);
        assert_eq!((tested.len(), tested[0].seed), (1, Some(3)));
        assert!(others.iter().all(|row| !row.killed));
        fs::write(&path, format!("{found}\nhvs.secret")).unwrap();
        let error = format!("{:#}", read(&path).unwrap_err());
        assert!(!error.contains("hvs"), "{error}");
    }
}
