//! Tests of the engines through their routes. Each module has the name of its engine in `src/`.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod across_engines;
mod aws;
mod azure;
mod cubbyhole;
mod database;
mod gcp;
mod kubernetes;
mod kv_v1;
mod kv_v2;
mod ldap;
mod pki;
mod rabbitmq;
mod rotation;
mod single_mount_fixture;
mod ssh;
mod totp;
mod transit;
