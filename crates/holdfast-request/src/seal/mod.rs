//! The seal: initialization, Shamir shares, auto-unseal, the keyring, and recovery of a lost quorum.

pub(crate) mod automatic;
pub(crate) mod ceremonies;
pub(crate) mod keyring;
pub(crate) mod recipients;
pub(crate) mod recovery;
