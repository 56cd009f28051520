//! `holdfast migrate`, with snapshots that real Vault writes.

mod auth;
mod command;
mod dynamic;
mod identity;
mod kv;
mod pki;
mod properties;
mod snapshot;
pub(crate) mod source;
mod switch;
mod tokens;
mod transit;
mod verify;
mod way_back;
