//! Opens the current generation of the state and removes all others.

use super::apply::Applier;
use super::generation::{self, Generation};
use crate::disk::Disk;
use crate::files;
use crate::open::OpenError;
use std::path::Path;
use std::sync::Arc;

const FIRST: u64 = 1;

/// Opens the state in the existing directory `root`. Creates the first generation only if the data directory is
/// `new`.
pub(crate) fn open_state(
    disk: &Arc<dyn Disk>,
    root: &Path,
    new: bool,
) -> Result<Applier, OpenError> {
    let number = match generation::current(&**disk, root).map_err(OpenError::of)? {
        Some(number) => number,
        None if new => FIRST,
        None => {
            let text = "the file `current` is missing".to_owned();
            return Err(OpenError::Corrupt(text));
        }
    };
    generation::remove_others(&**disk, root, number)?;
    if new && !disk.exists(&root.join(number.to_string())) {
        files::make_private_dir(&**disk, &root.join(number.to_string()))?;
    }
    let opened = Generation::open(disk, root, number, new).map_err(OpenError::of)?;
    let applier = Applier::load(opened).map_err(OpenError::of)?;
    if new {
        generation::set_current(&**disk, root, number).map_err(OpenError::of)?;
    }
    Ok(applier)
}
