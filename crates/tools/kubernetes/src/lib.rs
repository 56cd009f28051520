//! Brings secrets from Holdfast into Kubernetes, in three ways. All are clients of the public API and of the Kubernetes API.
//!
//! - [`csi`]: files in a volume, through the Secrets Store CSI driver.
//! - [`webhook`]: files in memory, which `holdfast agent` writes. The webhook adds it to pods.
//! - [`controller`]: Kubernetes Secrets, and restarts of workloads when they change.
//!
//! [`HelmRelease`] is for the nodes themselves, if they run in pods.
//!
//! The first and the last read a secret only as the service account that asks for it, so nobody gets the rights of another.
//! Errors and logs contain names and paths, but no values and no tokens.

mod api;
mod connection;
pub mod controller;
pub mod csi;
mod release;
pub mod webhook;

pub use api::{ApiError, ApiServer, SERVICE_ACCOUNT};
pub use connection::Connection;
pub use release::{HelmRelease, ReleaseState};

/// Custom metadata of a KV secret: the keys, separated by commas, whose values are binary data in
/// base64. `holdfast import` sets it, and the controller decodes these values.
pub const BASE64_KEYS: &str = "base64_keys";

/// Maximum length in characters of an error message of the Kubernetes integrations. Longer ones are
/// truncated, because a part can come from a server that a user chose.
const ERROR_CHARS_MAX: usize = 1000;

/// An error and its causes in one line, without repeated text.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let message = next.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = next.source();
    }
    one_line(&text)
}

/// Makes a text that others have chosen fit for a log.
fn one_line(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect()
}
