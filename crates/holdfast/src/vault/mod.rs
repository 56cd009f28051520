//! Vault's command line, which the program presents when it is called as `vault` or `bao`.
//!
//! Both names share one set of commands. `args` translates Go's flags before they are parsed, and
//! the other modules print responses in Vault's formats.

pub(crate) mod args;
pub(crate) mod listings;
pub(crate) mod seal;
pub(crate) mod secret;
pub(crate) mod text;

use crate::cli::EXIT_REFUSED;
use crate::failure::Failure;
use std::path::PathBuf;
use std::sync::LazyLock;

/// The name by which the program was called: `vault`, `bao`, or else `holdfast`.
pub(crate) fn program() -> &'static str {
    static NAME: LazyLock<&str> = LazyLock::new(|| {
        let called = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let mut links = ["vault", "bao"].into_iter();
        links
            .find(|name| called.ends_with(name))
            .unwrap_or("holdfast")
    });
    &NAME
}

/// Whether the program was called as `vault` or `bao`.
pub(crate) fn is_link() -> bool {
    program() != "holdfast"
}

/// Vault's error for a read that finds nothing.
pub(crate) fn no_value(path: &str) -> Failure {
    Failure::new(EXIT_REFUSED, format!("No value found at {path}"))
}

/// For `map_err`: the exit code of a failure for which Vault has another one.
pub(crate) fn exits_with(code: u8) -> impl Fn(Failure) -> Failure {
    move |failure| Failure {
        code: if is_link() { code } else { failure.code },
        ..failure
    }
}
