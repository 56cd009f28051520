//! Secrets engines.
//!
//! An engine is a [`Kind`]: a table of routes with plain functions as handlers. It has no state in memory. All its
//! records are stored below the name of its mount. To add an engine, write a module and add it to [`KINDS`].

mod aws;
mod azure;
mod cubbyhole;
mod database;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod gcp;
mod kubernetes;
mod kv_v1;
mod kv_v2;
mod ldap;
pub mod managed;
mod pki;
mod rabbitmq;
mod rotation;
mod ssh;
mod support;
pub mod sync;
mod tools;
mod totp;
mod transit;

pub use database::{database_plugins, plugin_catalog, plugin_program};
pub use kv_v2::{KvRestore, KvTransfer, transfer as kv_transfer};
pub use managed::MANAGED_KEYS;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_and_fields_are_documented() {
        let engines = KINDS.iter().flat_map(|kind| kind.routes).copied().flatten();
        for route in engines.chain(MANAGED_KEYS) {
            assert!(route.summary.ends_with('.'), "{}", route.pattern);
            for field in route.fields {
                assert!(
                    field.help.ends_with('.'),
                    "{} {}",
                    route.pattern,
                    field.name
                );
            }
        }
    }
}
