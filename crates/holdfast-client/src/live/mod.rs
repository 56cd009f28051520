//! Values that the client keeps up to date.

mod issued;
mod kv;
mod value;

pub(crate) use issued::IssuedSource;
pub(crate) use kv::KvSource;
pub use value::Live;
