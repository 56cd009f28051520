//! Rust client for a Holdfast cluster or any other server with the Vault HTTP API.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use holdfast_client::{Client, Token};
//!
//! let client = Client::builder()
//!     .addr("https://10.0.0.1:8200")
//!     .addr("https://10.0.0.2:8200")
//!     .ca_cert(std::fs::read("ca.pem")?)
//!     .token(Token::new(std::env::var("HOLDFAST_TOKEN")?))
//!     .build()?;
//! client.kv2("secret").put("app/db", &serde_json::json!({ "user": "app" }), None).await?;
//! let found = client.kv2("secret").get("app/db", None).await?;
//! # Ok(()) }
//! ```
//!
//! # Guarantees
//! - Several addresses are tried in turn; [`Client::discover`] finds them. [`ClientBuilder::patience`] sets how long.
//! - Reads are repeated, and writes of KV secrets too: Holdfast carries each of them out once. Other writes are repeated only
//!   when the server certainly did not carry them out: it could not be reached, or said so.
//! - Errors contain the status and the server's messages, never the token or a body. Types that hold secrets have no
//!   `Debug`.
//! - One redirect is followed, never from TLS to plain HTTP.

mod builder;
mod ca_path;
mod cache;
mod client;
mod discover;
mod envelope;
mod error;
mod kv1;
mod kv2;
mod once;
mod preview;
mod renew;
mod request;
mod retry;
mod send;
mod server_name;
mod sys;
mod sys_types;
mod token;
mod token_auth;
mod tpm;
mod transfer;
mod watch;

pub use builder::{BuildError, ClientBuilder, unix_socket};
pub use ca_path::ca_files;
pub use cache::Cache;
pub use client::Client;
pub use envelope::{Auth, Response, Secret};
pub use error::{CallError, ServerRefusal};
pub use kv1::Kv1;
pub use kv2::{Kv2, Version, VersionMetadata};
pub use preview::Preview;
pub use renew::Renewal;
pub use request::{Consistency, Request};
pub use server_name::ServerName;
pub use sys::Sys;
pub use sys_types::{Health, Initialized, Leader, Member, Mount, SealStatus};
pub use token::Token;
pub use token_auth::TokenAuth;
pub use tpm::TpmKey;
pub use transfer::{Download, FileBody};
pub use watch::{Change, Event, Watch};
