//! Brings secrets to programs that do not know Holdfast: `holdfast run`, `agent`, `proxy` and `ssh-agent`.
//!
//! | Part | What it does |
//! |---|---|
//! | `auth` | logs in, renews the token, writes it to files |
//! | `device` | the identity of this machine, which logs in and renews itself |
//! | `sources` | keeps secrets that were read up to date |
//! | `template`, `writer` | renders templates and writes files |
//! | `supervise`, `child` | runs a command with secrets and hides them in its output |
//! | `proxy` | forwards requests of Vault clients and caches answers |
//! | `broker` | connects programs to databases and APIs without showing them the credential |
//! | `envoy` | gives Envoy certificates with SPIFFE IDs |
//! | `ssh` | signs for OpenSSH and Git with keys of the cluster |
//!
//! It is a client: it links no code of the server. Errors and log lines never contain values of secrets.

mod agent;
mod auth;
mod broker;
mod child;
mod config;
mod connection;
mod device;
mod envoy;
mod error;
mod file;
mod log;
mod login;
mod memory_files;
mod pause;
mod proxy;
mod reload;
mod run;
mod signals;
mod socket;
mod sources;
mod ssh;
mod supervise;
pub mod systemd;
mod template;
mod variable_names;
mod writer;

pub use agent::agent;
pub use auth::aws::aws_login;
pub use auth::gcp::gcp_login;
pub use auth::once::MachineLogin;
#[cfg(feature = "fuzzing")]
pub use broker::fuzz;
pub use broker::{BrokerOptions, Credential, Protocol, broker};
pub use config::{Config, ConfigError};
pub use connection::{Connection, proxy_hint};
pub use device::{Device, Enrolled, Invitation};
pub use error::Error;
pub use holdfast_os::{OutputFile, WriteMode};
pub use log::{LogSettings, log_duration, log_level, start_logging};
pub use run::{Masking, RunOptions, SecretSource, Variable, run};
pub use ssh::{SshAgent, SshKeys, ssh_public_keys};
