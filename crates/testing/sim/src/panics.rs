//! Records panics during a run. openraft and tokio turn a panic in a task into a stopped node; the simulator reports
//! it as a violation.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;

thread_local! {
    static SEEN: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Maximum number of recorded panics per run.
const PANICS_MAX: usize = 4;

/// Installs the panic hook and clears the panics recorded on this thread.
pub(crate) fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| std::panic::set_hook(Box::new(record)));
    SEEN.with_borrow_mut(Vec::clear);
}

/// Takes the panics recorded on this thread since [`install_hook`].
pub(crate) fn take() -> Vec<String> {
    SEEN.with_borrow_mut(std::mem::take)
}

/// Runs `work` on this thread and catches a panic.
///
/// # Errors
/// The messages and locations of all panics during `work`.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    install_hook();
    std::panic::catch_unwind(AssertUnwindSafe(work)).map_err(|_| take().join("; then "))
}

fn record(info: &PanicHookInfo<'_>) {
    let place = info.location().map_or_else(String::new, |at| {
        let file = at.file().rsplit('/').next().unwrap_or_default();
        format!(" at {file}:{}", at.line())
    });
    let text = info.payload_as_str().unwrap_or("panic without a message");
    SEEN.with_borrow_mut(|seen| {
        if seen.len() < PANICS_MAX {
            seen.push(format!("{text}{place}"));
        }
    });
}
