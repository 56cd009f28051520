//! The disk of a server: RocksDB, the operating system's files, and a thread for the committer.

mod log;
mod permissions;
mod read_only;
mod state;
mod thread;
mod tuning;

pub use permissions::check_owner;
pub use read_only::{lock, read_entries, read_row};

use crate::disk::{
    Access, CommitterHandle, Disk, DiskFile, Listed, Lock, LogTable, StateMode, StateTable,
};
use crate::fault::Faults;
use crate::files::naming;
use crate::log::Committer;
use crate::open::OpenError;
use crate::options::Options;
use holdfast_machine::{DiskSpace, StorageFault};
use holdfast_types::StoreId;
use rocksdb::Cache;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time to wait for the lock: the previous process may still be shutting down.
const LOCK_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct Local {
    options: Options,
    /// Shared by both databases, so that one limit covers both.
    cache: Cache,
    /// The identity of a new data directory; random if `None`.
    pub(crate) store_id: Option<StoreId>,
}

impl Local {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            options: options.clone(),
            cache: Cache::new_lru_cache(options.block_cache_bytes),
            store_id: None,
        }
    }
}

impl Disk for Local {
    fn lock(&self, path: &Path) -> Result<Lock, OpenError> {
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let deadline = Instant::now() + LOCK_WAIT;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Box::new(file)),
                Err(TryLockError::Error(error)) => return Err(error.into()),
                Err(TryLockError::WouldBlock) if Instant::now() > deadline => {
                    return Err(OpenError::InUse);
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_WAIT / 20),
            }
        }
    }

    fn make_or_check_dir(&self, dir: &Path) -> Result<(), OpenError> {
        permissions::make_or_check_dir(self, dir)
    }

    fn check_private(&self, path: &Path) -> Result<(), OpenError> {
        permissions::check_private(path)
    }

    fn new_store_id(&self) -> Result<StoreId, OpenError> {
        if let Some(store_id) = self.store_id {
            return Ok(store_id);
        }
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| OpenError::Io(error.to_string()))?;
        Ok(StoreId(bytes))
    }

    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn file(&self, path: &Path, access: Access) -> io::Result<Box<dyn DiskFile>> {
        let create = access == Access::Create;
        let file = OpenOptions::new()
            .read(true)
            .write(access != Access::Read)
            .create(create)
            .truncate(create)
            .mode(0o600)
            .open(path)?;
        Ok(Box::new(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_tree(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists().map_err(|error| naming(path, &error))
    }

    fn space(&self, dir: &Path) -> Option<DiskSpace> {
        let space = rustix::fs::statvfs(dir).ok()?;
        Some(DiskSpace {
            free: space.f_bavail.saturating_mul(space.f_frsize),
            total: space.f_blocks.saturating_mul(space.f_frsize),
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Listed>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            found.push(Listed {
                name: entry.file_name().to_string_lossy().into_owned(),
                len: entry.metadata()?.len(),
            });
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    fn open_log_read_only(&self, dir: &Path) -> Result<Arc<dyn LogTable>, StorageFault> {
        log::open_read_only(dir, &self.options, &self.cache)
    }

    fn open_log(
        &self,
        dir: &Path,
        faults: &Arc<Faults>,
    ) -> Result<Arc<dyn LogTable>, StorageFault> {
        log::open(dir, &self.options, &self.cache, faults)
    }

    fn open_state(&self, dir: &Path, mode: StateMode) -> Result<Arc<dyn StateTable>, StorageFault> {
        state::open(dir, &self.options, &self.cache, mode)
    }

    fn evict_blocks(&self) {
        let mut cache = self.cache.clone();
        cache.set_capacity(0);
        cache.set_capacity(self.options.block_cache_bytes);
    }

    fn can_block(&self) -> bool {
        true
    }

    fn run_committer(&self, committer: Committer) -> io::Result<Box<dyn CommitterHandle>> {
        thread::start(committer)
    }
}

impl DiskFile for File {
    fn read_exact_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()> {
        FileExt::read_exact_at(self, buffer, at)
    }

    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, at)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        Self::set_len(self, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data() // also syncs the file's length
    }
}
