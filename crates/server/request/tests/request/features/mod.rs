//! Features that apply to all mounts.

mod anomalies;
mod approvals;
mod audit;
mod events;
mod incident;
mod leases;
mod migration;
mod policies;
mod quotas;
mod wrapping;
