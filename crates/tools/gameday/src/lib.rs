//! Game days: rehearse a failure on a running cluster, with the clients, checkers and report of the chaos harness.
//!
//! A plan is data. It says what happens to which nodes, what must happen meanwhile, and which objectives hold.
//!
//! 1. Every fault has a time limit that holds even if this program dies.
//! 2. Test data is written only in the namespace `gameday`, which is deleted at the end.
//! 3. The audit log has the operator, the verdict and the hash of the report.
//! 4. What was not measured is never reported as met.

mod cluster;
mod command;
mod connection;
mod drills;
mod evidence;
mod faults;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod hosts;
pub mod human_duration;
mod judge;
mod links;
mod load;
mod plan;
mod rehearsal;
mod report;
mod steps;
pub mod target;
pub mod terminal;
mod writes;

pub use command::{GamedayCommand, Invocation};
pub use connection::Connection;
