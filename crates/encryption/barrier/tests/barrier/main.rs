//! Tests of barriers on in-memory replicas.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod fixture;
mod pages;
mod peers;
mod races;
mod replay;
mod rotate;
mod schema;
mod snapshots;
mod transactions;
