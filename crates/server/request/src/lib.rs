//! The request pipeline, the routes below `sys/`, and the background work of a node.
//!
//! Create one [`NodeService`] per node, pass all requests to [`NodeService::handle`], and run each of its `run_…`
//! loops for the lifetime of the node. The autopilot needs real peers, and the probe is optional.
//!
//! A module imports only from those below it. `cargo xtask tidy` checks this.
//!
//! ```text
//! pipeline     takes a request from routing to the response; `steps` calls the features
//! service      owns the state of everything below
//! sys          the route table of sys/; mounts and namespaces
//! background   the leader's loops: expiry, jobs, secrets sync, removal of mounts
//! telemetry    metrics and the probe
//! features     what applies across mounts: leases, quotas, wrapping, approvals, events, …
//! gameday      faults that a node injects into itself, and the results of game days
//! ```
//!
//! Below these are the crates `ceremonies`, `membership`, `backup` and `core`, in this order.

mod background;
mod features;
mod gameday;
mod pipeline;
mod service;
mod sys;
mod telemetry;

pub use features::quotas::RateState;
pub use features::self_lockout::ProxyTrial;
pub use gameday::injector::FaultInjector;
pub use holdfast_connectors::bucket::Lock as ObjectLock;
pub use holdfast_contract::{Compatibility, NamespaceLimits, NodeSettings};
pub use pipeline::Answer;
pub use service::{NodeService, openapi_document};
pub use sys::cors::Cors;
pub use sys::diagnostics::Process;
pub use sys::ui_headers::UiHeaders;
pub use telemetry::log_stream::LogReader;
