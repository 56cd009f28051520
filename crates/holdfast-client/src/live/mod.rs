//! Values that the client keeps up to date.

mod issued;
mod kv;
mod rotated;
mod value;

pub(crate) use issued::IssuedSource;
pub(crate) use kv::KvSource;
pub(crate) use rotated::{RotatedSource, rotation_in};
pub use value::Live;
