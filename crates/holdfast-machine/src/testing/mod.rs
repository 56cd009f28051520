//! In-memory implementations for tests: a table, and a single-node replica with fault injection.

mod replica;
mod table;

pub use replica::MemoryReplica;
pub use table::MemoryTable;
