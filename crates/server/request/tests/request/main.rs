//! Tests of the request pipeline with all engines and auth methods, on in-memory replicas.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod features;
mod identity;
mod pipeline;
mod rewrites;
mod sync;
mod sys;
mod tokens;
mod vault_fields;
