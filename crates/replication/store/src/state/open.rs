//! Finds the current generation of the state, and opens it.

use super::apply::{Applier, applied_index};
use super::generation::{self, Generation};
use super::verify::{VerifyError, verify_files};
use crate::disk::{Disk, StateMode};
use crate::files;
use crate::open::OpenError;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FIRST: u64 = 1;

/// The state as it is on disk.
pub(crate) struct FoundState<'a> {
    disk: &'a Arc<dyn Disk>,
    root: &'a Path,
    number: u64,
    /// The index of the last applied entry.
    pub(crate) applied: Option<u64>,
}

impl<'a> FoundState<'a> {
    /// Changes nothing. When RocksDB opens for writing, it deletes the tables that a damaged manifest does not list.
    pub(crate) fn inspect(
        disk: &'a Arc<dyn Disk>,
        root: &'a Path,
        is_new: bool,
    ) -> Result<Self, OpenError> {
        let mut found = Self { disk, root, number: FIRST, applied: None };
        let present = generation::all(&**disk, root)?;
        let problem = match generation::current(&**disk, root).map_err(OpenError::of) {
            Ok(None) if is_new => return Ok(found),
            Ok(Some(number)) if present.contains(&number) => {
                found.number = number;
                let table = disk.open_state(&found.dir(), StateMode::Inspect);
                let applied = table.and_then(|table| applied_index(&*table));
                found.applied = applied.map_err(OpenError::of)?;
                return Ok(found);
            }
            Ok(Some(number)) => format!("names generation {number}"),
            Ok(None) => "is missing".to_owned(),
            Err(OpenError::Corrupt(_)) => "contains no number".to_owned(),
            Err(error) => return Err(error),
        };
        let repair = match present.as_slice() {
            [only] => format!(". First try to write {only} to that file"),
            _ => String::new(),
        };
        Err(OpenError::Corrupt(format!(
            "the file `state/current` {problem}, and `state/` has the generations {present:?}{repair}"
        )))
    }

    fn dir(&self) -> PathBuf {
        self.root.join(self.number.to_string())
    }

    /// Reads all rows.
    pub(crate) fn verify(&self) -> Result<(), VerifyError> {
        tracing::warn!("scanning all data after a storage fault");
        verify_files(self.disk, &self.dir(), None)
    }

    /// Opens it. Once an undamaged state is open, the other generations are removed.
    pub(crate) fn open(self, mode: StateMode) -> Result<Applier, OpenError> {
        let (disk, dir) = (&**self.disk, self.dir());
        if mode == StateMode::Create && !disk.exists(&dir)? {
            files::make_private_dir(disk, &dir)?;
        }
        let opened = Generation::open(self.disk, dir, self.number, mode);
        let applier = opened.and_then(Applier::load).map_err(OpenError::of)?;
        match mode {
            StateMode::Create => {
                generation::set_current(disk, self.root, self.number).map_err(OpenError::of)?;
            }
            StateMode::Write => generation::remove_others(disk, self.root, self.number)?,
            StateMode::Inspect | StateMode::Salvage => {}
        }
        Ok(applier)
    }
}
