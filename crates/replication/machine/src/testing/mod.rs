//! In-memory implementations for tests: a table, and replicas with fault injection.

mod cluster;
mod replica;
mod table;

pub use replica::{MemoryReplica, Step};
pub use table::MemoryTable;
