//! The protection that a process and its pages can have.

use std::ptr::NonNull;

/// The protection of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hardening {
    /// Debuggers of the same user cannot attach, and the kernel writes no core file.
    pub dumpable_off: bool,
    /// The size limit of core files is zero, for child processes too.
    pub core_limit_zero: bool,
    /// Programs that this process executes cannot gain privileges.
    pub no_new_privs: bool,
    /// The host uses swap. Key pages are locked, but plaintext of requests may reach the disk. Turn swap off or
    /// encrypt it.
    pub swap_on: bool,
    /// The protection of key pages.
    pub key_pages: Protection,
}

/// The protection of key pages, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// `memfd_secret`: not swapped, not in core dumps, and not mapped in the kernel. The kernel marks these pages
    /// unevictable (`mm/secretmem.c`), whether or not it shows the mapping as locked. `mlock` fails for them.
    MemfdSecret,
    /// Locked in memory: not swapped and not in core dumps.
    Locked,
    /// Ordinary memory: may be swapped. Excluded from core dumps if the system allows it. Raise `RLIMIT_MEMLOCK`.
    Unlocked,
}

/// Size of a run: a multiple of all page sizes in use (4, 16 and 64 KiB).
pub(crate) const RUN_BYTES: usize = 64 * 1024;

/// A run of zeroed, writable pages, [`RUN_BYTES`] long, valid for the life of the process.
pub(crate) struct Run {
    pub(crate) start: NonNull<u8>,
    pub(crate) protection: Protection,
}
