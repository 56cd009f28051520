//! Hardening of the whole process.
//!
//! It prevents core dumps, debugging by the same user, access through `/proc/<pid>/mem`, and gaining privileges. It
//! does not protect against root on the host. Measures that fail are reported, and the process continues.

#![expect(unsafe_code, reason = "sets process attributes through libc")]

use crate::protection::Hardening;
use crate::slab::protection;
use std::io;

/// Hardens the process as far as the system allows. Call it at the start of `main`.
#[must_use]
pub fn harden_process() -> Hardening {
    return_large_buffers();
    limit_arenas();
    Hardening {
        dumpable_off: set_attribute(libc::PR_SET_DUMPABLE, 0),
        core_limit_zero: disable_core_files(),
        no_new_privs: set_attribute(libc::PR_SET_NO_NEW_PRIVS, 1),
        swap_on: is_swap_on(),
        key_pages: protection(),
    }
}

/// Hardens a process that starts programs of the user. They inherit nothing of it, so that `sudo` and core files work in
/// them.
#[must_use]
pub fn harden_launcher() -> Hardening {
    return_large_buffers();
    Hardening {
        dumpable_off: set_attribute(libc::PR_SET_DUMPABLE, 0),
        core_limit_zero: false,
        no_new_privs: false,
        swap_on: is_swap_on(),
        key_pages: protection(),
    }
}

/// Makes the allocator return large buffers, such as those of password hashes, to the system when they are freed. By
/// default glibc keeps them after the first one.
fn return_large_buffers() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` takes numbers. On failure the default stays.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 4 << 20);
    }
}

/// Gives the allocator one arena for each processor, unless `MALLOC_ARENA_MAX` is set. By default glibc makes eight for
/// each, and memory that is free in one is of no use to the others.
fn limit_arenas() {
    #[cfg(target_env = "gnu")]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none()
        && let Ok(processors) = std::thread::available_parallelism()
        && let Ok(arenas) = libc::c_int::try_from(processors.get())
    {
        // SAFETY: `mallopt` takes numbers. On failure the default stays.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas) };
    }
}

fn set_attribute(attribute: libc::c_int, value: libc::c_ulong) -> bool {
    const NONE: libc::c_ulong = 0;
    // SAFETY: the attributes used in this file take numbers, not pointers.
    unsafe { libc::prctl(attribute, value, NONE, NONE, NONE) == 0 }
}

fn disable_core_files() -> bool {
    let none = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the limit outlives the call, which only reads it.
    unsafe { libc::setrlimit(libc::RLIMIT_CORE, &raw const none) == 0 }
}

/// Makes new files of this process accessible only to their owner, including those created by libraries.
pub fn keep_new_files_private() {
    // SAFETY: `umask` takes a number and always succeeds.
    unsafe {
        libc::umask(0o077);
    }
}

/// After the heading, `/proc/swaps` has one line for each swap device in use.
fn is_swap_on() -> bool {
    std::fs::read_to_string("/proc/swaps").is_ok_and(|text| text.lines().count() > 1)
}

/// The signal that a child process receives when its parent ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathSignal {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Terminate,
}

/// Asks the kernel to signal this process when its parent ends. Call it early in the child.
///
/// The parent is the *thread* that started this process, so start children from a thread that lives long enough. If the
/// parent has already ended, no signal is sent. To detect this, compare the parent's process id after the call.
pub fn parent_death_signal(signal: DeathSignal) -> io::Result<()> {
    let number: libc::c_ulong = match signal {
        DeathSignal::Kill => 9,
        DeathSignal::Terminate => 15,
    };
    if set_attribute(libc::PR_SET_PDEATHSIG, number) {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Raises the limit on open files to the hard limit, and returns it.
pub fn raise_nofile_limit() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the limit outlives the call, which fills it.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if limit.rlim_cur < limit.rlim_max {
        limit.rlim_cur = limit.rlim_max;
        // SAFETY: the limit outlives the call, which only reads it.
        if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(limit.rlim_cur)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_line(field: &str) -> String {
        let status =
            std::fs::read_to_string("/proc/thread-self/status").expect("procfs is mounted");
        let line = status.lines().find(|line| line.starts_with(field));
        line.expect("the field is there").split_whitespace().nth(1).expect("a value").to_owned()
    }

    #[test]
    fn reported_hardening_matches_kernel_state() {
        let report = harden_process();
        assert!(report.dumpable_off && report.core_limit_zero && report.no_new_privs);
        assert_eq!(status_line("NoNewPrivs:"), "1");
        let limits = std::fs::read_to_string("/proc/self/limits").expect("procfs is mounted");
        let core: Vec<_> = limits
            .lines()
            .find(|line| line.starts_with("Max core file size"))
            .expect("the limit is there")
            .split_whitespace()
            .collect();
        assert_eq!(core[4..6], ["0", "0"]);
        // SAFETY: this attribute takes no pointers.
        assert_eq!(unsafe { libc::prctl(libc::PR_GET_DUMPABLE) }, 0);
        assert_eq!(harden_process(), report, "a second call changes nothing");
    }

    #[test]
    fn parent_death_signal_is_set() {
        let read = || {
            let mut number: libc::c_int = 0;
            // SAFETY: the number outlives the call, which fills it.
            let result = unsafe { libc::prctl(libc::PR_GET_PDEATHSIG, &raw mut number) };
            assert_eq!(result, 0);
            number
        };
        parent_death_signal(DeathSignal::Kill).expect("may be set");
        assert_eq!(read(), libc::SIGKILL);
        parent_death_signal(DeathSignal::Terminate).expect("may be set");
        assert_eq!(read(), libc::SIGTERM);
        assert!(set_attribute(libc::PR_SET_PDEATHSIG, 0));
    }

    #[test]
    fn open_file_limit_reaches_hard_limit() {
        let reached = raise_nofile_limit().expect("the soft limit may be raised");
        let limits = std::fs::read_to_string("/proc/self/limits").expect("procfs is mounted");
        let line = limits
            .lines()
            .find(|line| line.starts_with("Max open files"))
            .expect("the limit is there");
        let values: Vec<_> = line.split_whitespace().collect();
        assert_eq!(values[3], reached.to_string());
        assert_eq!(values[3], values[4]);
    }
}
