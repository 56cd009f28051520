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

/// Vault's error for a read that finds nothing.
pub(crate) fn no_value(path: &str) -> Failure {
    Failure::new(EXIT_REFUSED, format!("No value found at {path}"))
}

/// For `map_err`: the exit code of a failure for which Vault has another one.
pub(crate) fn exits_with(code: u8) -> impl Fn(Failure) -> Failure {
    move |failure| failure.with_vault_code(code)
}
