//! Features that apply to all mounts.

mod access_logins;
mod anomalies;
mod approvals;
mod audit;
mod events;
mod incident;
mod leases;
mod migration;
mod policies;
mod policy_preview;
mod quotas;
mod revocation_targets;
mod theft;
mod token_leases;
mod wrapping;
