//! Linux and macOS.

pub use rustix::process::Signal;
pub use std::os::unix::fs::fchown as set_owner;
pub use tokio::net::UnixListener;

use crate::FileAccess;
use rustix::process::{Pid, kill_process, kill_process_group};
use std::ffi::{OsStr, OsString};
use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::os::unix::prelude::*;
use std::path::Path;
use std::process::ExitStatus;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self as signals, SignalKind};

/// The environment variable with the user's home directory.
pub const HOME: &str = "HOME";
/// The characters that the name of a file cannot contain.
pub const NOT_IN_FILE_NAMES: &[char] = &['/'];

/// `None` on Windows.
pub fn access(file: &Metadata) -> Option<FileAccess> {
    let (mode, user, group) = (file.mode() & 0o7777, file.uid(), file.gid());
    Some(FileAccess { mode, user, group })
}

/// The effective user ID; `None` on Windows.
pub fn user() -> Option<u32> {
    Some(rustix::process::geteuid().as_raw())
}

/// On Windows, the file keeps its ACL.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// A number that changes when another file takes the name.
pub fn file_id(file: &Metadata) -> u64 {
    file.ino()
}

pub fn is_character_device(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.file_type().is_char_device())
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_device_path(path: &Path) -> bool {
    path.starts_with("/dev")
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a directory for this user alone. If `recursive`, it may exist, and its parents need not.
pub fn create_private_dir(path: &Path, recursive: bool) -> io::Result<()> {
    DirBuilder::new().recursive(recursive).mode(0o700).create(path)
}

/// A temporary directory for this user's sockets or files in memory.
pub fn runtime_dir(parent: &Path, prefix: &str) -> io::Result<tempfile::TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.permissions(Permissions::from_mode(0o700));
    builder.prefix(prefix).tempdir_in(parent)
}

/// Whether a directory is on a tmpfs.
pub fn is_in_memory(directory: &Path) -> bool {
    rustix::fs::statfs(directory).is_ok_and(|found| found.f_type == 0x0102_1994)
}

pub fn is_socket(file: &Metadata) -> bool {
    file.file_type().is_socket()
}

pub async fn connect_socket(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

/// Listens on a new Unix socket. `owner` has the user and the group, where they are to change.
pub fn bind_socket(path: &Path, mode: u32, owner: [Option<u32>; 2]) -> io::Result<UnixListener> {
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    if owner != [None; 2] {
        chown(path, owner[0], owner[1])?;
    }
    Ok(listener)
}

pub fn os_string(bytes: &[u8]) -> OsString {
    OsStr::from_bytes(bytes).to_owned()
}

/// The columns of the terminal that shows standard output; `None` if a file or a program gets it.
pub fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(usize::from(size.ws_col)).filter(|width| *width > 0)
}

/// The command that opens a page in the default browser, if this machine has one.
pub fn browser() -> Option<std::process::Command> {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if cfg!(target_os = "macos") {
        return Some(std::process::Command::new("open"));
    }
    (set("DISPLAY") || set("WAYLAND_DISPLAY")).then(|| std::process::Command::new("xdg-open"))
}

/// Receives a signal, which no longer ends the process. Must be called on a runtime.
pub fn listen(signal: Signal) -> io::Result<signals::Signal> {
    signals::signal(SignalKind::from_raw(signal.as_raw()))
}

/// Installs a handler that does nothing. Needs no runtime.
pub fn survive(signal: Signal) {
    // Fails only for signals that cannot have a handler.
    let _registered = signal_hook::flag::register(signal.as_raw(), std::sync::Arc::default());
}

/// A command for a program that is found as a shell finds it.
pub fn command(program: &OsStr) -> Command {
    Command::new(program)
}

/// The exit code as a shell reports it.
pub fn exit_code(status: ExitStatus) -> Option<i32> {
    status.code().or_else(|| Some(128 + status.signal()?))
}

/// A child process, and what it starts.
pub struct ProcessGroup {
    pid: Pid,
    /// With a terminal, the group stays that of this process: the terminal lets only one group read.
    pub shares_terminal: bool,
}

impl ProcessGroup {
    pub fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        let shares_terminal = File::open("/dev/tty").is_ok();
        if !shares_terminal {
            command.process_group(0);
        }
        let child = command.spawn()?;
        let pid = child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
            .ok_or_else(|| io::Error::other("it has no process id"))?;
        Ok((child, Self { pid, shares_terminal }))
    }

    /// Signals the child and, if `to_all` and the group is its own, what it has started.
    pub fn signal(&self, signal: Signal, to_all: bool) -> io::Result<()> {
        if to_all && !self.shares_terminal {
            return Ok(kill_process_group(self.pid, signal)?);
        }
        Ok(kill_process(self.pid, signal)?)
    }
}
