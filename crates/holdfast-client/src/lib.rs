//! The Rust SDK. Start with [`Client`].
//!
#![doc = include_str!("../README.md")]

mod builder;
mod ca_path;
mod cache;
mod certificate_check;
mod client;
mod conversions;
mod database;
mod discover;
mod envelope;
mod environment;
mod error;
mod expiry;
mod failover;
mod forward;
mod keep;
mod kv1;
mod kv2;
mod leases;
mod live;
mod login;
mod nodes;
mod numbers;
mod once;
mod pki;
mod pools;
mod preview;
mod proxy;
mod refused_login;
mod renew;
mod request;
mod retry;
mod revocation;
mod sdk_error;
mod send;
mod server_name;
mod sys;
mod sys_types;
mod task;
mod text_file;
mod tls_files;
mod token;
mod token_auth;
mod token_source;
mod tpm;
mod transfer;
mod transit;
mod watch;
mod wrapping;
mod x509;

pub use builder::{BuildError, ClientBuilder, unix_socket};
pub use ca_path::ca_files;
pub use cache::Cache;
pub use client::Client;
pub use conversions::SecretText;
pub use database::{Database, DatabaseAccount};
pub use envelope::{Auth, Response, Secret};
pub use error::{CallError, ServerRefusal};
pub use keep::{CertificateStanding, KeepOptions};
pub use kv1::Kv1;
pub use kv2::{Kv2, Version, VersionMetadata};
pub use leases::{Lease, Leases};
pub use live::Live;
pub use login::{AppRole, Cert, Credential, Jwt, Kubernetes, LoginMethod, TokenFile, Userpass};
pub use pki::{CertificateRequest, IssuedCertificate, Pki};
pub use preview::Preview;
pub use proxy::HttpProxy;
pub use renew::{Renewal, RenewalEnd};
pub use request::{Consistency, Request};
pub use retry::{OUTAGE_PAUSE_MAX, OUTAGE_WAIT};
pub use sdk_error::{ErrorKind, SdkError};
pub use server_name::ServerName;
pub use sys::Sys;
pub use sys_types::{Health, Initialized, Leader, Member, Mount, SealStatus};
pub use token::Token;
pub use token_auth::TokenAuth;
pub use tpm::TpmKey;
pub use transfer::{Download, FileBody};
pub use transit::{DataKey, Transit};
pub use watch::{Change, Event, Watch};
pub use wrapping::{WrapInfo, Wrapping};

/// No invariant spans a panic in this crate, so a poisoned lock is still usable.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
