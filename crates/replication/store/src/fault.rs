//! Stops all writes after the first storage fault.
//!
//! After a failed write the content of RocksDB is unknown until it is reopened. So nothing is written after the first
//! failure: every later call returns that fault, and a hook tells the process once that it must stop.

use crate::disk::Lock;
use crate::suspicion::Suspicion;
use holdfast_machine::StorageFault;
use parking_lot::Mutex;
use std::fmt::Display;
use std::sync::OnceLock;

/// Called once with the first fault, on the thread where it occurred. The process is expected to stop.
pub type FaultHook = Box<dyn FnOnce(&StorageFault) + Send>;

/// Shared by everything that reads or writes the directory; holds its lock.
pub(crate) struct Faults {
    first: OnceLock<StorageFault>,
    hooks: Mutex<Hooks>,
    pub(crate) suspicion: Suspicion,
    _lock: Lock,
}

#[derive(Default)]
struct Hooks {
    waiting: Vec<FaultHook>,
    /// Whether a fault occurred. False after [`Faults::refuse`].
    met: bool,
}

impl Faults {
    pub(crate) fn new(lock: Lock, suspicion: Suspicion) -> Self {
        Self { first: OnceLock::new(), hooks: Mutex::default(), suspicion, _lock: lock }
    }

    /// Registers a hook for the first fault. Calls it at once if a fault has already occurred.
    pub(crate) fn on_first(&self, hook: FaultHook) {
        let mut hooks = self.hooks.lock();
        match self.first.get().filter(|_| hooks.met) {
            Some(fault) => {
                drop(hooks);
                hook(fault);
            }
            None => hooks.waiting.push(hook),
        }
    }

    /// Refuses all writes without calling the hooks. Used for quarantine.
    pub(crate) fn refuse(&self, why: &impl Display) {
        let _already = self.first.set(StorageFault(why.to_string()));
    }

    /// Returns the first fault, if any.
    pub(crate) fn check(&self) -> Result<(), StorageFault> {
        self.first.get().map_or(Ok(()), |fault| Err(fault.clone()))
    }

    /// Records a fault. The first one is noted for the next start, and passed to the hooks.
    pub(crate) fn raise(&self, fault: StorageFault) -> StorageFault {
        let hooks = {
            let mut hooks = self.hooks.lock();
            if self.first.set(fault.clone()).is_ok() {
                hooks.met = true;
                tracing::error!(%fault, "storage failed, all writes are refused");
                if Cause::of(&fault.0) != Cause::Exhausted {
                    self.suspicion.record(&fault);
                }
            }
            hooks.met.then(|| std::mem::take(&mut hooks.waiting))
        };
        for hook in hooks.unwrap_or_default() {
            hook(&fault);
        }
        fault
    }
}

/// Builds a fault that names the failed operation.
pub(crate) fn failed(operation: &str, error: &impl Display) -> StorageFault {
    StorageFault(format!("{operation}: {error}"))
}

/// What a fault says about the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The machine lacks space, memory or file descriptors.
    Exhausted,
    /// The operating system failed an operation. The data may be intact.
    Io,
    /// What was read is wrong, or a file is missing.
    Damage,
}

impl Cause {
    /// RocksDB passes on only the text of the operating system's error, and wraps some in "Corruption".
    pub(crate) fn of(text: &str) -> Self {
        const EXHAUSTED: [&str; 6] = [
            "no space left",
            "no storage space",
            "quota exceeded",
            "file too large",
            "too many open files",
            "cannot allocate memory",
        ];
        const IO: [&str; 5] = [
            "io error",
            "os error",
            "os { code:",
            "input/output error",
            // RocksDB's guess when a file opens only at the second attempt.
            "direct i/o is not supported",
        ];
        let text = text.to_lowercase();
        let has = |any: &[&str]| any.iter().any(|words| text.contains(words));
        if has(&EXHAUSTED) {
            Self::Exhausted
        } else if has(&IO) && !has(&["no such file"]) {
            Self::Io
        } else {
            Self::Damage
        }
    }
}
