//! Generates the pages in `docs/reference/` from the declarations, and fails if one is stale.
//! `HOLDFAST_UPDATE_DOCS=1` rewrites them.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod api;
mod configuration;
mod limits;
mod metrics;
mod node;
mod page;
mod source;
