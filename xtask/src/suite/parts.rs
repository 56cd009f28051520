//! Divides the tests between `cargo xtask test`, `cargo xtask ci` and `cargo xtask ci --interop`.
//!
//! Invariant: the second part is whatever neither passed in the first nor is listed for the third, so together they are
//! the whole list. The lists hold the starts of test IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::build::Test;
use super::runner::{Finished, Verdict};

/// The names that `cargo xtask test` leaves wholly to CI: the system tests, and the check of generated code.
const LEFT_NAMES: [&str; 3] = ["instructions", "proto", "system"];
/// The other targets that `cargo xtask test` does not compile. Each has only the smaller share of its crate's tests, and
/// a library's unit tests take as long to compile as the library.
const LEFT_TARGETS: &[&str] = &[
    "auth --lib ",
    "backup --lib ",
    "barrier --lib ",
    "chaos --integration ",
    "cli --integration ",
    "client --lib ",
    "engines --lib ",
    "machine --lib ",
    "membership --lib ",
    "node --integration ",
    "request --lib ",
    "sim --integration ",
    "store --lib ",
    "transport --lib ",
    "workload --integration ",
];
/// The tests that `cargo xtask test` does not run, because each takes over two processor seconds. See
/// `target/xtask-logs/test-seconds.log`.
const SLOW: &[&str] = &[
    "backup --integration continuous::failing_destination_gets_a_bounded_queue",
    "barrier --integration schema::comparison::stored_types_have_the_pinned_layout",
    "consensus --lib tests::gossip::time_runs_on_when_non_voters_outvote",
    "engines --integration kv_v2::model::engine_agrees_with_model",
    "engines --integration pki::crl::expired_revocations_hide_no_others",
    "engines --integration pki::issuers::five_thousand_issuers",
    "gameday --lib steps::tests::every_built_in_step_fails_in_its_bad_state",
    "holdfast --integration vault_link::scripts_for_vault_run_unchanged",
    "node --lib config::descriptors::tests::all_listeners_fit_below_the_ceiling",
    "request --integration features::audit::canaries_are_in_no_record",
    "request --integration pipeline::long_lists::anomalies_and_incidents_cover",
    "request --integration pipeline::long_lists::incident_covers_all_mounts",
    "scan --lib scanner::tests::long_line_full_of_keywords",
    "sim --bin commands::tests::inconclusive_run",
    "sim --bin commands::tests::passing_replay",
    "sim --bin commands::tests::sweep_",
    "sim --bin output::tests::json_",
    "sim --lib run::tests::healing_waits_for_a_sync",
    "smoke manual::commands_and_flags_exist",
    "transport --integration contract::streams::quic::slow_reader",
];
/// The tests that need one of [`crate::install::INTEROP_PROGRAMS`].
const INTEROP: &[&str] = &[
    "chaos --integration agent::",
    "chaos --integration azurite::",
    "chaos --integration plugin::",
    "system chart::",
    "system generated_clients::",
    "system go_client::",
    "system hvac::",
    "system kubernetes::pods::",
    "system kubernetes::secrets_reach_kubernetes",
    "system migrate::",
    "system oidc::browser_login_works_with_a_real_provider",
    "system operations::vault_monitor_",
    "system plugins::",
    "system sdk::application_",
    "system signing::cosign_",
    "system snapshots::continuous::bucket_survives_an_outage",
    "system snapshots::destinations::outside_store_",
    "system sync::secrets_are_copied_to_kubernetes",
    "system ui::",
    "system vault::decisions::",
    "system vault::encryption::",
    "system vault::routes::",
    "system vault::terraform::",
];

fn is_among(starts: &[&str], id: &str) -> bool {
    starts.iter().any(|start| id.starts_with(start))
}

fn target_name(id: &str) -> &str {
    id.split(' ').next().unwrap_or_default()
}

/// Whether `cargo xtask test` starts a test, or compiles the target whose IDs start like this. A test that turns out to
/// need another program is left to CI too.
pub(super) fn is_in_first_part(id: &str) -> bool {
    let is_listed = |starts: &&[&str]| is_among(starts, id);
    !LEFT_NAMES.contains(&target_name(id)) && ![LEFT_TARGETS, SLOW, INTEROP].iter().any(is_listed)
}

/// Whether `cargo xtask ci --interop` runs a test.
pub(super) fn is_interop(id: &str) -> bool {
    is_among(INTEROP, id)
}

/// Whether it runs a test of the target whose IDs start like this.
pub(super) fn has_interop(target: &str) -> bool {
    INTEROP.iter().any(|start| start.starts_with(target))
}

/// Checks the lists against the IDs of all tests of the workspace.
pub(super) fn check_lists(ids: &[String]) -> Result<()> {
    for start in [LEFT_TARGETS, SLOW, INTEROP].concat() {
        let is_used = ids.iter().any(|id| id.starts_with(start));
        ensure!(is_used, "no test starts with `{start}`; correct it in {}", file!());
    }
    check_shares(ids)
}

/// Fails unless the first part has most tests of every crate.
fn check_shares(ids: &[String]) -> Result<()> {
    let mut crates: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for id in ids {
        let (first, all) = crates.entry(target_name(id)).or_default();
        *first += usize::from(is_in_first_part(id));
        *all += 1;
    }
    for (name, (first, all)) in crates {
        ensure!(
            2 * first > all || LEFT_NAMES.contains(&name),
            "`cargo xtask test` runs only {first} of the {all} tests of `{name}`; take some off the lists in {}",
            file!()
        );
    }
    Ok(())
}

/// The names and modification times of files, as one number.
pub(super) fn stamp<P: AsRef<Path>>(files: &[P]) -> Result<u64> {
    let mut hasher = DefaultHasher::new();
    for path in files.iter().map(AsRef::as_ref) {
        let file = fs::symlink_metadata(path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        (path, file.mtime(), file.mtime_nsec()).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

/// Identifies a test, the build of its binary and the [`stamp`] of its other inputs. A pass counts only for the same ones.
fn line(test: &Test, inputs: u64) -> Result<String> {
    let binary = stamp(&[&test.binary.path])?;
    Ok(format!("{} {binary} {inputs}\n", test.id()))
}

/// Writes down which tests passed in the first part.
pub(super) fn record(file: &Path, finished: &[Finished], inputs: u64) -> Result<()> {
    let passed = finished.iter().filter(|it| it.verdict == Verdict::Passed);
    let lines: String = passed.map(|it| line(&it.test, inputs)).collect::<Result<_>>()?;
    fs::write(file, lines).with_context(|| format!("cannot write {}", file.display()))
}

/// The tests that are not recorded as passed.
pub(super) fn second_part(file: &Path, all: &[Test], inputs: u64) -> Result<Vec<Test>> {
    let recorded = fs::read_to_string(file).unwrap_or_default();
    let recorded: BTreeSet<&str> = recorded.split_inclusive('\n').collect();
    let mut rest = Vec::new();
    for test in all {
        if !recorded.contains(&*line(test, inputs)?) {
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
        let [file, input, path] = ["record", "input", "tests"].map(|it| home.path().join(it));
        let programs = [&input, &path].map(|it| File::create(it).unwrap());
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
        let finished: Vec<Finished> = all
            .iter()
            .cloned()
            .zip(verdicts)
            .map(|(test, verdict)| Finished {
                test,
                verdict,
                took,
                computed: took,
                setup_failed: false,
            })
            .collect();
        let rest = || -> Vec<String> {
            let rest = second_part(&file, &all, stamp(&[&input]).unwrap()).unwrap();
            rest.into_iter().map(|test| test.name).collect()
        };
        assert_eq!(rest().len(), all.len());
        for program in programs {
            record(&file, &finished, stamp(&[&input]).unwrap()).unwrap();
            assert_eq!(rest(), ["failed", "needs", "unsupported", "left"]);
            program.set_modified(UNIX_EPOCH).unwrap();
            assert_eq!(rest().len(), all.len());
        }
    }

    #[test]
    fn renamed_test_and_crate_with_few_first_tests_are_found() {
        let [left, first, system] =
            ["store --lib a", "store --integration b", "system c"].map(str::to_owned);
        let mut ids = vec![left, first.clone(), system];
        let error = check_shares(&ids).unwrap_err().to_string();
        assert!(error.contains("1 of the 2 tests of `store`"), "{error}");
        ids.push(first);
        check_shares(&ids).unwrap();
        let error = check_lists(&ids).unwrap_err().to_string();
        assert!(error.contains("no test starts with"), "{error}");
    }

    #[test]
    fn target_is_compiled_for_the_parts_that_run_it() {
        assert!(is_in_first_part("smoke ") && !has_interop("smoke "));
        assert!(!is_in_first_part("system ") && has_interop("system "));
        assert!(is_in_first_part("chaos --bin ") && !has_interop("chaos --bin "));
        assert!(is_interop("system ui::a") && !is_interop("system rolling_upgrade::a"));
    }
}
