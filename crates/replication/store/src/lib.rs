//! Stores the Raft log, the state and snapshots. The only crate that uses RocksDB.
//!
//! # Caller contract
//! 1. Log ids, votes and memberships are opaque bytes of the caller. This crate orders entries by index only.
//! 2. An append or a vote is durable once its callback receives `Ok`. After an error it may or may not be durable.
//! 3. Purge the log at most up to the position of a snapshot that was built or installed: the state has no
//!    write-ahead log and is replayed from the Raft log.
//! 4. After the first [`holdfast_machine::StorageFault`] all writes are refused and the process must restart.
//! 5. A node whose directory opens in quarantine must not vote or acknowledge entries. Neither may one with
//!    [`Stores::damage`], unless it is the only voter.
//! 6. Calls block on the disk unless documented otherwise. Do not call them from async tasks.

#[cfg(test)]
mod crash;
mod delays;
mod disk;
mod failpoint;
mod fault;
mod files;
mod journal;
mod local;
mod log;
#[cfg(feature = "testing")]
pub mod memory;
mod open;
mod options;
mod snapshot;
mod state;
mod suspicion;

pub use fault::FaultHook;
pub use local::{check_owner, lock, read_entries, read_row};
pub use log::{Batches, DurableCallback, LogBounds, LogStore, Purged};
pub use open::{OpenError, Quarantine, Stores, VOTE_FLOOR_FILE, create, open};
pub use options::Options;
pub use snapshot::{
    ReceiveError, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotChunk, SnapshotCursor, SnapshotFile,
    SnapshotHandle, SnapshotHeader, SnapshotReader, SnapshotWriter,
};
pub use state::{
    Applied, ApplyEntry, DigestCheck, DigestMismatch, Payload, StateStore, StateView, VerifyError,
};
