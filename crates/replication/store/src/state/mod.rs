//! The state: rows, applied position, membership and digest. It has no write-ahead log.

mod apply;
mod cache;
mod generation;
mod install;
mod open;
mod store;
mod verify;
mod view;

pub use apply::{Applied, ApplyEntry, Payload};
pub use store::StateStore;
pub use verify::{DigestCheck, DigestMismatch, VerifyError};
pub use view::StateView;

pub(crate) use generation::current as current_generation;
pub(crate) use open::FoundState;
pub(crate) use verify::verify_files;
