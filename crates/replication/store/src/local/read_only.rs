//! Reads a data directory without changing it, to find out which version wrote it.
//!
//! Only what RocksDB has on disk is seen: neither the journal nor the log is replayed.

use super::{Local, tuning};
use crate::disk::Disk as _;
use crate::fault::failed;
use crate::log::keys;
use crate::open::OpenError;
use crate::options::Options;
use crate::state::current_generation;
use bytes::Bytes;
use holdfast_machine::{Row, StorageFault};
use rocksdb::DB;
use std::path::Path;

/// Keeps other processes from opening the data directory until the result is dropped.
///
/// # Errors
/// If it is in use, or belongs to another user.
pub fn lock(dir: &Path) -> Result<Box<dyn Send + Sync>, OpenError> {
    super::check_owner(dir)?;
    Local::new(&Options::default()).lock(&dir.join("LOCK"))
}

/// A row of the state.
pub fn read_row(dir: &Path, key: &[u8]) -> Result<Option<Row>, StorageFault> {
    let (local, root) = (Local::new(&Options::default()), dir.join("state"));
    let Some(number) = current_generation(&local, &root)? else {
        return Ok(None);
    };
    // Even a read-only open would create the directory.
    let dir = root.join(number.to_string());
    std::fs::metadata(&dir).map_err(|error| failed("finding the state", &error))?;
    let tuning = tuning::state_options(&local.options, &local.cache);
    let row = DB::open_for_read_only(&tuning, dir, false)
        .and_then(|db| db.get(key))
        .map_err(|error| failed("reading the state", &error))?;
    row.as_deref().map(Row::decode).transpose()
}

/// Passes the entries of the log to `visit`, in order.
pub fn read_entries(dir: &Path, visit: &mut dyn FnMut(Bytes)) -> Result<(), StorageFault> {
    let dir = dir.join("log");
    if !super::log::is_created(&dir)? {
        return Ok(());
    }
    let table = Local::new(&Options::default()).open_log_read_only(&dir)?;
    table.walk(&keys::entry_key(0), &keys::ENTRIES_END, &mut |key, value| {
        let entry = keys::entry_index(key).and_then(|index| keys::decode_entry(index, value));
        visit(entry.ok_or_else(|| StorageFault("a log entry is corrupt".to_owned()))?);
        Ok(true)
    })
}
