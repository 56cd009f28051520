//! Divides the tests between `cargo xtask test` and `cargo xtask ci`.
//!
//! Invariant: the second part is whatever did not pass in the first, so together they are the whole list.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::build::Test;
use super::runner::{Finished, Verdict};

/// The tests that start real servers or simulate whole clusters, by the start of their IDs.
const WITH_CLUSTERS: [&str; 9] = [
    "chaos --integration gameday::",
    "instructions ",
    "sim --bin commands::tests::inconclusive_run",
    "sim --bin commands::tests::passing_replay",
    "sim --bin commands::tests::sweep_",
    "sim --bin output::tests::json_",
    "sim --integration ",
    "system ",
    "workload --integration ",
];
/// Those of them that `cargo xtask test` runs.
const MAIN_JOB: [&str; 13] = [
    // The tutorial
    "system manual::",
    // Failover
    "system durability::",
    "system upgrade::",
    // Unsealing
    "system ceremonies::",
    "system lifecycle::",
    "system secrecy::",
    // Restore
    "system snapshots::state_is_restored",
    "system snapshots::clients_of_a_lost_cluster",
    // The stored formats
    "system format0::migrated_node_answers",
    "system formats::",
    "system releases::",
    // Simulated seeds
    "sim --integration correct_clusters_pass",
    "sim --integration loss_of_the_leaders_region",
];

/// Whether `cargo xtask test` starts a test. One that turns out to need another program is left to CI too.
pub(super) fn is_in_first_part(id: &str) -> bool {
    let is_among = |starts: &[&str]| starts.iter().any(|start| id.starts_with(start));
    !is_among(&WITH_CLUSTERS) || is_among(&MAIN_JOB)
}

/// Fails if a renamed test has left one of the lists.
pub(super) fn check_lists(all: &[Test]) -> Result<()> {
    let ids: Vec<String> = all.iter().map(Test::id).collect();
    for start in WITH_CLUSTERS.iter().chain(&MAIN_JOB) {
        let is_used = ids.iter().any(|id| id.starts_with(start));
        ensure!(
            is_used,
            "no test starts with `{start}`; correct it in {}",
            file!()
        );
    }
    Ok(())
}

/// Identifies a test and the builds of its binary and of the server, so that a pass counts only for the same code.
fn line(test: &Test, server: &Path) -> Result<String> {
    let built = |path: &Path| {
        let file = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
        anyhow::Ok(format!("{}.{}", file.mtime(), file.mtime_nsec()))
    };
    Ok(format!(
        "{} {} {}\n",
        test.id(),
        built(&test.binary.path)?,
        built(server)?
    ))
}

/// Writes down which tests passed in the first part.
pub(super) fn record(file: &Path, finished: &[Finished], server: &Path) -> Result<()> {
    let passed = finished.iter().filter(|it| it.verdict == Verdict::Passed);
    let lines: String = passed
        .map(|it| line(&it.test, server))
        .collect::<Result<_>>()?;
    fs::write(file, lines).with_context(|| format!("cannot write {}", file.display()))
}

/// The tests that are not recorded as passed.
pub(super) fn second_part(file: &Path, all: &[Test], server: &Path) -> Result<Vec<Test>> {
    let recorded = fs::read_to_string(file).unwrap_or_default();
    let recorded: BTreeSet<&str> = recorded.split_inclusive('\n').collect();
    let mut rest = Vec::new();
    for test in all {
        if !recorded.contains(&*line(test, server)?) {
            rest.push(test.clone());
        }
    }
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::sync::Arc;
    use std::time::{Duration, UNIX_EPOCH};

    use super::super::build::TestBinary;
    use super::*;
    use crate::workspace::TargetKind;

    #[test]
    fn second_part_is_all_that_did_not_pass_with_the_same_binaries() {
        let home = tempfile::tempdir().unwrap();
        let [file, server, path] = ["record", "server", "tests"].map(|it| home.path().join(it));
        let programs = [&server, &path].map(|it| File::create(it).unwrap());
        let binary = Arc::new(TestBinary {
            name: "store".to_owned(),
            kind: TargetKind::Integration,
            path,
            directory: home.path().to_owned(),
        });
        let all = ["passed", "failed", "needs", "unsupported", "left"].map(|name| Test {
            binary: Arc::clone(&binary),
            name: name.to_owned(),
            is_ignored: false,
        });
        let verdicts = [
            Verdict::Passed,
            Verdict::Failed(String::new()),
            Verdict::Needs(String::new()),
            Verdict::Unsupported(String::new()),
        ];
        let took = Duration::ZERO;
        let finished = all.iter().cloned().zip(verdicts);
        let finished = finished.map(|(test, verdict)| Finished {
            test,
            verdict,
            took,
            computed: took,
            setup_failed: false,
        });
        let finished: Vec<Finished> = finished.collect();
        let rest = || -> Vec<String> {
            let rest = second_part(&file, &all, &server).unwrap();
            rest.into_iter().map(|test| test.name).collect()
        };
        assert_eq!(rest().len(), all.len());
        for program in programs {
            record(&file, &finished, &server).unwrap();
            assert_eq!(rest(), ["failed", "needs", "unsupported", "left"]);
            program.set_modified(UNIX_EPOCH).unwrap();
            assert_eq!(rest().len(), all.len());
        }
        assert!(check_lists(&all).is_err());
    }
}
