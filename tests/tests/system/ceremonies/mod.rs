//! Key ceremonies and key rotations on real clusters.

mod compromise;
mod custody;
mod model;
mod stolen_credentials;
mod stolen_state;
pub(crate) mod terminal;
mod webhook;
