//! The credential chains of AWS, Azure and Google Cloud, for the server and the agent.
//!
//! A chain finds the identity that the environment gives a process. The first source that is
//! configured is the only one that is asked. The libraries' own chains go on after an error, so a
//! pod with a broken identity would act as its machine.

pub mod aws;
pub mod azure;
mod cache;
pub mod google;
mod io;

pub use cache::{Cache, Expiring};
pub use io::{Call, Client, Sent};

use std::time::Duration;

/// How long a chain reuses any result. So a source that fails is not asked for each request, and a
/// changed file is still noticed.
const PAUSE: Duration = Duration::from_secs(5);

/// Why there are no credentials. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// The environment variables of this process that are text.
fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}
