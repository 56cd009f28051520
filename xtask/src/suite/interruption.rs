//! Delays Ctrl-C and other signals. Tests run in process groups of their own, so xtask must kill them before it ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::raise;

/// Whether a signal ends the process at once. A handler cannot be removed, so it asks this flag.
static IS_FATAL: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// While it exists, a signal only sets its flag. The process ends when it is dropped.
pub(super) struct Interruption(Arc<AtomicBool>);

impl Interruption {
    pub(super) fn catch() -> Result<Self> {
        let arrived = Arc::default();
        IS_FATAL.store(false, Ordering::SeqCst);
        for signal in [SIGHUP, SIGINT, SIGTERM] {
            flag::register_conditional_default(signal, Arc::clone(&IS_FATAL))
                .and_then(|_| flag::register(signal, Arc::clone(&arrived)))
                .context("cannot catch signals")?;
        }
        Ok(Self(arrived))
    }

    pub(super) fn flag(&self) -> &AtomicBool {
        &self.0
    }
}

impl Drop for Interruption {
    fn drop(&mut self) {
        IS_FATAL.store(true, Ordering::SeqCst);
        if self.0.load(Ordering::SeqCst) {
            let _ends_the_process = raise(SIGINT);
        }
    }
}
