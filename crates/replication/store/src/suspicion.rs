//! The file `suspect`, which carries a storage fault to the next start. That start reads all data first.

use crate::disk::Disk;
use crate::files;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FILE: &str = "suspect";

pub(crate) struct Suspicion {
    disk: Arc<dyn Disk>,
    file: PathBuf,
}

impl Suspicion {
    pub(crate) fn of(disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk: Arc::clone(disk), file: dir.join(FILE) }
    }

    /// Only the name counts. The content is for operators.
    pub(crate) fn is_recorded(&self) -> io::Result<bool> {
        self.disk.exists(&self.file)
    }

    /// A disk that has just failed may refuse this too. Then only the periodic scan finds the damage again.
    pub(crate) fn record(&self, why: &impl Display) {
        let content = format!("{why}\n");
        if let Err(error) = files::replace_file(&*self.disk, &self.file, content.as_bytes()) {
            tracing::error!(%error, "cannot mark the data directory as suspect");
        }
    }

    /// Needs no sync: if the file returns after a crash, the scan is repeated.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.disk.remove_file(&self.file)
    }
}
