//! The bootstrap folder, from which a cluster forms itself. Every node gets the same one.
//!
//! ```text
//! bootstrap.toml   the nodes, the key holders, the backup location, and sections for holdfast.toml
//! bootstrap.key    the bootstrap key, which is secret
//! setup/           input of `holdfast apply`
//! invitations/     the same for the first administrators' invitations, which a later `apply` must not open again
//! ca.pem           the cluster CA, once `holdfast cluster fetch-ca` has saved it
//! invitation       on one machine: the token with which it joins a cluster that exists
//! ```
//!
//! `node/forming/` has the protocol.

mod address;
mod file;
mod key;
mod source;
mod status;

pub use address::{InvalidAddress, NodeAddress};
pub use file::{BackupLocation, BootstrapFile, Folder, JoinLogin, ListedNode};
pub use key::{BootstrapKey, Claim, PublicBootstrapKey};
pub use source::{FolderError, TomlSource};
pub use status::{EndorsedCa, FormingStatus, STATUS_PATH, Stage};

pub const FILE: &str = "bootstrap.toml";
pub const KEY_FILE: &str = "bootstrap.key";
pub const CA_FILE: &str = "ca.pem";
pub const INVITATION_FILE: &str = "invitation";
pub const SETUP: &str = "setup";
pub const INVITATIONS: &str = "invitations";

/// One attempt of the leader to apply the setup, as a client of its own API.
pub struct SetupAttempt<'a> {
    pub folder: &'a Folder,
    pub address: &'a str,
    pub token: &'a str,
    /// What earlier attempts have saved; empty in the first.
    pub journal: &'a str,
    /// Replicates the journal. It blocks.
    pub save_journal: &'a dyn Fn(String) -> Result<(), String>,
}
