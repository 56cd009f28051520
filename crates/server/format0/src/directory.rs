//! Recognises a data directory of format 0, and replaces its files so that a crash at any step loses nothing.
//!
//! ```text
//! <data>/migration.tmp/old     a copy of the old files
//! <data>/migration.tmp/new     the new files
//! <data>/migration.tmp/check   the state that is verified, in a cluster of several nodes
//! <data>/format-0              the old files, afterwards
//! ```
//! Everything stays inside the data directory, which may be a mount point. The old `store-id` is moved out first and the
//! new one is moved in last, and no version opens a directory without it. Until the first move, another run starts
//! over; after it, the new files are verified and another run only completes the moves.

use crate::error::{MigrateError, at};
use crate::keys::OLD_SEAL_CONFIG;
use crate::migration::{Phase, Progress};
use holdfast_consensus::{EntryPayload, read_entry};
use holdfast_machine::{Command, StorageFault, SystemKey, Write};
use holdfast_store::{OpenError, VOTE_FLOOR_FILE};
use std::fs::{self, DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const STORE_ID: &str = "store-id";
const STAGING: &str = "migration.tmp";
const OLD_FILES: &str = "format-0";
/// In the order in which the new ones are moved in.
const PARTS: [&str; 6] = ["log", "state", "snapshots", "watermark", VOTE_FLOOR_FILE, STORE_ID];

/// A node cannot start on this data directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} has data of format 0, which must be migrated once. Stop all nodes, run `holdfast operator migrate-data \
     --data-dir {0}` on each one with its own directory and the unseal shares, and start them as before"
)]
pub struct NeedsMigration(PathBuf);

/// Whether a directory has data of format 0 or an unfinished migration. Changes no data. Blocks on the disk.
///
/// # Errors
/// If the directory is in use, belongs to another user, or cannot be read.
pub fn detect(dir: &Path) -> Result<Option<NeedsMigration>, OpenError> {
    holdfast_store::check_owner(dir)?;
    let is_needed = if dir.join(STORE_ID).try_exists()? {
        let _lock = holdfast_store::lock(dir)?;
        match has_format_0(dir).map_err(OpenError::of) {
            // Opening the store reports a damaged directory, or quarantines it.
            Err(OpenError::Corrupt(_)) => false,
            found => found?,
        }
    } else {
        is_half_moved(dir)?
    };
    Ok(is_needed.then(|| NeedsMigration(dir.to_owned())))
}

/// Only the seal configuration shows the format. After a crash it may be in the log alone.
fn has_format_0(dir: &Path) -> Result<bool, StorageFault> {
    let key = SystemKey::SealConfig.to_bytes();
    if let Some(row) = holdfast_store::read_row(dir, &key)? {
        return Ok(row.value.first() == Some(&OLD_SEAL_CONFIG));
    }
    let mut version = None;
    let read = holdfast_store::read_entries(dir, &mut |entry| {
        let payload = read_entry(entry).map(|entry| entry.payload);
        let Ok(EntryPayload::Command(Command::Transaction(txn))) = payload else {
            return;
        };
        for write in txn.writes {
            if let Write::Put(put) = write
                && put.key == key
            {
                version = put.value.first().copied();
            }
        }
    });
    match version {
        Some(version) => Ok(version == OLD_SEAL_CONFIG),
        None => read.map(|()| false),
    }
}

fn is_half_moved(dir: &Path) -> std::io::Result<bool> {
    Ok(!dir.join(STORE_ID).try_exists()?
        && dir.join(OLD_FILES).join(STORE_ID).try_exists()?
        && dir.join(STAGING).join("new").join(STORE_ID).try_exists()?)
}

fn exists(path: &Path) -> Result<bool, MigrateError> {
    at(path, path.try_exists())
}

/// A locked data directory that is being migrated.
pub(crate) struct Directory {
    path: PathBuf,
    /// The new files are verified, and the first move may have happened.
    is_committed: bool,
    _lock: Box<dyn Send + Sync>,
}

impl Directory {
    pub(crate) fn lock(path: &Path) -> Result<Self, MigrateError> {
        if !exists(&path.join(STORE_ID))? && !at(path, is_half_moved(path))? {
            return Err(MigrateError::NoStore);
        }
        let lock = holdfast_store::lock(path)?;
        let is_committed = if at(path, is_half_moved(path))? {
            true
        } else if has_format_0(path)? {
            false
        } else if !exists(&path.join(VOTE_FLOOR_FILE))? {
            return Err(MigrateError::NotFormat0);
        } else if exists(&path.join(STAGING))? {
            true
        } else {
            return Err(MigrateError::AlreadyMigrated);
        };
        let old_files = path.join(OLD_FILES);
        if !is_committed
            && exists(&old_files)?
            && at(&old_files, fs::read_dir(&old_files))?.next().is_some()
        {
            return Err(MigrateError::Occupied(old_files));
        }
        Ok(Self { path: path.to_owned(), is_committed, _lock: lock })
    }

    pub(crate) const fn is_committed(&self) -> bool {
        self.is_committed
    }

    pub(crate) fn staged(&self, name: &str) -> PathBuf {
        self.path.join(STAGING).join(name)
    }

    /// Discards what an earlier run has left, and returns a copy of the old files.
    pub(crate) fn copy_old(&self, progress: Progress<'_>) -> Result<PathBuf, MigrateError> {
        progress(Phase::Reading, 0);
        self.remove_staging()?;
        let copy = self.staged("old");
        make_dir(&copy)?;
        for name in ["log", "state", "watermark", "retired", STORE_ID] {
            let part = self.path.join(name);
            if exists(&part)? {
                copy_tree(&part, &copy.join(name))?;
                progress(Phase::Reading, 0);
            }
        }
        Ok(copy)
    }

    /// Moves the old files away and the new ones in. Returns where the old ones are.
    pub(crate) fn exchange(&mut self, progress: Progress<'_>) -> Result<PathBuf, MigrateError> {
        let (old_files, new_files) = (self.path.join(OLD_FILES), self.staged("new"));
        if !self.is_committed {
            make_dir(&old_files)?;
            for dir in [&new_files, &self.path.join(STAGING), &self.path] {
                sync(dir)?;
            }
            self.is_committed = true;
            progress(Phase::Replacing, 0);
            move_part(STORE_ID, &self.path, &old_files)?;
        }
        for name in PARTS {
            // A part that is no longer staged is in its place.
            if !exists(&new_files.join(name))? {
                continue;
            }
            if exists(&self.path.join(name))? {
                progress(Phase::Replacing, 0);
                move_part(name, &self.path, &old_files)?;
            }
            progress(Phase::Replacing, 0);
            move_part(name, &new_files, &self.path)?;
        }
        progress(Phase::Replacing, 0);
        self.remove_staging()?;
        Ok(old_files)
    }

    fn remove_staging(&self) -> Result<(), MigrateError> {
        let staging = self.path.join(STAGING);
        if exists(&staging)? {
            at(&staging, fs::remove_dir_all(&staging))?;
        }
        Ok(())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if !self.is_committed {
            let _removed_by_the_next_run = self.remove_staging();
        }
    }
}

fn make_dir(dir: &Path) -> Result<(), MigrateError> {
    at(dir, DirBuilder::new().recursive(true).mode(0o700).create(dir))
}

pub(crate) fn sync(path: &Path) -> Result<(), MigrateError> {
    at(path, File::open(path).and_then(|file| file.sync_all()))
}

fn move_part(name: &str, from: &Path, to: &Path) -> Result<(), MigrateError> {
    let part = from.join(name);
    at(&part, fs::rename(&part, to.join(name)))?;
    sync(to)?;
    sync(from)
}

fn copy_tree(from: &Path, to: &Path) -> Result<(), MigrateError> {
    if at(from, fs::metadata(from))?.is_dir() {
        make_dir(to)?;
        for entry in at(from, fs::read_dir(from))? {
            let name = at(from, entry)?.file_name();
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
        return Ok(());
    }
    // RocksDB never changes a table file.
    if from.extension().is_some_and(|end| end == "sst") && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    at(from, fs::copy(from, to))?;
    at(to, fs::set_permissions(to, Permissions::from_mode(0o600)))
}
