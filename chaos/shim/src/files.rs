//! Replaces reads, writes and syncs. Unaffected calls go directly to the kernel, as in libc.

use crate::control::{Decision, decide};
use crate::layout::calls::{ALLOCATE, READ, SYNC, WRITE};
use libc::{
    SYS_fallocate, SYS_fdatasync, SYS_fsync, SYS_pread64, SYS_pwrite64, SYS_pwritev, SYS_write,
    SYS_writev, c_int, c_long, c_void, iovec, off_t, size_t, ssize_t, syscall,
};

/// Makes a call, or fails, truncates or ignores it, as the rule says.
fn apply(fd: c_int, kind: u64, whole: impl FnOnce() -> c_long, half: impl FnOnce()) -> c_long {
    let errno = match decide(fd, kind) {
        Decision::Pass => return whole(),
        Decision::Ignore => return 0,
        Decision::Fail(errno) => errno,
        Decision::Tear(errno) => {
            half();
            errno
        }
    };
    // SAFETY: libc returns a valid pointer for each thread.
    unsafe { *libc::__errno_location() = errno };
    -1
}

/// Defines functions: the kind of the call, its arguments, the whole call, and for writes half of it.
macro_rules! replace {
    ($($kind:ident $name:ident($fd:ident $(, $arg:ident: $type:ty)*) -> $result:ty { $whole:expr $(, $half:expr)? })*) => {$(
        /// # Safety
        /// See libc's function.
        // SAFETY: it has the type of the libc function that it replaces.
        #[unsafe(no_mangle)]
        pub(crate) unsafe extern "C" fn $name($fd: c_int $(, $arg: $type)*) -> $result {
            // SAFETY: guaranteed by the caller.
            let whole = || unsafe { $whole };
            let half = || {
                // SAFETY: the same, for a part of the buffers.
                $(unsafe { $half };)?
            };
            <$result>::try_from(apply($fd, $kind, whole, half)).unwrap_or(-1)
        }
    )*};
}

// On 64-bit systems, functions with and without `64` have the same type.
replace! {
    SYNC fsync(fd) -> c_int { syscall(SYS_fsync, fd) }
    SYNC fdatasync(fd) -> c_int { syscall(SYS_fdatasync, fd) }
    READ pread(fd, into: *mut c_void, count: size_t, at: off_t) -> ssize_t {
        syscall(SYS_pread64, fd, into, count, at)
    }
    READ pread64(fd, into: *mut c_void, count: size_t, at: off_t) -> ssize_t {
        syscall(SYS_pread64, fd, into, count, at)
    }
    WRITE write(fd, from: *const c_void, count: size_t) -> ssize_t {
        syscall(SYS_write, fd, from, count), syscall(SYS_write, fd, from, count / 2)
    }
    WRITE pwrite(fd, from: *const c_void, count: size_t, at: off_t) -> ssize_t {
        syscall(SYS_pwrite64, fd, from, count, at), syscall(SYS_pwrite64, fd, from, count / 2, at)
    }
    WRITE pwrite64(fd, from: *const c_void, count: size_t, at: off_t) -> ssize_t {
        syscall(SYS_pwrite64, fd, from, count, at), syscall(SYS_pwrite64, fd, from, count / 2, at)
    }
    WRITE writev(fd, list: *const iovec, count: c_int) -> ssize_t {
        syscall(SYS_writev, fd, list, count), syscall(SYS_writev, fd, list, count / 2)
    }
    WRITE pwritev(fd, list: *const iovec, count: c_int, at: off_t) -> ssize_t {
        syscall(SYS_pwritev, fd, list, count, at, 0), syscall(SYS_pwritev, fd, list, count / 2, at, 0)
    }
    WRITE pwritev64(fd, list: *const iovec, count: c_int, at: off_t) -> ssize_t {
        syscall(SYS_pwritev, fd, list, count, at, 0), syscall(SYS_pwritev, fd, list, count / 2, at, 0)
    }
    ALLOCATE fallocate(fd, mode: c_int, at: off_t, count: off_t) -> c_int {
        syscall(SYS_fallocate, fd, mode, at, count)
    }
    ALLOCATE fallocate64(fd, mode: c_int, at: off_t, count: off_t) -> c_int {
        syscall(SYS_fallocate, fd, mode, at, count)
    }
}
