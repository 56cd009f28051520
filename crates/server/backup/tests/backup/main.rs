//! Tests of snapshots, backups and restores, through the request pipeline.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod continuous;
mod restore;
mod retention;
mod snapshots;
