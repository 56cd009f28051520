//! The request pipeline, and the routes below `sys/`.
//!
//! # Caller contract
//! 1. Create one [`Core`] per node and pass all requests to [`Core::handle`].
//! 2. Run [`Core::run_leader`] and [`Core::run_snapshots`] for the lifetime of the node, and [`Core::run_autopilot`] if it
//!    has real peers. Run [`Core::run_probe`] if its results are wanted.

mod answer;
mod approvals;
mod audit;
mod audit_search;
mod automatic_seals;
mod background;
mod ceremonies;
mod core;
mod evaluate;
mod events;
mod first_records;
pub mod index;
mod issue;
mod jobs;
mod keyring;
mod leader;
mod leases;
mod lockout;
mod lookups;
mod members;
mod metrics;
mod node_actions;
mod once;
mod openapi;
mod outbound;
mod own_state;
mod pipeline;
mod probe;
mod quotas;
mod rate_limit;
mod read_times;
mod recipients;
mod recovery;
mod removal;
mod snapshots;
mod sync;
mod sys;
mod unusual;
mod wrapping;

pub use answer::{Answer, RateState};
pub use core::{Core, NodeInfo};
pub use holdfast_contract::{Compatibility, NamespaceLimits, NodeSettings};
pub use lookups::KeyedSemaphore;
pub use members::{Authority, CERTIFICATE_LIFETIME, certificate_names};
pub use metrics::{Busy, Load};
pub use own_state::Certificates;
