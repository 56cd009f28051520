//! YAML as Go's yaml.v2, which Consul Template uses, reads and writes it.

mod read;
mod scalar;
mod write;

pub(super) use read::read;
pub(super) use write::write;
