//! Replaces the whole state by a snapshot.
//!
//! The snapshot is copied into a new generation, opened and compared with its header. Then the file `current` is
//! replaced. After a crash before that, the old state is used and the next start removes the new directory. The
//! snapshot stays intact, because its tables are hard-linked.

use super::apply::Applier;
use super::generation::{self, Generation};
use super::store::StateStore;
use super::verify::compare_with_header;
use crate::disk::{Disk, StateMode};
use crate::failpoint::step;
use crate::fault::failed;
use crate::files;
use crate::snapshot::SnapshotHandle;
use holdfast_machine::StorageFault;
use std::io;
use std::path::Path;

impl StateStore {
    /// Replaces the whole state by a snapshot, durably, and makes it the current snapshot. Existing views stay valid.
    ///
    /// # Errors
    /// If the disk fails, the snapshot does not match its header, or it is older than the state. The old state then
    /// stays.
    pub fn install(&self, snapshot: &SnapshotHandle) -> Result<(), StorageFault> {
        let mut applier = self.applier.lock();
        self.faults.check()?;
        let header = snapshot.header();
        if header.index < applier.applied.position.index {
            return Err(StorageFault(format!(
                "the snapshot ends at entry {}, but the state has already applied entry {}",
                header.index, applier.applied.position.index
            )));
        }
        let number = applier.generation.number + 1;
        let dir = self.root.join(number.to_string());
        let installed = populate(&*self.disk, snapshot.dir(), &dir)
            .map_err(|error| failed("copying a snapshot", &error))
            .and_then(|()| {
                step("open a snapshot");
                Generation::open(&self.disk, dir.clone(), number, StateMode::Write)
            })
            .and_then(Applier::load)
            .and_then(|fresh| compare_with_header(&fresh, header).map(|()| fresh));
        let fresh = match installed {
            Ok(fresh) => fresh,
            Err(fault) => {
                let _swept_at_next_start = files::remove_tree(&*self.disk, &dir);
                return Err(fault);
            }
        };
        generation::set_current(&*self.disk, &self.root, number)
            .map_err(|fault| self.faults.raise(fault))?;
        applier.generation.remove_on_close();
        *applier = fresh;
        self.publish(&applier);
        self.snapshots.keep(snapshot.clone());
        Ok(())
    }
}

/// Hard-links tables, which are immutable. Copies the few small files that RocksDB rewrites.
fn populate(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    files::remove_tree(disk, to)?;
    files::make_private_dir(disk, to)?;
    for entry in disk.list(from)? {
        let (source, target) = (from.join(&entry.name), to.join(&entry.name));
        if target.extension().is_some_and(|end| end == "sst") {
            step("link a table");
            disk.link(&source, &target)?;
        } else {
            files::copy_synced(disk, &source, &target)?;
        }
    }
    files::sync_dir(disk, to)
}
