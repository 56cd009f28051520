//! Windows: ACLs in place of modes, console events in place of signals, and no Unix sockets.

#![expect(unsafe_code, reason = "std has neither ACLs nor job objects")]

/// Only a type: [`bind_socket`] fails.
pub use tokio::net::TcpListener as UnixListener;

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::os::windows::{io::HandleOrNull, prelude::*};
use std::path::{Path, absolute};
use std::ptr::{null, null_mut};
use std::{env, io};
use tokio::process::{Child, Command};
use tokio::signal::windows::{CtrlC, ctrl_c};
use windows_sys::Win32::Foundation::{HANDLE, INVALID_HANDLE_VALUE};
use windows_sys::Win32::Security::{self as acl, SECURITY_ATTRIBUTES};
use windows_sys::Win32::Storage::FileSystem as fs;
use windows_sys::Win32::System::JobObjects as jobs;

pub const HOME: &str = "USERPROFILE";
pub const NOT_IN_FILE_NAMES: &[char] = &['/', '\\', ':', '*', '?', '"', '<', '>', '|'];

fn needs_unix<T>(what: &str) -> io::Result<T> {
    Err(io::Error::other(format!("{what} need Linux or macOS")))
}

fn check(result: i32) -> io::Result<()> {
    match result {
        0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

pub fn access(_: &Metadata) -> Option<crate::FileAccess> {
    None
}

pub fn user() -> Option<u32> {
    None
}

pub fn set_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

pub fn set_owner(_: &File, _: Option<u32>, _: Option<u32>) -> io::Result<()> {
    needs_unix("user and group IDs")
}

pub fn file_id(file: &Metadata) -> u64 {
    file.creation_time()
}

pub fn is_character_device(file: &File) -> io::Result<bool> {
    // SAFETY: the handle is open.
    Ok(unsafe { fs::GetFileType(file.as_raw_handle()) } == fs::FILE_TYPE_CHAR)
}

/// Such as `NUL`, `CON` and named pipes.
pub(crate) fn is_device_path(path: &Path) -> bool {
    let path = absolute(path).unwrap_or_default();
    // `\\.\C:\name` is an ordinary file.
    matches!(path.to_string_lossy().strip_prefix(r"\\.\"), Some(name) if !name.contains(':'))
}

/// Calls `create` with the path and an ACL that inherits nothing and admits only this user. An ACL
/// that is set later would not affect those who have opened the file by then.
fn with_private_acl<T>(
    path: &Path,
    create: impl FnOnce(*const u16, &SECURITY_ATTRIBUTES) -> io::Result<T>,
) -> io::Result<T> {
    /// What `GetCurrentProcessToken` returns, which exists only in C headers.
    const TOKEN: HANDLE = -4_isize as HANDLE;
    /// Room for a header and one SID, which has at most 68 bytes.
    const BYTES: u32 = 128;
    const PROTECTED: u16 = acl::SE_DACL_PROTECTED;
    let mut buffers = [[0_u64; BYTES as usize / 8]; 3];
    let [user, list, descriptor] = buffers.each_mut().map(|it| it.as_mut_ptr().cast());
    // SAFETY: the buffers are aligned and large enough, and each is initialized before it is read.
    unsafe {
        use acl::{ACL_REVISION, AddAccessAllowedAce as allow, GetTokenInformation as get};
        check(get(TOKEN, acl::TokenUser, user, BYTES, &mut 0))?;
        let (sid, list) = ((*user.cast::<acl::TOKEN_USER>()).User.Sid, list.cast());
        check(acl::InitializeAcl(list, BYTES, ACL_REVISION))?;
        check(allow(list, ACL_REVISION, fs::FILE_ALL_ACCESS, sid))?;
        check(acl::InitializeSecurityDescriptor(descriptor, 1))?;
        check(acl::SetSecurityDescriptorOwner(descriptor, sid, 0))?;
        check(acl::SetSecurityDescriptorDacl(descriptor, 1, list, 0))?;
        check(acl::SetSecurityDescriptorControl(descriptor, PROTECTED, PROTECTED))?;
    }
    let attributes = SECURITY_ATTRIBUTES {
        nLength: u32::try_from(size_of::<SECURITY_ATTRIBUTES>()).map_err(io::Error::other)?,
        lpSecurityDescriptor: descriptor,
        bInheritHandle: 0,
    };
    let path = Vec::from_iter(absolute(path)?.as_os_str().encode_wide().chain([0]));
    create(path.as_ptr(), &attributes)
}

pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    // The file is read and renamed while it is open.
    let share = fs::FILE_SHARE_READ | fs::FILE_SHARE_DELETE;
    let access = fs::FILE_GENERIC_WRITE | fs::FILE_READ_ATTRIBUTES;
    // SAFETY: the pointers are valid during the call, and nothing else owns the new handle.
    with_private_acl(path, |path, acl| unsafe {
        match fs::CreateFileW(path, access, share, acl, fs::CREATE_NEW, 0, null_mut()) {
            INVALID_HANDLE_VALUE => Err(io::Error::last_os_error()),
            handle => Ok(File::from_raw_handle(handle)),
        }
    })
}

pub fn create_private_dir(path: &Path, recursive: bool) -> io::Result<()> {
    if recursive && path.is_dir() {
        return Ok(());
    } else if recursive && let Some(parent) = absolute(path)?.parent() {
        create_private_dir(parent, true)?;
    }
    // SAFETY: the pointers are valid during the call.
    with_private_acl(path, |path, acl| unsafe { check(fs::CreateDirectoryW(path, acl)) })
}

pub fn runtime_dir(_: &Path, _: &str) -> io::Result<tempfile::TempDir> {
    needs_unix("Unix sockets")
}

pub fn is_in_memory(_: &Path) -> bool {
    false
}

pub fn is_socket(_: &Metadata) -> bool {
    false
}

pub async fn connect_socket(_: &Path) -> io::Result<tokio::net::TcpStream> {
    needs_unix("Unix sockets")
}

pub fn bind_socket(_: &Path, _: u32, _: [Option<u32>; 2]) -> io::Result<UnixListener> {
    needs_unix("Unix sockets")
}

pub fn os_string(bytes: &[u8]) -> OsString {
    String::from_utf8_lossy(bytes).into_owned().into()
}

pub fn terminal_width() -> Option<usize> {
    terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| width.0.into())
}

pub fn browser() -> Option<std::process::Command> {
    // Unlike `cmd /c start`, this does not interpret `&` and `%` in the address.
    let mut command = std::process::Command::new("rundll32");
    command.arg("url.dll,FileProtocolHandler");
    Some(command)
}

/// Only `INT` is ever received, for Ctrl-C. Each one that is sent terminates the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    HUP = 1,
    INT = 2,
    QUIT = 3,
    ABORT = 6,
    KILL = 9,
    USR1 = 10,
    USR2 = 12,
    ALARM = 14,
    TERM = 15,
    CONT = 18,
    STOP = 19,
    WINCH = 28,
}

impl Signal {
    pub const fn as_raw(self) -> i32 {
        self as i32
    }
}

pub struct SignalListener(Option<CtrlC>);

impl SignalListener {
    pub async fn recv(&mut self) -> Option<()> {
        match &mut self.0 {
            Some(events) => events.recv().await,
            None => std::future::pending().await,
        }
    }
}

pub fn listen(signal: Signal) -> io::Result<SignalListener> {
    (signal == Signal::INT).then(ctrl_c).transpose().map(SignalListener)
}

pub fn survive(_: Signal) {}

/// std finds only `.exe` files, but programs such as `npm` are batch files.
pub fn command(program: &OsStr) -> Command {
    let name = Path::new(program);
    let mut directories =
        Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    directories.retain(|directory| directory.is_absolute());
    if name.components().count() > 1 {
        directories = vec![".".into()];
    }
    let found = directories
        .iter()
        .flat_map(|it| ["exe", "bat", "cmd"].map(|end| it.join(name).with_added_extension(end)))
        .find(|file| file.is_file());
    Command::new(found.as_deref().unwrap_or(name))
}

pub fn exit_code(status: std::process::ExitStatus) -> Option<i32> {
    status.code()
}

pub struct ProcessGroup {
    job: OwnedHandle,
    pub shares_terminal: bool,
}

impl ProcessGroup {
    pub fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        // SAFETY: both arguments are optional, and nothing else owns the new handle.
        let job = unsafe { HandleOrNull::from_raw_handle(jobs::CreateJobObjectW(null(), null())) };
        let job = OwnedHandle::try_from(job).map_err(|_| io::Error::last_os_error())?;
        let mut child = command.spawn()?;
        let process = child.raw_handle().unwrap_or_default();
        // SAFETY: both handles are open.
        let added = check(unsafe { jobs::AssignProcessToJobObject(job.as_raw_handle(), process) });
        // A process that has already exited cannot be added.
        if child.try_wait()?.is_none() {
            added?;
        }
        Ok((child, Self { job, shares_terminal: true }))
    }

    pub fn signal(&self, _: Signal, _: bool) -> io::Result<()> {
        // SAFETY: the handle is open.
        check(unsafe { jobs::TerminateJobObject(self.job.as_raw_handle(), 1) })
    }
}
