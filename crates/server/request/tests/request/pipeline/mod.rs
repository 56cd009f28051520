//! What the pipeline guarantees for every request.

mod authorization;
mod confinement;
mod consistency;
mod crowds;
mod full_disks;
mod idempotency;
mod long_lists;
mod read_leases;
mod revision;
mod scans;
mod tenants;
mod unshared_rows;
mod vault_behavior;
