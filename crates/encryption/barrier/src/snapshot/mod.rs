//! Snapshots: the whole state in a file, encrypted as it is stored.

mod archive;
mod carry_over;
pub mod continuous;
mod decrypt;
pub(crate) mod destroyed_credentials;
mod format;
mod reader;
mod records;
mod restore;
mod view;
mod writer;

pub use archive::unpacked;
pub use carry_over::Carry;
pub use decrypt::DecryptedRecords;
pub use format::{SnapshotEnd, SnapshotError, SnapshotHeader};
pub use reader::{Snapshot, SnapshotReader};
pub use records::RecordDifference;
pub use restore::{Keep, RestoreError, Restorer};
pub use view::{OpenError, OpenSnapshot};
pub use writer::SnapshotWriter;

pub(crate) use restore::is_running;
