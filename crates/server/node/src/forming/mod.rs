//! Forms a cluster from a bootstrap folder, with the steps that an operator would take.
//!
//! ```text
//! first listed node                              each other listed node
//! creates a CA, signs it with the key      ──►   verifies the signature, and that the server has that CA
//! collects the proofs                      ◄──   stores its promise, and proves that it is empty
//! checks the expiry and the backups
//! initializes, with the setup pending
//! invites the key of each proof            ──►   joins, as with any invitation
//! seals itself when all vote
//!                 key holders unseal all nodes; the leader applies the setup
//! ```
//!
//! Invariants:
//! - No cluster is initialized or restored without a recent proof of each listed node. Only an empty node gives one, and
//!   only to one CA until its directory is emptied. So the listed nodes never form a second cluster.
//! - The bootstrap key only decides which node keys get an invitation, and only before the initialization or the restore.
//! - What other nodes say without a signature can only make a node wait.

mod backups;
mod founder;
mod founding;
mod settings;
mod setup;
mod survey;
mod waiting;
mod waiting_api;

pub use founder::{ApplySetup, FormingGate, FormingStep, Founder, FounderOptions};
pub(crate) use founder::{private_key, time_left};
pub use settings::check_bootstrap_file;
pub(crate) use settings::{future_config, with_settings};
pub use waiting::wait_for_cluster;
