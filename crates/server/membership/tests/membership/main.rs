//! Tests of members, cluster settings, the cluster CA and the clock, through the request pipeline.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod ca_and_audit_key;
mod clock;
mod members;
mod settings;
