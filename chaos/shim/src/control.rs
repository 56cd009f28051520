//! The mapped control file, and what its rule says about a call.

use crate::layout::{CONTROL_ENV, DIR_ENV, MAGIC, MAGIC_AT, PAGE_BYTES, effect, rule};
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

type Page = [AtomicU64; PAGE_BYTES / 8];

static PAGE: OnceLock<&'static Page> = OnceLock::new();
static DIR: OnceLock<OsString> = OnceLock::new();

/// The value of a word; 0 if no file is mapped.
pub(crate) fn get(at: usize) -> u64 {
    PAGE.get().map_or(0, |page| page[at].load(Ordering::Acquire))
}

/// Increases a counter. Returns its former value.
pub(crate) fn count(at: usize) -> u64 {
    PAGE.get().map_or(0, |page| page[at].fetch_add(1, Ordering::Relaxed))
}

/// Maps the control file that the environment names. Called once, before `main`.
pub(crate) fn map() {
    if let Some(page) = std::env::var_os(CONTROL_ENV).and_then(map_file)
        && page[MAGIC_AT].load(Ordering::Acquire) == MAGIC
    {
        DIR.get_or_init(|| std::env::var_os(DIR_ENV).unwrap_or_else(|| "/".into()));
        PAGE.get_or_init(|| page);
    }
}

fn map_file(path: OsString) -> Option<&'static Page> {
    let file = File::options().read(true).write(true).open(path).ok()?;
    if file.metadata().ok()?.len() < PAGE_BYTES as u64 {
        return None;
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let (fd, shared) = (file.as_raw_fd(), libc::MAP_SHARED);
    // SAFETY: a new mapping at an address chosen by the kernel.
    let page = unsafe { libc::mmap(ptr::null_mut(), PAGE_BYTES, access, shared, fd, 0) };
    // SAFETY: the mapping has this size, is aligned and is never unmapped. The harness writes whole words to the file, and
    // only atomic operations read them here.
    (page != libc::MAP_FAILED).then(|| unsafe { &*page.cast() })
}

/// What to do with a call, after any delay.
pub(crate) enum Decision {
    /// Make it unchanged.
    Pass,
    /// Fail with this error number.
    Fail(i32),
    /// Do half of it, then fail with this error number.
    Tear(i32),
    /// Report success without making it.
    Ignore,
}

/// Decides on a call on a descriptor, after waiting if the rule delays it.
pub(crate) fn decide(fd: i32, call: u64) -> Decision {
    if get(rule::ACTIVE) == 0 || get(rule::CALLS) & call == 0 || !is_affected(fd) {
        return Decision::Pass;
    }
    let what = get(rule::EFFECT);
    let is_torn = what == effect::TEAR && get(rule::HITS) > 0;
    if count(rule::SEEN) < get(rule::SKIP) || is_torn {
        return Decision::Pass;
    }
    count(rule::HITS);
    let value = get(rule::VALUE);
    let errno = i32::try_from(value).unwrap_or(libc::EIO);
    match what {
        effect::FAIL => return Decision::Fail(errno),
        effect::TEAR => return Decision::Tear(errno),
        effect::IGNORE => return Decision::Ignore,
        effect::DELAY => std::thread::sleep(Duration::from_micros(value)),
        effect::HANG => {
            while get(rule::ACTIVE) != 0 {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        // SAFETY: the arguments are numbers. The signal ends all threads before they go on.
        effect::KILL => _ = unsafe { libc::kill(libc::getpid(), libc::SIGKILL) },
        _ => {}
    }
    Decision::Pass
}

/// Whether a descriptor belongs to a file in the directory. Sockets and pipes have no absolute path.
fn is_affected(fd: i32) -> bool {
    let (mut link, mut path) = ([0_u8; 32], [0_u8; 1024]);
    let format = c"/proc/self/fd/%d".as_ptr();
    // SAFETY: the format fits the argument, and the buffer has this length.
    unsafe { libc::snprintf(link.as_mut_ptr().cast(), link.len(), format, fd) };
    let into = path.as_mut_ptr().cast();
    // SAFETY: the link ends with a zero byte, and the buffer has this length.
    let length = unsafe { libc::readlink(link.as_ptr().cast(), into, path.len()) };
    let path = usize::try_from(length).map_or(&[][..], |length| &path[..length]);
    DIR.get().is_some_and(|dir| path.starts_with(dir.as_bytes()))
}
