//! Reports tests that cannot run on this machine. libtest counts a test that returns early as
//! passed, so `cargo xtask test` reads these reports, and counts and names the test as skipped.
//!
//! Invariant: in CI, a missing program fails the test.

use std::env;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::thread;

/// Whether all programs are installed. If not, the test is reported as skipped.
///
/// # Panics
/// If one is missing in CI.
#[must_use]
pub fn are_installed<P: AsRef<Path>>(programs: &[P]) -> bool {
    let mut programs = programs.iter().map(AsRef::as_ref);
    let absent = programs.find(|program| !program.exists());
    if let Some(program) = absent {
        missing(&format!("{} is not installed", program.display()));
    }
    absent.is_none()
}

/// The program that `cargo xtask` has installed and named in this environment variable. Without
/// it, the test is reported as skipped.
///
/// # Panics
/// If the variable is not set in CI.
#[must_use]
pub fn client_program(variable: &str) -> Option<PathBuf> {
    let found = env::var_os(variable).map(PathBuf::from);
    if found.is_none() {
        missing(&format!("{variable} is not set (see docs/install.md)"));
    }
    found
}

/// Reports the test as skipped for a reason that no installation removes, such as a missing
/// privilege. CI accepts that, and names the test.
pub fn unsupported(reason: &str) {
    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    // libtest hides what `eprintln!` prints in a test that passes. One write keeps the line whole.
    let line = format!("\nSKIPPED {test}: {reason}\n");
    // nextest hides standard error too, so xtask names a file.
    let written = match env::var_os("HOLDFAST_SKIPPED") {
        Some(path) => (File::options().append(true).open(path))
            .and_then(|mut file| file.write_all(line.as_bytes())),
        None => io::stderr().write_all(line.as_bytes()),
    };
    written.expect("the report can be written");
}

fn missing(reason: &str) {
    assert!(env::var_os("CI").is_none(), "{reason}");
    unsupported(reason);
}
