//! Tests of the request pipeline with all engines and auth methods, on in-memory replicas.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod auth;
mod engines;
mod features;
mod pipeline;
mod rewrites;
mod sys;
mod vault_fields;
