//! All pages except those of secrets.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod authorize;
pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod expiring;
pub(crate) mod holders;
mod machine_credentials;
pub(crate) mod oidc;
pub(crate) mod overview;
pub(crate) mod password;
pub(crate) mod request;
pub(crate) mod search;
mod secret_ages;
pub(crate) mod share;
pub(crate) mod sign_in;
