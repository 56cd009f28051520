//! Values that the client keeps up to date.

mod issuance;
mod kv;
mod rotation;
mod value;

pub(crate) use issuance::IssuedSource;
pub(crate) use kv::KvSource;
pub(crate) use rotation::{RotatedSource, rotation_in};
pub use value::Live;
