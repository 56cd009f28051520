//! Starts long tests first, so that no core is idle at the end. The times of earlier runs are in the cache.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::runner::{Finished, Verdict};

const FILE: &str = "test-milliseconds.json";

/// Milliseconds by the ID of the test.
pub(super) struct PastTimes(BTreeMap<String, u128>);

impl PastTimes {
    /// Without a readable file, only the order suffers.
    pub(super) fn read(cache: &Path) -> Self {
        let text = fs::read(cache.join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// The key to sort by. Unknown tests go first, from the end of the alphabet, where the system tests are.
    pub(super) fn rank(&self, id: String) -> Reverse<(u128, String)> {
        Reverse((self.0.get(&id).copied().unwrap_or(u128::MAX), id))
    }

    pub(super) fn update(cache: &Path, finished: &[Finished]) -> Result<()> {
        let Self(mut times) = Self::read(cache);
        let passed = finished.iter().filter(|it| it.verdict == Verdict::Passed);
        times.extend(passed.map(|it| (it.test.id(), it.took.as_millis())));
        fs::write(cache.join(FILE), serde_json::to_vec(&times)?)
            .context("cannot write to the cache")
    }
}

/// Whether the tests with these IDs must not run at once. Under root, Chromium raises its priority, and starves a load
/// test that waits for a number of operations.
pub(super) fn contend(one: &str, other: &str) -> bool {
    ["system ui::", "workload --integration "]
        .iter()
        .all(|kind| one.starts_with(kind) || other.starts_with(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_browser_and_a_load_test_contend() {
        let (browser, load) = ("system ui::a", "workload --integration b");
        assert!(contend(browser, load) && contend(load, browser));
        assert!(!contend(browser, browser) && !contend(load, "system cli::c"));
    }

    #[test]
    fn unknown_and_long_tests_go_first() {
        let cache = tempfile::tempdir().unwrap();
        fs::write(cache.path().join(FILE), r#"{"short": 1, "long": 900}"#).unwrap();
        let times = PastTimes::read(cache.path());
        let mut ids = ["short", "long", "new"];
        ids.sort_by_key(|id| times.rank((*id).to_owned()));
        assert_eq!(ids, ["new", "long", "short"]);
    }
}
