//! Key ceremonies and key rotations on real clusters.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail the test that calls them"
)]

mod compromise;
mod custody;
mod model;
mod stolen_credentials;
mod stolen_state;
pub(crate) mod terminal;
mod webhook;
