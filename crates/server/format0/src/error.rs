//! Why a migration fails. No error contains a share or the value of a secret.

use holdfast_crypto::ShareTextError;
use holdfast_machine::StorageFault;
use holdfast_store::OpenError;
use std::io;
use std::path::{Path, PathBuf};

/// Why a data directory was not migrated.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// It is not a data directory.
    #[error(
        "it has no file store-id; pass the directory that node.data_dir names in the node's configuration"
    )]
    NoStore,
    /// It was migrated before.
    #[error("it is already migrated; start the node")]
    AlreadyMigrated,
    /// A later version wrote it, or it has no secrets yet.
    #[error("it has no data of format 0 and needs no migration; start the node")]
    NotFormat0,
    /// Another process has it open.
    #[error("a running node or another migration uses it; stop that process first")]
    InUse,
    /// The place for the old files is taken.
    #[error("{0} exists, and the old files would be moved there; move it elsewhere first")]
    Occupied(PathBuf),
    /// The node must not take part in its cluster.
    #[error(
        "{0}. Restore the directory from a backup, or migrate the other nodes and replace this one"
    )]
    Quarantined(String),
    /// A later version refused entries of format 0, and purged them from the log.
    #[error(
        "a later release ran on this directory and dropped {0} transactions that were only in the log. Restore the \
         directory from a backup, or migrate the other nodes and replace this one. To migrate without those \
         transactions, pass --allow-data-loss"
    )]
    LostWrites(usize),
    /// The cluster's node records do not name this directory.
    #[error(
        "the cluster has no record of this directory; migrate the other nodes and replace this one"
    )]
    UnknownNode,
    /// Too few shares were given.
    #[error("too few shares: {given} different ones were given, and {needed} are needed")]
    TooFewShares {
        /// Valid, different shares.
        given: usize,
        /// The threshold.
        needed: usize,
    },
    /// The old data cannot be decoded.
    #[error(
        "{0} of format 0 is corrupt; restore the directory from a backup, or migrate the other nodes and replace this one"
    )]
    Corrupt(&'static str),
    /// The new data differs from the old.
    #[error("the new files failed verification and are not used: {0}")]
    Verification(String),
    /// A database cannot be opened.
    #[error(transparent)]
    Open(OpenError),
    /// A database cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageFault),
    /// A file cannot be read or written.
    #[error("cannot read or write {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl From<OpenError> for MigrateError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::InUse => Self::InUse,
            error => Self::Open(error),
        }
    }
}

/// Adds the path to an error of the operating system.
pub(crate) fn at<T>(path: &Path, done: io::Result<T>) -> Result<T, MigrateError> {
    done.map_err(|source| MigrateError::File { path: path.to_owned(), source })
}

/// Why a share does not count.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    /// The text is not a share.
    #[error(transparent)]
    Malformed(#[from] ShareTextError),
    /// It is not one of the cluster's shares.
    #[error("the share is mistyped or belongs to another cluster")]
    Wrong,
}
