//! Migrates data directories of format 0, which commit `faf6c203` wrote. All decoders of that format are here.
//!
//! Format 0 has the same keys, encrypted names and database files as later formats. It differs in the header of
//! records, the rules for applying transactions, the seal configuration, and the records of mounts and tokens.
//!
//! 1. `directory`: copy the old files, because opening them changes them.
//! 2. `replay`: apply the entries that are only in the log, by the rules of format 0.
//! 3. `keys`, `convert`: decrypt each record and convert it to format 1, which every later version reads.
//! 4. `new_log`: encrypt the records into a new Raft log. This module explains why that is safe for a cluster.
//! 5. `verify`: apply that log, unseal it with the same shares, and read every record back.
//! 6. `directory`: exchange the files.
//!
//! Plaintext and shares stay in memory.

mod convert;
mod directory;
mod error;
mod keys;
mod migration;
mod new_log;
mod replay;
mod verify;

pub use directory::{NeedsMigration, detect};
pub use error::{MigrateError, ShareError};
pub use migration::{Migration, Phase, Progress, Report};
