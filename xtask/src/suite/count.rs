//! Counts verdicts.

use std::fmt;

use super::runner::{Finished, Verdict};

/// Numbers of tests.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: usize,
    /// The IDs of the tests that failed.
    pub(crate) failed: Vec<String>,
    /// The tests that could not run here, each with the reason.
    pub(crate) skipped: Vec<String>,
}

impl Count {
    pub(super) fn add(&mut self, finished: &Finished) {
        let id = finished.test.id();
        match &finished.verdict {
            Verdict::Passed => self.passed += 1,
            Verdict::Failed(_) => self.failed.push(id),
            Verdict::Needs(program) => self.skipped.push(format!("{id}: it needs {program}")),
            Verdict::Unsupported(reason) => self.skipped.push(format!("{id}: {reason}")),
        }
    }

    pub(super) const fn total(&self) -> usize {
        self.passed + self.failed.len() + self.skipped.len()
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for id in &self.skipped {
            writeln!(f, "skipped: {id}")?;
        }
        for id in &self.failed {
            writeln!(f, "failed: cargo xtask test {id}")?;
        }
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())?;
        if !self.skipped.is_empty() {
            write!(f, ", {} skipped", self.skipped.len())?;
        }
        Ok(())
    }
}
