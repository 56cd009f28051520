//! Features that apply across mounts. Each has its logic and its routes below `sys/` in one module.

pub(crate) mod anomalies;
pub(crate) mod approvals;
pub(crate) mod audit_search;
pub(crate) mod capabilities;
pub(crate) mod disk_full;
pub(crate) mod events;
pub(crate) mod idempotency;
pub(crate) mod incident;
pub(crate) mod leases;
pub(crate) mod lockout;
pub(crate) mod login;
pub(crate) mod migration;
pub(crate) mod plugins;
pub(crate) mod quotas;
pub(crate) mod self_lockout;
pub(crate) mod wrapping;
