//! Initialization, unsealing and the other ceremonies of key holders; auto-unseal; rotation of the keyring.
//!
//! This crate has the routes and their rules. The keys, the shares and the protocols between nodes are in
//! `holdfast-barrier`. Outside that crate, only this one may call `Txn::key_admin`.

pub mod actions;
pub mod auto_unseal;
mod generate_root;
pub mod holders;
pub mod init;
pub mod keyring;
mod outcomes;
mod progress;
mod proposals;
pub mod quorum_recovery;
pub mod recipients;
mod rekey;
pub mod routes;
pub mod seal;
mod transcripts;
mod unseal;
