//! Tests with real Vault and with its real clients.

mod audit;
mod compare;
mod decisions;
mod declarations;
mod differences;
mod encryption;
mod metrics;
pub(crate) mod plan;
mod routes;
pub(crate) mod server;
mod terraform;
