//! Gives the store access to one incarnation of the disk.

use super::incarnation::Incarnation;
use super::log::MemoryLog;
use super::names::{Content, Node};
use super::state::MemoryState;
use super::task;
use crate::disk::{
    Access, CommitterHandle, Disk, DiskFile, Listed, Lock, LogTable, StateMode, StateTable,
};
use crate::fault::Faults;
use crate::log::Committer;
use crate::open::{JOURNAL_FILE, OpenError};
use crate::options::Options;
use holdfast_machine::{BoxFuture, DiskSpace, StorageFault};
use holdfast_types::StoreId;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) type Spawn = Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

/// One incarnation of the disk, as the store uses it.
pub(super) struct Mount {
    incarnation: Arc<Incarnation>,
    store_id: StoreId,
    state_buffer_bytes: usize,
    spawn: Spawn,
}

impl Mount {
    pub(super) fn new(
        incarnation: Arc<Incarnation>,
        store_id: StoreId,
        options: &Options,
        spawn: Spawn,
    ) -> Self {
        Self { incarnation, store_id, state_buffer_bytes: options.state_write_buffer_bytes, spawn }
    }

    fn log(&self, dir: &Path) -> MemoryLog {
        MemoryLog { incarnation: Arc::clone(&self.incarnation), rows: self.incarnation.log(dir) }
    }

    pub(super) fn share(self) -> Arc<dyn Disk> {
        Arc::new(self)
    }
}

/// Locks the data directory until dropped.
struct InUse(Arc<Incarnation>);

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl Disk for Mount {
    fn lock(&self, _path: &Path) -> Result<Lock, OpenError> {
        if !self.incarnation.try_lock() {
            return Err(OpenError::InUse);
        }
        Ok(Box::new(InUse(Arc::clone(&self.incarnation))))
    }

    fn make_or_check_dir(&self, dir: &Path) -> Result<(), OpenError> {
        let mut names = self.incarnation.names.lock();
        if names.get(dir).is_none() {
            names.make_dir(dir)?;
            names.sync();
        }
        Ok(())
    }

    fn check_private(&self, _path: &Path) -> Result<(), OpenError> {
        Ok(())
    }

    fn new_store_id(&self) -> Result<StoreId, OpenError> {
        Ok(self.store_id)
    }

    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        self.incarnation.on_write([])?;
        self.incarnation.names.lock().make_dir(dir)
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        self.incarnation.names.lock().sync();
        Ok(())
    }

    fn file(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        let mut names = self.incarnation.names.lock();
        if access == Access::Create {
            self.incarnation.on_write([])?;
            names.set(path, Node::File(Arc::default()));
        } else {
            self.incarnation.on_read()?;
        }
        Ok(Box::new(MemoryFile {
            incarnation: Arc::clone(&self.incarnation),
            path: path.to_owned(),
            content: Arc::clone(names.file(path)?),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.incarnation.on_write([])?;
        self.incarnation.names.lock().rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.incarnation.on_write([])?;
        let mut names = self.incarnation.names.lock();
        let file = Arc::clone(names.file(from)?);
        names.set(to, Node::File(file));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.incarnation.names.lock().remove(path)
    }

    fn remove_tree(&self, dir: &Path) -> io::Result<()> {
        self.incarnation.states.lock().remove(dir);
        self.incarnation.names.lock().remove(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.incarnation.on_read()?;
        Ok(self.incarnation.names.lock().get(path).is_some())
    }

    fn space(&self, _dir: &Path) -> Option<DiskSpace> {
        None
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Listed>> {
        self.incarnation.on_read()?;
        let names = self.incarnation.names.lock();
        let listed = names.list(dir)?.into_iter().map(|(path, len)| Listed {
            name: path
                .file_name()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default(),
            len,
        });
        Ok(listed.collect())
    }

    fn open_log_read_only(&self, dir: &Path) -> Result<Arc<dyn LogTable>, StorageFault> {
        Ok(Arc::new(self.log(dir)))
    }

    fn open_log(
        &self,
        dir: &Path,
        _faults: &Arc<Faults>,
    ) -> Result<Arc<dyn LogTable>, StorageFault> {
        Ok(Arc::new(self.log(dir)))
    }

    fn open_state(&self, dir: &Path, mode: StateMode) -> Result<Arc<dyn StateTable>, StorageFault> {
        Ok(Arc::new(MemoryState {
            incarnation: Arc::clone(&self.incarnation),
            rows: self.incarnation.state(dir, mode == StateMode::Create)?,
            mode,
            buffer_bytes: self.state_buffer_bytes,
        }))
    }

    fn can_block(&self) -> bool {
        false
    }

    fn run_committer(&self, committer: Committer) -> io::Result<Box<dyn CommitterHandle>> {
        let (handle, task) = task::start(committer, Arc::clone(&self.incarnation));
        (self.spawn)(task);
        Ok(handle)
    }
}

struct MemoryFile {
    incarnation: Arc<Incarnation>,
    path: PathBuf,
    content: Arc<Mutex<Content>>,
}

fn place(at: u64) -> usize {
    usize::try_from(at).expect("a file fits in memory")
}

impl DiskFile for MemoryFile {
    fn read_exact_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()> {
        self.incarnation.on_read()?;
        let content = self.content.lock();
        let from = content.written.get(place(at)..).unwrap_or_default();
        let wanted = from.get(..buffer.len());
        buffer.copy_from_slice(wanted.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        let done = self.incarnation.on_write([bytes]);
        // After an error, the data may be there or not.
        let mut content = self.content.lock();
        let written = Arc::make_mut(&mut content.written);
        let end = place(at) + bytes.len();
        if written.len() < end {
            written.resize(end, 0);
        }
        written[place(at)..end].copy_from_slice(bytes);
        done
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.incarnation.on_write([])?;
        Arc::make_mut(&mut self.content.lock().written).resize(place(len), 0);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.incarnation.on_read()?;
        Ok(self.content.lock().written.len() as u64)
    }

    fn sync(&self) -> io::Result<()> {
        if self.incarnation.ignored_syncs().journal && self.path.ends_with(JOURNAL_FILE) {
            return Ok(());
        }
        let mut content = self.content.lock();
        content.synced = Arc::clone(&content.written);
        Ok(())
    }
}
