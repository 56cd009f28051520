//! Logging of the agent to standard error.

use std::io::IsTerminal as _;
use tracing_subscriber::EnvFilter;

/// Starts logging. Libraries log only errors, because their other messages may contain secrets.
pub fn start_logging(level: &str, is_json: bool) {
    let filter = EnvFilter::new(format!("error,holdfast={level}"));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_target(false)
        // It would report a closed standard error to standard error, and panic.
        .log_internal_errors(false)
        .with_writer(std::io::stderr);
    let _already_set = if is_json {
        builder.json().try_init()
    } else {
        builder
            .with_ansi(std::io::stderr().is_terminal())
            .try_init()
    };
}
