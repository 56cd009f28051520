//! The content of a simulated disk between two crashes.

use super::crash::{CrashKind, CrashSeed};
use super::log::LogRows;
use super::names::{Content, Names, Node};
use super::settings::{DiskOp, IgnoredSyncs, Settings};
use super::state::StateRows;
use crate::fault::failed;
use holdfast_machine::StorageFault;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The only file of a checkpoint.
const ROWS_FILE: &str = "rows.sst";

/// The content of the disk until the next crash.
pub(super) struct Incarnation {
    settings: Arc<Mutex<Settings>>,
    over: AtomicBool,
    in_use: AtomicBool,
    pub(super) names: Mutex<Names>,
    /// By directory.
    pub(super) logs: Mutex<BTreeMap<PathBuf, Arc<Mutex<LogRows>>>>,
    pub(super) states: Mutex<BTreeMap<PathBuf, Arc<Mutex<StateRows>>>>,
}

impl Incarnation {
    pub(super) fn new(settings: Arc<Mutex<Settings>>) -> Self {
        Self {
            settings,
            over: AtomicBool::new(false),
            in_use: AtomicBool::new(false),
            names: Mutex::default(),
            logs: Mutex::default(),
            states: Mutex::default(),
        }
    }

    /// The content after a crash. It shares no mutable data with this one.
    pub(super) fn after_crash(&self, kind: CrashKind, seed: &mut CrashSeed) -> Self {
        let names = self.names.lock().after_crash(kind, seed);
        let mut logs = BTreeMap::new();
        for (dir, rows) in &*self.logs.lock() {
            if names.get(dir).is_some() {
                let left = rows.lock().after_crash(kind, seed);
                logs.insert(dir.clone(), Arc::new(Mutex::new(left)));
            }
        }
        let mut states = BTreeMap::new();
        for (dir, rows) in &*self.states.lock() {
            if names.get(dir).is_some() {
                let left = rows.lock().after_crash(kind, seed);
                states.insert(dir.clone(), Arc::new(Mutex::new(left)));
            }
        }
        Self {
            names: Mutex::new(names),
            logs: Mutex::new(logs),
            states: Mutex::new(states),
            ..Self::new(Arc::clone(&self.settings))
        }
    }

    /// Ends this incarnation: later operations on it have no effect.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Locks the data directory; false if it is already locked.
    pub(super) fn try_lock(&self) -> bool {
        !self.in_use.swap(true, Ordering::SeqCst)
    }

    pub(super) fn release(&self) {
        self.in_use.store(false, Ordering::SeqCst);
    }

    /// Called before a write of these byte strings.
    pub(super) fn on_write<'a>(
        &self,
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        if self.is_over() {
            return Ok(());
        }
        self.settings.lock().on_write(pieces)
    }

    /// Called before a read of a file or a directory.
    pub(super) fn on_read(&self) -> io::Result<()> {
        if self.is_over() {
            return Ok(());
        }
        self.settings.lock().on_read()
    }

    /// Called before a read of the log or the state.
    pub(super) fn on_table_read(&self) -> Result<(), StorageFault> {
        self.on_read().map_err(|error| failed("reading a table", &error))
    }

    pub(super) fn ignored_syncs(&self) -> IgnoredSyncs {
        self.settings.lock().ignored_syncs
    }

    pub(super) fn latency(&self, op: DiskOp) -> Duration {
        let latency = self.settings.lock().latency.clone();
        latency.map_or(Duration::ZERO, |latency| latency(op))
    }

    pub(super) fn make_checkpoint(&self, dir: &Path, file: Vec<u8>) -> io::Result<()> {
        self.on_write([file.as_slice()])?;
        let file = Arc::new(file);
        let content = Content { written: Arc::clone(&file), synced: file };
        let mut names = self.names.lock();
        names.make_dir(dir)?;
        names.set(&dir.join(ROWS_FILE), Node::File(Arc::new(Mutex::new(content))));
        names.sync();
        Ok(())
    }

    pub(super) fn log(&self, dir: &Path) -> Arc<Mutex<LogRows>> {
        Arc::clone(self.logs.lock().entry(dir.to_owned()).or_default())
    }

    /// The state in a directory; read from a checkpoint when first opened.
    pub(super) fn state(
        &self,
        dir: &Path,
        create: bool,
    ) -> Result<Arc<Mutex<StateRows>>, StorageFault> {
        self.on_table_read()?;
        let mut states = self.states.lock();
        if let Some(rows) = states.get(dir) {
            return Ok(Arc::clone(rows));
        }
        let names = self.names.lock();
        let rows = match names.file(&dir.join(ROWS_FILE)) {
            Ok(file) => StateRows::decode(&file.lock().written)
                .ok_or_else(|| StorageFault("opening the state: it is corrupt".to_owned()))?,
            Err(_) if create => StateRows::default(),
            Err(error) => return Err(failed("opening the state", &error)),
        };
        let rows = Arc::new(Mutex::new(rows));
        states.insert(dir.to_owned(), Arc::clone(&rows));
        Ok(rows)
    }
}
