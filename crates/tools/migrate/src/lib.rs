//! Reads a snapshot of Vault or OpenBao, and describes its contents for import.
//!
//! Only this crate knows Vault's storage formats. Plaintext stays in memory. A conversion depends only on the snapshot and
//! the options, so the same records always give the same items.

mod auth;
pub mod config;
mod convert;
mod engines;
mod identity;
mod item;
mod leases;
mod plugins;
mod record;
mod snapshot;
mod source;
mod sys;
mod tokens;
mod view;

pub use identity::alias_digest;
pub use item::{Action, Item, Remark, Sink};
#[cfg(any(test, feature = "fuzzing"))]
pub use snapshot::fuzz;
pub use snapshot::{Archive, SealKind, Snapshot};
pub use sys::{is_initial_policy, stand_in_policy};

/// The operator's choices.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Whether tokens with the policy `root` move.
    pub root_tokens: bool,
    /// The external plugins whose mounts move, each as `secret/NAME` or `auth/NAME`.
    pub plugins: Vec<String>,
}

/// Why a snapshot or one of its records cannot be read. The text never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is unreadable, damaged or no snapshot, or exceeds a limit.
    #[error("{0}")]
    Snapshot(String),
    /// The shares or the seal do not open it.
    #[error("{0}")]
    Seal(String),
    /// Vault's configuration file is malformed.
    #[error("{0}")]
    Config(String),
    /// One record is malformed or unsupported. The others still move.
    #[error("{0}")]
    Record(String),
    /// The [`Sink`] has ended the conversion, and knows why.
    #[error("the conversion was stopped")]
    Stopped,
}
