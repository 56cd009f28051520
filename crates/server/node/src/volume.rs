//! Undoes what kubelet does to the volume of a pod with `fsGroup`: it lets the group read and write
//! every file. The node refuses such files, and its pod has no other container that could run `chmod`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// If the store in a node's directory is writable by its group and closed to others, leaves the
/// group no more access to the node's files than others have. Returns whether it did.
pub fn remove_group_access(dir: &Path) -> io::Result<bool> {
    let store = dir.join("data");
    let about = fs::symlink_metadata(&store).ok();
    let Some(about) = about.filter(|about| about.is_dir() && about.mode() & 0o027 == 0o020) else {
        return Ok(false);
    };
    let mut directories = vec![dir.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let found = fs::symlink_metadata(&path)?;
            if found.is_symlink() || found.uid() != about.uid() {
                continue;
            }
            if path != store {
                restrict(&path, found.mode())?;
            }
            if found.is_dir() {
                directories.push(path);
            }
        }
    }
    // The root of a volume belongs to root, and kubelet starts over if its mode changes.
    let own = fs::metadata(dir)?;
    if own.uid() == about.uid() {
        restrict(dir, own.mode())?;
    }
    // Last, so that the next start completes an interrupted run.
    restrict(&store, about.mode())?;
    Ok(true)
}

fn restrict(path: &Path, mode: u32) -> io::Result<()> {
    let kept = 0o7707 | ((mode & 0o007) << 3);
    fs::set_permissions(path, Permissions::from_mode(mode & kept))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_change_of_kubelet_is_undone() {
        let dir = tempfile::tempdir().unwrap();
        let set = |name: &str, mode: u32| {
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
        };
        let mode = |name: &str| fs::metadata(dir.path().join(name)).unwrap().mode() & 0o777;
        assert!(!remove_group_access(dir.path()).unwrap());
        fs::create_dir(dir.path().join("data")).unwrap();
        let files =
            [("data/store-id", 0o660, 0o600), ("node.pem", 0o660, 0o600), ("ca.pem", 0o664, 0o644)];
        for (name, changed, _) in files {
            fs::write(dir.path().join(name), "").unwrap();
            set(name, changed);
        }
        for other in [0o700, 0o750, 0o777] {
            set("data", other);
            assert!(!remove_group_access(dir.path()).unwrap());
            assert_eq!((mode("data"), mode("node.pem")), (other, 0o660));
        }
        set("data", 0o2770);
        assert!(remove_group_access(dir.path()).unwrap());
        assert_eq!(mode("data"), 0o700);
        for (name, _, expected) in files {
            assert_eq!(mode(name), expected, "{name}");
        }
    }
}
