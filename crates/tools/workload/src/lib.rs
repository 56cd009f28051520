//! Clients that use a cluster while faults happen, and record the results for `holdfast-check`.
//!
//! The same clients run on real processes and in simulations: [`Nodes`] is all that differs. [`Workload::start`]
//! prepares a mount and starts clients, which record every operation in a [`Recorder`]. Afterwards
//! [`Finished::final_reads`] reads everything once more. A [`Sampler`] polls the state of real nodes meanwhile.
//!
//! # Invariants
//! - A client has one outstanding operation. It gets a new number after an unknown outcome, because its request may
//!   still take effect.
//! - Every request is recorded before it is sent, and never sent twice.
//! - An operation that may have taken effect is recorded as [`Unknown`](holdfast_check::Outcome::Unknown)
//!   (`exchange.rs`).
//! - A plan gives each client the same operations, regardless of the responses (`generator.rs`).
//! - Values, names, tokens and shares are never printed or logged. Histories contain numbers instead.
//!
//! With tokio's virtual time, one thread and deterministic nodes, equal plans give equal runs.

mod canary_text;
mod client;
mod exchange;
mod final_reads;
mod generator;
mod http;
mod keyholders;
mod knowledge;
mod plan;
mod recorder;
mod rng;
mod sampler;
mod session;
mod workload;

pub use exchange::{Exchange, Nodes, Request, Response, Secret, Verb};
pub use final_reads::FinalReads;
pub use http::{Target, TargetNode};
pub use keyholders::{seal, unseal};
pub use plan::{FreshnessMix, Mix, Plan, PlanError, Sealing};
pub use recorder::{Counts, Recorder, UnexpectedResponse, UnexpectedResponses};
pub use rng::Rng;
pub use sampler::{Sampler, StartCounts};
pub use workload::{Finished, SetupError, Stats, Workload, insist};
