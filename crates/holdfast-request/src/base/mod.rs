//! What all other folders build on.

pub(crate) mod bootstrap;
pub mod index;
pub(crate) mod lookups;
pub(crate) mod outbound;
