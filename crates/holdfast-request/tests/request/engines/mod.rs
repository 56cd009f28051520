//! Secrets engines.

mod acme;
mod aws;
mod azure;
mod cloud_settings;
pub(crate) mod database;
mod database_as_vault;
mod database_fields;
mod database_limits;
mod database_revocation;
pub(crate) mod evaluators;
mod fields;
mod gcp;
mod kubernetes;
mod ldap;
mod managed_keys;
mod pem_bundles;
pub(crate) mod pki;
mod pki_fields;
mod pki_vault;
mod rabbitmq;
mod rotation;
mod ssh;
mod sync;
mod totp;
mod transit;
mod transit_parity;
