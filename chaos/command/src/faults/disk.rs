//! Disk images for nodes, each with a file system of its own.

use super::process::Process;
use super::until;
use anyhow::{Context, ensure};
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Time limit for unmounting, while the kernel closes the files of a killed process.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);
/// Seconds after which a script is ended, so that a blocked disk does not block the harness.
const SCRIPT_SECONDS: &str = "30";
const MOUNT: &str = "mount -o loop,noatime,nodev,nosuid,noexec \"$1\" \"$2\"";
/// The script in the directory of an image that unmounts and removes it.
const REMOVE: &str = "remove.sh";

/// The mounted disk image of a node. It is removed when dropped, by a watchdog process if this program dies, or by
/// [`super::sweep`] at the next start.
pub(crate) struct NodeDisk {
    pub(crate) mount_point: PathBuf,
    /// Directory with the image and its snapshot.
    dir: PathBuf,
    /// A shell that removes the disk when its standard input is closed. Ctrl-C in the terminal does not reach it.
    watchdog: Child,
}

impl NodeDisk {
    /// Creates and mounts a sparse ext4 image of this size.
    pub(crate) fn create(mount_point: &Path, bytes: u64) -> anyhow::Result<Self> {
        let named = |parent: &PathBuf| parent.join(Process::unique_name());
        let candidates: Vec<PathBuf> = image_dirs().iter().map(named).collect();
        // Others must not read the data of the node.
        let mut private = DirBuilder::new();
        private.mode(0o700);
        let created = candidates.iter().find(|dir| private.create(dir).is_ok());
        let dir = created.context("creating a directory for a disk image")?.clone();
        let (at, image) = (quoted(mount_point), dir.join("image"));
        // The first two commands fail unless they are needed.
        let remove = format!("fsfreeze -u {at}\numount -l {at}\nrm -rf {}\n", quoted(&dir));
        fs::write(dir.join(REMOVE), remove)?;
        let watchdog = Command::new("sh")
            .args(["-c", "cat; exec sh \"$0\""])
            .arg(dir.join(REMOVE))
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("starting a watchdog process")?;
        let disk = Self { mount_point: mount_point.to_owned(), dir, watchdog };
        fs::create_dir_all(mount_point)?;
        File::create_new(&image)?.set_len(bytes)?;
        // Without blocks reserved for root, so that a full disk is full for all users.
        run("mkfs.ext4 -q -F -m 0 -E nodiscard \"$1\"", &[&image])?;
        disk.mount()?;
        Ok(disk)
    }

    /// Repairs the file system if it cannot be mounted at first.
    fn mount(&self) -> anyhow::Result<()> {
        let script = format!("{MOUNT} || {{ e2fsck -p \"$1\"; {MOUNT}; }}");
        run(&script, &[&self.dir.join("image"), &self.mount_point])
    }

    fn unmount(&self) -> anyhow::Result<()> {
        until("a disk to be unmounted", UNMOUNT_TIMEOUT, || {
            run("! mountpoint -q \"$1\" || umount \"$1\"", &[&self.mount_point]).is_ok()
        })
    }

    /// Unmounts and mounts the image, as after a power failure. The node must be stopped.
    pub(crate) fn remount(&self) -> anyhow::Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// Copies the image. Writes of the node are blocked meanwhile, for milliseconds if the disk is small.
    pub(crate) fn take_snapshot(&self) -> anyhow::Result<()> {
        let script = "fsfreeze -f \"$1\" || exit
            cp --sparse=always --reflink=auto \"$2/image\" \"$2/snapshot\"
            copied=$?; fsfreeze -u \"$1\" && exit $copied";
        run(script, &[&self.mount_point, &self.dir])
    }

    /// Restores the snapshot. The node must be stopped. Returns the age of the snapshot.
    pub(crate) fn roll_back(&self) -> anyhow::Result<Duration> {
        let snapshot = fs::metadata(self.dir.join("snapshot")).context("there is no snapshot")?;
        self.unmount()?;
        let script = "cd \"$1\"; cp --sparse=always --reflink=auto snapshot new && mv new image";
        run(script, &[&self.dir])?;
        self.mount()?;
        Ok(snapshot.modified()?.elapsed()?)
    }
}

impl Drop for NodeDisk {
    fn drop(&mut self) {
        drop(self.watchdog.stdin.take());
        // If it fails, the next sweep removes the disk.
        drop(self.watchdog.wait());
    }
}

/// Where images are created: in memory if possible.
pub(super) fn image_dirs() -> Vec<PathBuf> {
    vec!["/dev/shm".into(), std::env::temp_dir()]
}

/// Removes the disk of a program that has died, given the directory of its image.
pub(super) fn remove(dir: &Path) -> anyhow::Result<()> {
    let owner = fs::symlink_metadata(dir)?.uid();
    ensure!(owner == rustix::process::geteuid().as_raw(), "it belongs to another user");
    run("sh \"$1\"; test ! -e \"$2\"", &[&dir.join(REMOVE), dir])
}

/// Runs a shell script with arguments.
pub(super) fn run(script: &str, args: &[&Path]) -> anyhow::Result<()> {
    // Administration tools are often missing in the PATH of a user.
    let whole = format!("PATH=$PATH:/usr/sbin:/sbin\n{script}");
    let output = Command::new("timeout")
        .args(["--kill-after=2", SCRIPT_SECONDS, "sh", "-c", &whole, "sh"])
        .args(args)
        .stdin(Stdio::null())
        .output()
        .context("running a script")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{script}` failed: {}", error.trim());
    Ok(())
}

/// One word for a shell.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', "'\\''"))
}
