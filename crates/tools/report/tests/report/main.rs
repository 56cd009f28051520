//! Tests with small histories whose times are known, and with a sample run.
#![expect(clippy::unwrap_used, reason = "an error fails the test")]

mod figures;
mod files;
mod pages;
mod samples;
