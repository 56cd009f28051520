//! Replaces the query for the usable processors, so that a node starts the threads of a larger machine.

use crate::layout::PROCESSORS_ENV;
use libc::{SYS_sched_getaffinity, c_int, cpu_set_t, pid_t, size_t, syscall};
use std::sync::OnceLock;

static COUNT: OnceLock<usize> = OnceLock::new();

/// Called once, before `main`.
pub(crate) fn read_setting() {
    if let Ok(Ok(count)) = std::env::var(PROCESSORS_ENV).map(|text| text.parse()) {
        COUNT.get_or_init(|| count);
    }
}

/// # Safety
/// See libc's function.
// SAFETY: it has the type of the libc function that it replaces.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn sched_getaffinity(
    pid: pid_t,
    size: size_t,
    set: *mut cpu_set_t,
) -> c_int {
    // SAFETY: the caller's set has this size.
    let bytes = unsafe {
        set.cast::<u8>().write_bytes(0, size);
        std::slice::from_raw_parts_mut(set.cast::<u8>(), size)
    };
    let Some(&count) = COUNT.get() else {
        // SAFETY: guaranteed by the caller.
        let written = unsafe { syscall(SYS_sched_getaffinity, pid, size, set) };
        return if written < 0 { -1 } else { 0 };
    };
    for processor in 0..count.min(size * 8) {
        bytes[processor / 8] |= 1 << (processor % 8);
    }
    0
}
