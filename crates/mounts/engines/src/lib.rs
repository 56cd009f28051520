//! Secrets engines.
//!
//! An engine is a [`Kind`]: a table of routes with plain functions as handlers. It has no state in memory. All its
//! records are stored below the name of its mount. To add an engine, write a module and add it to [`KINDS`].
//! The public modules are for `holdfast-host`, which syncs and moves KV secrets.

mod aws;
mod azure;
mod cubbyhole;
mod database;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod gcp;
mod kubernetes;
pub mod kv_v1;
pub mod kv_v2;
mod ldap;
mod pki;
mod rabbitmq;
mod rotation;
mod ssh;
pub mod support;
mod tools;
mod totp;
mod transit;

pub use database::{check_supported, database_plugins, plugin_program};
pub use tools::SYS_TOOLS;

use holdfast_contract::Kind;

/// All secrets engines. If a name has several versions, the first one is the default.
pub static KINDS: &[&Kind] = &[
    &kv_v1::KV_V1,
    &kv_v2::KV_V2,
    &cubbyhole::CUBBYHOLE,
    &totp::TOTP,
    &transit::TRANSIT,
    &pki::PKI,
    &database::DATABASE,
    &ldap::LDAP,
    &rabbitmq::RABBITMQ,
    &aws::AWS,
    &gcp::GCP,
    &azure::AZURE,
    &ssh::SSH,
    &kubernetes::KUBERNETES,
];
