//! Reports tests that cannot run on this machine. libtest counts a test that returns early as passed, so `cargo xtask`
//! reads these reports. It installs what is missing and runs the test again, or names the test as skipped. A failed
//! set-up is reported in the same way.
//!
//! Invariant: in CI, a program that stays missing fails the run.

mod kept_logs;

pub use kept_logs::keep_logs_on_panic;

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, thread};

/// Names the file for reports. xtask sets it for each test.
const REPORTS: &str = "HOLDFAST_SKIPPED";

/// Whether all programs are installed. If not, the test is reported as skipped.
///
/// # Panics
/// If one is missing in CI, and xtask did not start the test.
#[must_use]
pub fn are_installed<P: AsRef<Path>>(programs: &[P]) -> bool {
    let mut programs = programs.iter().map(AsRef::as_ref);
    let absent = programs.find(|program| is_self_contained() || !program.exists());
    if let Some(program) = absent {
        missing(&program.to_string_lossy());
    }
    absent.is_none()
}

/// The program that `cargo xtask` has installed and named in this environment variable. Without
/// it, the test is reported as skipped.
///
/// # Panics
/// If the variable is not set in CI, and xtask did not start the test.
#[must_use]
pub fn client_program(variable: &str) -> Option<PathBuf> {
    let found = env::var_os(variable).filter(|_| !is_self_contained());
    if found.is_none() {
        missing(variable);
    }
    found.map(PathBuf::from)
}

/// Reports the test as skipped for a reason that no installation removes, such as a missing
/// privilege. CI accepts that, and names the test.
pub fn unsupported(reason: &str) {
    report("unsupported", reason);
}

/// Reports that the test is about to fail before it has checked anything. xtask repeats it once, and names it.
pub fn setup_failed() {
    report("setup", "failed");
}

/// `cargo xtask test` runs the same tests on every machine, whatever is installed.
fn is_self_contained() -> bool {
    env::var_os("HOLDFAST_SELF_CONTAINED").is_some()
}

fn missing(program: &str) {
    let is_accepted = env::var_os("CI").is_none() || env::var_os(REPORTS).is_some();
    assert!(is_accepted, "this test needs {program}");
    report("needs", program);
}

fn report(kind: &str, detail: &str) {
    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    // libtest hides what `eprintln!` prints in a test that passes. One write keeps the line whole.
    let written = match env::var_os(REPORTS) {
        Some(path) => (File::options().append(true).open(path))
            .and_then(|mut file| file.write_all(format!("{kind} {detail}\n").as_bytes())),
        None => io::stderr().write_all(format!("\nSKIPPED {test}: {kind}: {detail}\n").as_bytes()),
    };
    written.expect("the report can be written");
}
