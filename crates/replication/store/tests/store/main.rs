//! Tests of the log, the state and snapshots, on RocksDB and on the simulated disk.

#[cfg(test)]
mod damage;
mod differential;
mod log;
mod memory;
mod snapshots;
mod state;
#[cfg(test)]
mod support;
