//! Snapshots: checkpoints of the state database, read and received in chunks of bounded size.

mod dir;
mod header;
mod reader;
mod writer;

pub use dir::SnapshotHandle;
pub use header::{
    SNAPSHOT_CHUNK_BYTES_MAX, SnapshotChunk, SnapshotCursor, SnapshotFile, SnapshotHeader,
};
pub use reader::SnapshotReader;
pub use writer::{ReceiveError, SnapshotWriter};

pub(crate) use dir::SnapshotDir;
