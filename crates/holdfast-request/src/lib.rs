//! The request pipeline, and the routes below `sys/`.
//!
//! # Caller contract
//! 1. Create one [`Core`] per node and pass all requests to [`Core::handle`].
//! 2. Run [`Core::run_leader`] and [`Core::run_snapshots`] for the lifetime of the node, and [`Core::run_autopilot`] if it
//!    has real peers. Run [`Core::run_probe`] if its results are wanted.

mod background;
mod base;
mod cluster;
mod core;
mod features;
mod pipeline;
mod seal;
mod sys;
mod telemetry;

pub use base::index;
pub use base::lookups::KeyedSemaphore;
pub use cluster::members::{Authority, CERTIFICATE_LIFETIME, certificate_names};
pub use cluster::own_state::Certificates;
pub use core::{Core, NodeInfo};
pub use holdfast_contract::{Compatibility, NamespaceLimits, NodeSettings};
pub use pipeline::answer::{Answer, RateState};
pub use telemetry::{Busy, Load};
