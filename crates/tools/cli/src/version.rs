//! What identifies this build.

use holdfast_machine::Formats;
use std::sync::{LazyLock, OnceLock};

/// Set when the program starts, so that a new commit does not recompile this library.
pub(crate) static COMMIT: OnceLock<&str> = OnceLock::new();

/// What `--version` prints after the program's name: `0.3.0 (commit 1a2b3c4d, data format 12)`.
pub(crate) static DESCRIPTION: LazyLock<String> = LazyLock::new(|| describe(commit()));

/// The start of the hash of the commit that was checked out or archived. Empty if it is not known.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

fn describe(commit: &str) -> String {
    let (version, format) = (env!("CARGO_PKG_VERSION"), Formats::SUPPORTED.newest);
    match commit {
        "" => format!("{version} (data format {format})"),
        _ => format!("{version} (commit {commit}, data format {format})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_commit_is_left_out() {
        assert!(describe("1a2b3c4d").contains(" (commit 1a2b3c4d, data format "));
        assert!(describe("").starts_with(concat!(env!("CARGO_PKG_VERSION"), " (data format ")));
    }
}
