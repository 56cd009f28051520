//! Tests of the request pipeline with all engines and auth methods, on in-memory replicas.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests fail the test that calls them"
)]

mod acme;
mod approle;
mod approvals;
mod audit;
mod aws;
mod aws_keys;
mod azure;
mod ceremonies;
mod cert;
mod database;
mod database_servers;
mod device;
mod engine_fields;
mod events;
mod external;
mod fixture;
mod full_disks;
mod gcp;
mod google;
mod https;
mod identity;
mod identity_tokens;
mod incident;
mod inventory;
mod jwt;
mod keyring;
mod kubernetes;
mod kubernetes_engine;
mod ldap;
mod ldap_accounts;
mod leases;
mod managed_keys;
mod members;
mod mfa;
mod mounts;
mod namespaces;
mod node;
mod once;
mod pem_bundles;
mod pipeline;
mod pki;
mod pki_fields;
mod policies;
mod quotas;
mod rabbitmq;
mod read_times;
mod replicas;
mod restore_pause;
mod rights;
mod rotation;
mod secret_stores;
mod snapshots;
mod ssh;
mod sync;
mod tenants;
mod tokens;
mod totp;
mod transit;
mod unusual;
mod userpass;
mod wrapping;
