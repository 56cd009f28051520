//! Counts verdicts.

use std::fmt;

use super::runner::{Finished, Verdict};

const EXCERPT_LINES_MAX: usize = 5;
const EXCERPT_COLUMNS_MAX: usize = 400;

/// Numbers of tests.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) passed: usize,
    /// The IDs of the tests that failed, each with its [`excerpt`].
    pub(crate) failed: Vec<(String, String)>,
    /// The tests that could not run here, each with the reason.
    pub(crate) skipped: Vec<String>,
    /// The IDs of the tests that ran twice, because their set-up failed.
    repeated: Vec<String>,
}

impl Count {
    pub(super) fn add(&mut self, finished: &Finished) {
        let id = finished.test.id();
        self.repeated.extend(finished.setup_failed.then(|| id.clone()));
        match &finished.verdict {
            Verdict::Passed => self.passed += 1,
            Verdict::Failed(output) => self.failed.push((id, excerpt(output))),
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
        for id in &self.repeated {
            writeln!(f, "repeated after a failed set-up: {id}")?;
        }
        for (id, excerpt) in &self.failed {
            writeln!(f, "failed: cargo xtask test {id}{excerpt}")?;
        }
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())?;
        if !self.skipped.is_empty() {
            write!(f, ", {} skipped", self.skipped.len())?;
        }
        Ok(())
    }
}

/// The start of a test's last panic, or else the last line of its output. The summary repeats it,
/// because CI services keep only the end of a long log.
fn excerpt(output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !line.is_empty()).collect();
    let panic = lines.iter().rposition(|it| it.contains(" panicked at "));
    let start = panic.unwrap_or(lines.len().saturating_sub(1));
    (lines[start..].iter().take(EXCERPT_LINES_MAX))
        .take_while(|line| !line.starts_with("stack backtrace:"))
        .flat_map(|line| "\n    ".chars().chain(line.chars().take(EXCERPT_COLUMNS_MAX)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::excerpt;

    #[test]
    fn excerpt_has_the_cause_of_a_failure() {
        let nested = "a panicked at x:\nrunning\nb panicked at y:\ncause\nstack backtrace:\n0: f";
        assert_eq!(excerpt(nested), "\n    b panicked at y:\n    cause");
        assert_eq!(excerpt("running\n\nkilled"), "\n    killed");
        assert_eq!(excerpt(""), "");
    }
}
