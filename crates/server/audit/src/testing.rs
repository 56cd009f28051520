//! Lets tests make files fail or hang.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// What happens when lines are appended to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Half of them are written, then the disk is full.
    Full,
    /// Nothing, until the fault ends.
    Hang,
    /// The first append succeeds, then the disk is full.
    FullAfterOne,
}

static FAULTS: parking_lot::Mutex<BTreeMap<PathBuf, Fault>> =
    parking_lot::Mutex::new(BTreeMap::new());
static CHANGED: parking_lot::Condvar = parking_lot::Condvar::new();

/// Begins or ends a fault.
pub fn set(path: &Path, fault: Option<Fault>) {
    let mut faults = FAULTS.lock();
    match fault {
        Some(fault) => faults.insert(path.to_owned(), fault),
        None => faults.remove(path),
    };
    CHANGED.notify_all();
}

/// The part of the lines that can be written. Does not return while the file hangs.
pub(crate) fn writable<'a>(path: &Path, lines: &'a [u8]) -> &'a [u8] {
    let mut faults = FAULTS.lock();
    while faults.get(path) == Some(&Fault::Hang) {
        CHANGED.wait(&mut faults);
    }
    match faults.get(path) {
        Some(Fault::Full) => &lines[..lines.len() / 2],
        _ => lines,
    }
}

/// The result of writing that part.
pub(crate) fn result(path: &Path) -> Result<()> {
    let mut faults = FAULTS.lock();
    match faults.get(path) {
        Some(Fault::Full) => return Err(ErrorKind::StorageFull.into()),
        Some(Fault::FullAfterOne) => drop(faults.insert(path.to_owned(), Fault::Full)),
        _ => {}
    }
    Ok(())
}
