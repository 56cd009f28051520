//! Tests of the auth methods through the request pipeline. Each module has the name of its method in `src/`.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test that calls them")]

mod across_methods;
mod approle;
mod aws;
mod azure;
mod cert;
mod device;
mod gcp;
mod github;
mod jwt;
mod kubernetes;
mod ldap;
mod userpass;
