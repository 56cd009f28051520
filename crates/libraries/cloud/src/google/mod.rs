//! Google Cloud: the credential chain (Application Default Credentials), and JWTs that prove the
//! identity that it finds.

mod chain;
mod crypto;
mod file;
mod proof;
mod requests;

pub use chain::{Chain, Token};

use crate::Error;

/// The scope that includes all APIs. The account's roles still apply.
pub const ALL_APIS: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The domain of the APIs, except in sovereign clouds.
pub const DOMAIN: &str = "googleapis.com";

fn unavailable(source: &str, why: impl std::fmt::Display) -> Error {
    Error(format!("cannot get Google credentials from {source}: {why}"))
}

#[cfg(test)]
mod tests;
