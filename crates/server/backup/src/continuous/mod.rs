//! Continuous backup: base snapshots, and segments with the changes after them.

pub(crate) mod archive_reader;
pub mod archive_status;
pub(crate) mod archiver;
pub(crate) mod verification;
