//! Clients of other systems: HTTP services, directories, databases.
//!
//! Only this crate imports their client libraries. It never sees the barrier. Every call has limits on time and size, and
//! errors contain no secret. Every connection is subject to [`outbound`].

#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "for the server"))]

pub mod acme;
pub mod aws;
pub mod azure;
pub mod bucket;
#[cfg(target_os = "linux")]
pub mod database;
pub mod dns;
pub mod documents;
pub mod gate;
pub mod github;
pub mod github_users;
pub mod gitlab;
pub mod google;
pub mod http;
pub mod jwt;
pub mod kubernetes;
#[cfg(target_os = "linux")]
pub mod ldap;
mod not_found;
pub mod oidc;
pub mod outbound;
#[cfg(target_os = "linux")]
pub mod plugin;
pub mod rabbitmq;
pub mod seal;
pub mod secret_store;
pub mod statement_text;
pub mod tcp;
pub mod tls;
pub mod workspace;
