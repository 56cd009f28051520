//! Tests with real Vault and with its real clients.

mod compare;
mod decisions;
mod declarations;
mod differences;
pub(crate) mod plan;
mod routes;
pub(crate) mod server;
mod terraform;
