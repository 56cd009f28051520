//! Tests of the request pipeline with all engines and auth methods, on in-memory replicas.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod auth;
mod doubles;
mod engines;
mod features;
mod fixture;
mod pipeline;
mod rewrites;
mod sys;
mod vault_fields;

use holdfast_databases as database_servers;
