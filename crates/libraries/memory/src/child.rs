//! Child processes that neither outlive this process nor inherit its file descriptors.

#![expect(unsafe_code, reason = "runs code between fork and exec")]

use crate::hardening::{DeathSignal, parent_death_signal};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, parent_id};
use std::process::Command;

/// Makes the kernel kill the command's process when the *thread* that starts it ends, and closes
/// all its descriptors but the three standard ones. Libraries and service managers leave
/// descriptors open that are not close-on-exec.
///
/// # Errors
/// When `/proc` is not mounted.
pub fn confine_child(command: &mut Command) -> io::Result<()> {
    let parent = std::process::id();
    let open: Vec<libc::c_int> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|descriptor: &libc::c_int| *descriptor > libc::STDERR_FILENO)
        .collect();
    let prepare = move || -> io::Result<()> {
        parent_death_signal(DeathSignal::Kill)?;
        if parent_id() != parent {
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        close_on_exec(&open);
        Ok(())
    };
    // SAFETY: the closure only makes system calls. It neither allocates nor takes a lock.
    unsafe { command.pre_exec(prepare) };
    Ok(())
}

/// Makes the command's process enforce a Landlock ruleset. A thread that restricted itself instead
/// would share its domain with the child, which Landlock would then allow to trace it.
pub fn sandbox_child(command: &mut Command, ruleset: OwnedFd) {
    let restrict = move || -> io::Result<()> {
        let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
        // SAFETY: both calls take numbers, and the closure owns the descriptor.
        let is_enforced = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) == 0
                && libc::syscall(libc::SYS_landlock_restrict_self, ruleset.as_raw_fd(), 0) == 0
        };
        if is_enforced { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: the closure only makes system calls. It neither allocates nor takes a lock.
    unsafe { command.pre_exec(restrict) };
}

/// Marks all descriptors, or before Linux 5.11 those that were `open` just before the fork. They
/// cannot be closed yet, because one of them reports a failed `exec`.
fn close_on_exec(open: &[libc::c_int]) {
    let (first, last): (libc::c_uint, libc::c_uint) = (3, libc::c_uint::MAX);
    let flags = libc::CLOSE_RANGE_CLOEXEC;
    // SAFETY: the call takes numbers, and closes nothing.
    if unsafe { libc::syscall(libc::SYS_close_range, first, last, flags) } == 0 {
        return;
    }
    for descriptor in open {
        // SAFETY: the call takes numbers. It fails if the descriptor was closed meanwhile.
        unsafe { libc::fcntl(*descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn confined_child_inherits_no_descriptor() {
        // SAFETY: the call takes numbers. The copy is not close-on-exec.
        let leaked = unsafe { libc::fcntl(libc::STDERR_FILENO, libc::F_DUPFD, 100) };
        let mut command = Command::new("test");
        command.arg("-L").arg(format!("/proc/self/fd/{leaked}"));
        assert!(command.status().unwrap().success());
        confine_child(&mut command).unwrap();
        assert_eq!(command.status().unwrap().code(), Some(1));
    }

    #[test]
    fn confined_child_is_killed_when_its_thread_ends() {
        let thread = std::thread::spawn(|| {
            let mut command = Command::new("sleep");
            confine_child(command.arg("60"))?;
            command.spawn()
        });
        let status = thread.join().unwrap().unwrap().wait().unwrap();
        assert_eq!(status.signal(), Some(libc::SIGKILL));
    }
}
