//! A library that is preloaded into a process (`LD_PRELOAD`) and changes its disk calls and wall clock as the harness
//! asks.
//!
//! Calls are unaffected unless the control file (`layout`) has an active part for them. What replaces functions of libc
//! neither allocates nor locks, because it may be called in signal handlers and allocators. Do not link this crate: it
//! would affect the harness itself.

#![cfg(all(target_os = "linux", target_pointer_width = "64"))]
#![expect(unsafe_code, reason = "it replaces unsafe functions of libc")]
#![warn(clippy::undocumented_unsafe_blocks)]

mod clock;
mod control;
mod files;
mod processors;

use holdfast_shim_layout as layout;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

/// `EXT4_IOC_SHUTDOWN`: `_IOR('X', 125, u32)`.
const SHUTDOWN: libc::c_ulong = 0x8004_587d;
/// Do not flush the journal (`EXT4_GOING_FLAGS_NOLOGFLUSH`).
const NO_LOG_FLUSH: u32 = 2;

/// The loader calls the functions in this section before `main`.
#[used]
// SAFETY: the section is a list of function pointers of this type.
#[unsafe(link_section = ".init_array")]
static START: extern "C" fn() = start;

extern "C" fn start() {
    if let Some(mount_point) = std::env::var_os(layout::CUT_ENV) {
        let cut = cut_power(Path::new(&mount_point));
        if let Err(error) = &cut {
            // Without the message, the exit code still reports the failure.
            drop(writeln!(io::stderr(), "{error}"));
        }
        // SAFETY: exits before the program has started.
        unsafe { libc::_exit(if cut.is_ok() { layout::CUT } else { 1 }) }
    }
    clock::find_original();
    control::map();
    processors::read_setting();
}

/// Shuts down an ext4 file system so that unsynced data is lost.
fn cut_power(mount_point: &Path) -> io::Result<()> {
    let dir = File::open(mount_point)?;
    let how = NO_LOG_FLUSH;
    // SAFETY: the descriptor is open, and the request reads a `u32` that outlives the call.
    match unsafe { libc::ioctl(dir.as_raw_fd(), SHUTDOWN, &raw const how) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
