//! Tests of what a restore keeps, reports and pauses.

mod memory;
mod mount;
mod outside_facts;
mod pause;
mod preview;
