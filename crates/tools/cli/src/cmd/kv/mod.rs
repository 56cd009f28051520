//! `holdfast kv`: secrets in a KV engine, version 1 or 2.
//!
//! Each command first asks the server for the version of the mount, so that users write the same paths for both.

mod diff;
mod location;
mod metadata;
mod read;
mod rollback;
mod transfer;
mod values;
mod versions;
mod write;

pub(crate) use location::{Location, api_path, data_path, suggestion};
pub(crate) use values::{SecretValues, read_below};

use super::mounts::SECRETS;
use crate::failure::Failure;
use crate::session::Session;
use clap::{Args, Subcommand};
use serde_json::json;
use versions::VersionChange;

#[derive(Subcommand)]
pub(crate) enum Kv {
    Get(read::Get),
    Put(write::Put),
    Patch(write::Patch),
    Delete(write::Delete),
    /// Restore soft-deleted versions.
    Undelete(versions::Versions),
    /// Permanently delete versions.
    Destroy(versions::Versions),
    List(read::List),
    Diff(diff::Diff),
    Export(read::Export),
    Rollback(rollback::Rollback),
    /// Move or rename a secret or a folder, with all versions and metadata.
    ///
    /// An existing secret is never overwritten. Each secret moves in one transaction, and running the command again finishes a
    /// folder.
    Mv(transfer::Transfer),
    /// Copy a secret or a folder, with all versions and metadata.
    ///
    /// An existing secret is never overwritten. Each secret is copied in one transaction, and running the command again
    /// finishes a folder.
    Cp(transfer::Transfer),
    /// Upgrade a mount from KV version 1 to version 2. The API paths of its secrets change.
    EnableVersioning {
        /// Mount path of the KV engine.
        mount: String,
    },
    /// Show and change a secret's versions and settings (KV version 2).
    #[command(subcommand)]
    Metadata(metadata::Metadata),
}

/// Path of a secret, as given on the command line.
#[derive(Args)]
pub(crate) struct SecretPath {
    /// Path including the mount, such as secret/app/db; with --mount, relative to the mount.
    path: String,
    /// Mount path of the KV engine.
    #[arg(long, value_name = "MOUNT")]
    mount: Option<String>,
}

impl Kv {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Get(command) => command.run(session).await,
            Self::Put(command) => command.run(session).await,
            Self::Patch(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
            Self::Undelete(command) => command.run(session, VersionChange::Undelete).await,
            Self::Destroy(command) => command.run(session, VersionChange::Destroy).await,
            Self::List(command) => command.run(session).await,
            Self::Diff(command) => command.run(session).await,
            Self::Export(command) => command.run(session).await,
            Self::Rollback(command) => command.run(session).await,
            Self::Mv(command) => command.run(session, &transfer::MOVE).await,
            Self::Cp(command) => command.run(session, &transfer::COPY).await,
            Self::EnableVersioning { mount } => {
                let body = json!({ "options": { "version": "2" } });
                SECRETS.tune(session, &mount, body).await
            }
            Self::Metadata(command) => command.run(session).await,
        }
    }
}
