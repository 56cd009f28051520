//! For the CLI on macOS and Windows: pages are locked and wiped, but debuggers can attach.

#![expect(unsafe_code, reason = "locks and wipes memory")]

use crate::protection::{Hardening, Protection, RUN_BYTES, Run};
use std::alloc::{Layout, alloc_zeroed};
use std::mem::MaybeUninit;
use zeroize::Zeroize as _;

pub(crate) fn map_run() -> Option<Run> {
    let layout = Layout::from_size_align(RUN_BYTES, RUN_BYTES).ok()?;
    // SAFETY: the layout is not empty.
    let start = std::ptr::NonNull::new(unsafe { alloc_zeroed(layout) })?;
    let pages = start.as_ptr().cast();
    // SAFETY: the run is allocated and never freed. Locking does not change its contents.
    let is_locked = unsafe {
        cfg_select! {
            windows => { windows_sys::Win32::System::Memory::VirtualLock(pages, RUN_BYTES) != 0 }
            _ => { libc::mlock(pages, RUN_BYTES) == 0 }
        }
    };
    let protection = match is_locked {
        true => Protection::Locked,
        false => Protection::Unlocked,
    };
    Some(Run { start, protection })
}

/// # Safety
/// The bytes must be writable, and nothing else may use them.
pub(crate) unsafe fn explicit_bzero(start: *mut MaybeUninit<u8>, bytes: usize) {
    // SAFETY: as the caller guarantees.
    unsafe { std::slice::from_raw_parts_mut(start, bytes) }.zeroize();
}

/// Locks the first key pages. These systems swap by default.
#[must_use]
pub fn harden_process() -> Hardening {
    Hardening {
        dumpable_off: false,
        core_limit_zero: false,
        no_new_privs: false,
        swap_on: true,
        key_pages: crate::protection(),
    }
}
