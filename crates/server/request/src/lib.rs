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
//! seal         initialization, unsealing, key ceremonies, the keyring
//! cluster      members, health, snapshots
//! core         the barrier, settings, transactions, lookups
//! ```

mod background;
mod cluster;
mod core;
mod features;
mod pipeline;
mod seal;
mod service;
mod sys;
mod telemetry;

pub use crate::core::fair_queue::{FairQueue, LanePermits, LaneTicket, QueueShare};
pub use crate::core::load::{Busy, Load};
pub use crate::core::shedding::BurstAllowance;
pub use crate::core::tenants::Tenant;
pub use crate::core::waiting::WaitLimits;
pub use crate::core::{NodeInfo, index};
pub use cluster::gameday::injector::FaultInjector;
pub use cluster::members::ca_follower::NodeTrust;
pub use cluster::members::{Authority, CERTIFICATE_LIFETIME, certificate_names, check_tls_names};
pub use cluster::own_state::{Certificates, SettingsReport, StartSettings};
pub use cluster::settings::{ClusterSettings, SettingsRevision, holder_address};
pub use cluster::snapshots::destination::{BackupDestination, DestinationResult};
pub use features::quotas::RateState;
pub use features::self_lockout::ProxyTrial;
pub use holdfast_connectors::bucket::Lock as ObjectLock;
pub use holdfast_contract::{Compatibility, NamespaceLimits, NodeSettings};
pub use pipeline::Answer;
pub use seal::holders::webhook::HolderSettings;
pub use service::NodeService;
pub use sys::cors::Cors;
pub use sys::diagnostics::Process;
pub use sys::ui_headers::UiHeaders;
pub use telemetry::log_stream::LogReader;
