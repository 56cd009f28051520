//! Work that no request waits for. All but `read_times` runs on the leader.

pub(crate) mod failures;
pub(crate) mod jobs;
pub(crate) mod leader;
pub(crate) mod read_times;
pub(crate) mod removal;
pub(crate) mod retained_mounts;
mod sync;
mod token_remains;
