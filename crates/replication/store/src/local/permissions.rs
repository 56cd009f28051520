//! Access rights of the data directory. Records are encrypted, but node names, sizes and times are not, and a
//! directory that other users can write to is not safe for votes.

use crate::disk::Disk;
use crate::files;
use crate::open::OpenError;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// Root may own directories in which others write.
const ROOT: u32 = 0;

/// Refuses a file or directory of another user than root. Call it before writing there: the owner cannot read what this user
/// writes. A path that does not exist is accepted.
///
/// # Errors
/// When it belongs to another user, or cannot be examined.
pub fn check_owner(path: &Path) -> Result<(), OpenError> {
    let owner = match fs::metadata(path) {
        Ok(about) => about.uid(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(files::naming(path, &error).into()),
    };
    if owner == ROOT || owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    Err(OpenError::Owner { path: path.display().to_string(), user: user_name(owner) })
}

/// A user as `sudo -u` takes it.
fn user_name(id: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let is_wanted = fields.nth(1)?.parse::<u32>() == Ok(id);
        is_wanted.then(|| name.to_owned())
    });
    name.unwrap_or_else(|| format!("'#{id}'"))
}

/// Creates a private directory. If it exists: makes an empty one of this user private, and checks any other.
pub(super) fn make_or_check_dir(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    match files::make_private_dir(disk, dir) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            let about = fs::metadata(dir).map_err(|error| files::naming(dir, &error))?;
            if !about.is_dir() {
                let text = format!("{} is not a directory", dir.display());
                return Err(OpenError::Foreign(text));
            }
            let ours = about.uid() == rustix::process::geteuid().as_raw();
            if ours && fs::read_dir(dir)?.next().is_none() {
                fs::set_permissions(dir, Permissions::from_mode(0o700))?;
            }
            check_private(dir)
        }
        Err(error) => Err(OpenError::Io(format!("creating {}: {error}", dir.display()))),
    }
}

/// Checks owner and mode of a file or directory, if it exists.
pub(super) fn check_private(path: &Path) -> Result<(), OpenError> {
    check_owner(path)?;
    let about = match fs::metadata(path) {
        Ok(about) => about,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(files::naming(path, &error).into()),
    };
    let us = rustix::process::geteuid().as_raw();
    let remedy = if about.uid() != us {
        format!("chown -R {us} '{}'", path.display())
    } else if about.mode() & 0o077 != 0 {
        let mode = if about.is_dir() { "700" } else { "600" };
        format!("chmod {mode} '{}'", path.display())
    } else {
        return Ok(());
    };
    Err(OpenError::Permissions { path: path.display().to_string(), remedy })
}
