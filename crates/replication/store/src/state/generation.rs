//! The state database is stored in numbered directories, one per generation. Installing a snapshot creates the next
//! generation; the file `current` names the one in use, so replacing the state is one rename of that file.
//!
//! Invariant: directories other than the current one are not needed. Each is removed when its last view is dropped,
//! or at the next start.

use super::cache::RowCache;
use crate::disk::{Disk, Rows, StateMode, StateTable};
use crate::fault::failed;
use crate::files;
use holdfast_machine::{StorageFault, Table};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Contains the number of the current generation, in decimal.
const CURRENT_FILE: &str = "current";

pub(crate) struct Generation {
    pub(crate) number: u64,
    pub(crate) mode: StateMode,
    // Fields are dropped in order: the table must be closed before its directory is removed.
    pub(crate) table: Arc<dyn StateTable>,
    pub(crate) cache: RowCache,
    place: Place,
}

struct Place {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    obsolete: AtomicBool,
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.obsolete.load(Ordering::Acquire)
            && let Err(error) = files::remove_tree(&*self.disk, &self.dir)
        {
            tracing::warn!(%error, "cannot remove the previous state, will retry at next start");
        }
    }
}

impl Generation {
    /// Opens the table of a generation.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dir: PathBuf,
        number: u64,
        mode: StateMode,
    ) -> Result<Self, StorageFault> {
        Ok(Self {
            number,
            mode,
            table: disk.open_state(&dir, mode)?,
            cache: RowCache::new(),
            place: Place { disk: Arc::clone(disk), dir, obsolete: AtomicBool::new(false) },
        })
    }

    /// Removes the directory once the table is closed.
    pub(crate) fn remove_on_close(&self) {
        self.place.obsolete.store(true, Ordering::Release);
    }
}

/// A snapshot of a generation's rows. It keeps the generation open.
pub(crate) struct Pinned {
    // Fields are dropped in order.
    pub(crate) rows: Box<dyn Rows>,
    pub(crate) generation: Arc<Generation>,
}

impl Pinned {
    pub(crate) fn take(generation: &Arc<Generation>) -> Self {
        Self { rows: Arc::clone(&generation.table).pin(), generation: Arc::clone(generation) }
    }
}

impl Table for Pinned {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageFault> {
        self.rows.get(key)
    }
}

/// Makes a generation the current one, durably.
pub(crate) fn set_current(disk: &dyn Disk, root: &Path, number: u64) -> Result<(), StorageFault> {
    files::replace_file(disk, &root.join(CURRENT_FILE), number.to_string().as_bytes())
        .map_err(|error| failed("writing the file `current` of the state", &error))
}

/// The current generation; `None` before the first.
pub(crate) fn current(disk: &dyn Disk, root: &Path) -> Result<Option<u64>, StorageFault> {
    let content = files::read_if_there(disk, &root.join(CURRENT_FILE))
        .map_err(|error| failed("reading the file `current` of the state", &error))?;
    let Some(content) = content else {
        return Ok(None);
    };
    let number = std::str::from_utf8(&content).ok().and_then(|text| text.trim_end().parse().ok());
    number
        .map(Some)
        .ok_or_else(|| StorageFault("the file `current` of the state is corrupt".to_owned()))
}

/// The generations that have a directory.
pub(crate) fn all(disk: &dyn Disk, root: &Path) -> std::io::Result<Vec<u64>> {
    let entries = disk.list(root)?.into_iter();
    Ok(entries.filter_map(|it| it.name.parse().ok()).collect())
}

/// Removes all generations except `keep`.
pub(crate) fn remove_others(disk: &dyn Disk, root: &Path, keep: u64) -> std::io::Result<()> {
    let mut others = all(disk, root)?.into_iter().filter(|it| *it != keep);
    others.try_for_each(|number| files::remove_tree(disk, &root.join(number.to_string())))
}
