//! What the pipeline guarantees for every request.

mod authorization;
pub(crate) mod confinement;
pub(crate) mod consistency;
mod crowds;
mod full_disks;
mod idempotency;
mod long_lists;
mod read_leases;
mod revision;
mod scans;
pub(crate) mod tenants;
mod unshared_rows;
mod vault_behavior;
