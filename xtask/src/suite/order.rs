//! Keeps the cores busy: long tests start first, and those that mostly wait run beside the others. The times of earlier runs are in the cache.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::runner::{Finished, Verdict};

const FILE: &str = "test-times.json";

/// The elapsed and the processor milliseconds of each test, by its ID.
#[derive(Default)]
pub(super) struct PastTimes(BTreeMap<String, [u128; 2]>);

impl PastTimes {
    /// Without a readable file, only the order suffers.
    pub(super) fn read(cache: &Path) -> Self {
        let text = fs::read(cache.join(FILE)).unwrap_or_default();
        Self(serde_json::from_slice(&text).unwrap_or_default())
    }

    /// The key to sort by. Unknown tests go first, from the end of the alphabet, where the system tests are.
    pub(super) fn rank(&self, id: String) -> Reverse<(u128, String)> {
        Reverse((self.0.get(&id).map_or(u128::MAX, |[took, _]| *took), id))
    }

    /// Whether the test took over a second, and computed for less than a third of that.
    fn mostly_waits(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|&[took, computed]| took > 1000 && computed * 3 < took)
    }

    /// Whether the tests with these IDs may run at once. There is a place for each job, and half as many more for tests
    /// that mostly wait.
    pub(super) fn fit(&self, ids: &[String], jobs: usize) -> bool {
        let busy = ids.iter().filter(|id| !self.mostly_waits(id)).count();
        let contends =
            |(at, one): (usize, &String)| ids[..at].iter().any(|other| contend(one, other));
        busy <= jobs && ids.len() <= jobs + jobs / 2 && !ids.iter().enumerate().any(contends)
    }

    pub(super) fn update(cache: &Path, finished: &[Finished]) -> Result<()> {
        let Self(mut times) = Self::read(cache);
        let passed = finished.iter().filter(|it| it.verdict == Verdict::Passed);
        times.extend(
            passed.map(|it| (it.test.id(), [it.took, it.computed].map(|time| time.as_millis()))),
        );
        fs::write(cache.join(FILE), serde_json::to_vec(&times)?)
            .context("cannot write to the cache")
    }
}

/// Whether the tests with these IDs must not run at once. Under root, Chromium raises its priority, and starves a load
/// test that waits for a number of operations. Kubernetes with five nodes needs the whole machine.
fn contend(one: &str, other: &str) -> bool {
    let is_either = |kind: &str| one.starts_with(kind) || other.starts_with(kind);
    is_either("system ui::") && is_either("workload --integration ")
        || is_either("system kubernetes::pods::")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_contends_with_load_and_pods_with_all() {
        let (browser, load) = ("system ui::a", "workload --integration b");
        assert!(contend(browser, load) && contend(load, browser));
        assert!(!contend(browser, browser) && !contend(load, "system cli::c"));
        assert!(contend(load, "system kubernetes::pods::d"));
    }

    #[test]
    fn only_a_test_that_mostly_waits_gets_an_extra_place() {
        let times = [("busy", [5000, 4000]), ("waits", [5000, 100])];
        let times = PastTimes(times.map(|(id, times)| (id.to_owned(), times)).into());
        let fit = |ids: &str, jobs| {
            let ids: Vec<String> = ids.split(' ').map(str::to_owned).collect();
            times.fit(&ids, jobs)
        };
        assert!(fit("busy new waits", 2) && fit("waits", 1));
        assert!(!fit("busy busy new", 2) && !fit("busy waits waits waits", 2));
        assert!(!fit("busy waits", 1));
    }

    #[test]
    fn unknown_and_long_tests_go_first() {
        let cache = tempfile::tempdir().unwrap();
        fs::write(cache.path().join(FILE), r#"{"short": [1, 1], "long": [900, 9]}"#).unwrap();
        let times = PastTimes::read(cache.path());
        let mut ids = ["short", "long", "new"];
        ids.sort_by_key(|id| times.rank((*id).to_owned()));
        assert_eq!(ids, ["new", "long", "short"]);
    }
}
