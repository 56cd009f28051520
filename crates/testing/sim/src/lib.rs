//! Runs a whole cluster in one process on virtual time, a virtual network and virtual disks, all derived from one
//! seed.
//!
//! Each node runs its production code: machine, store, consensus with openraft, barrier, request pipeline, engines
//! and tokens. The virtual parts use the same traits as production: tokio's clock for time, `WallClock` and
//! `Environment` for wall clocks and entropy, `Host` for tasks and the clock of read leases, `Transport` for peers, and
//! the store's disk abstraction.
//!
//! - [`run()`] runs one seed. It starts up to seven nodes, runs clients, injects faults, heals them and checks the
//!   result.
//! - The module `invariants` checks its invariants after each event. After the run, `holdfast-check` checks the
//!   history.
//! - [`measure_failover`] and [`measure_scale`] take figures in virtual time.
//! - Equal seeds give byte-identical traces. [`Outcome::trace`] is a hash of every event with its virtual time.
//!
//! # Caller contract
//! 1. Build with `--cfg tokio_unstable` (`.cargo/config.toml` does), which seeds tokio's own random
//!    choices. Without it, runs are not deterministic.
//! 2. One run uses one thread. Runs on several threads are independent.

mod accounts;
mod backup;
mod ca_rotation;
mod clock_steps;
mod cluster;
mod committed_log;
mod deleted_mounts;
mod dependents;
mod evidence;
mod expiry;
mod fault;
mod holders;
mod host;
mod invariants;
mod layout;
mod measure;
mod members;
mod network;
mod node;
mod operator;
mod panics;
mod policies;
mod quorum;
mod read_leases;
mod relations;
mod request;
mod retention;
mod run;
mod stop_safety;
mod trace;
mod unsealing;

pub use invariants::InvariantViolation;
pub use measure::{Load, Loss, ScaleResult, measure_failover, measure_hot_secret, measure_scale};
pub use network::Traffic;
pub use panics::catch_panic;
pub use run::{Failure, Options, Outcome, run};
pub use trace::Detail;

#[cfg(not(tokio_unstable))]
#[test]
fn runs_are_deterministic() -> Result<(), &'static str> {
    Err("determinism requires `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset RUSTFLAGS")
}
