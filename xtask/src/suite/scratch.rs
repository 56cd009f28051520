//! The temporary directory of one test, and the logs that are kept from it after a failure.

use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, io, process};

/// Of each log, this many role changes and last lines are printed.
const SHOWN_LINES: usize = 8;
const SHOWN_COLUMNS: usize = 240;

/// Removed when it is dropped.
pub(super) struct TestScratch(PathBuf);

impl TestScratch {
    pub(super) fn create() -> io::Result<Self> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let scratch = loop {
            // The path of a Unix socket has at most 107 bytes.
            let name = format!("hf{}-{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
            let path = env::temp_dir().join(name);
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                created => break created.map(|()| Self(path))?,
            }
        };
        fs::create_dir(scratch.temporary())?;
        // Databases run as other users.
        fs::set_permissions(&scratch.0, Permissions::from_mode(0o755))?;
        fs::set_permissions(scratch.temporary(), Permissions::from_mode(0o1777))?;
        fs::write(scratch.reports(), "")?;
        Ok(scratch)
    }

    /// The test's `TMPDIR`.
    pub(super) fn temporary(&self) -> PathBuf {
        self.0.join("t")
    }

    /// Where a test that panics links the files of [`Self::temporary`].
    pub(super) fn kept(&self) -> PathBuf {
        self.0.join("kept")
    }

    pub(super) fn output(&self) -> PathBuf {
        self.0.join("output")
    }

    pub(super) fn reports(&self) -> PathBuf {
        self.0.join("reports")
    }

    /// Copies the test's output and the logs of its servers. Returns an excerpt of each log.
    pub(super) fn save_logs(&self, into: &Path) -> io::Result<String> {
        fs::create_dir_all(into)?;
        fs::copy(self.output(), into.join("output"))?;
        let has_panicked = self.kept().try_exists()?;
        let root = if has_panicked { self.kept() } else { self.temporary() };
        let mut excerpts = String::new();
        for log in logs_below(&root) {
            let name = log.strip_prefix(&root).unwrap_or(&log).to_string_lossy();
            let name = name.trim_start_matches('.').replace('/', "-");
            let excerpt = match fs::read(&log) {
                Ok(bytes) => {
                    fs::write(into.join(&name), &bytes)?;
                    excerpt(&String::from_utf8_lossy(&bytes))
                }
                Err(error) => format!("      {error}\n"),
            };
            let _infallible = write!(excerpts, "    {name}:\n{excerpt}");
        }
        Ok(excerpts)
    }
}

impl Drop for TestScratch {
    fn drop(&mut self) {
        let _a_daemon_may_still_write = fs::remove_dir_all(&self.0);
    }
}

/// Servers may still delete files, and tests make directories unreadable.
fn logs_below(dir: &Path) -> Vec<PathBuf> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // RocksDB's write-ahead logs are named `000004.log`.
        let is_log = name.ends_with("log") && !name.starts_with('0');
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => logs.extend(logs_below(&entry.path())),
            Ok(kind) if kind.is_file() && is_log => logs.push(entry.path()),
            _ => {}
        }
    }
    logs.sort();
    logs
}

/// The last role changes and the last lines.
fn excerpt(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(SHOWN_LINES));
    let is_role_change = |line: &&str| line.contains("role") && line.contains("term");
    let changes: Vec<&str> = earlier.iter().copied().filter(is_role_change).collect();
    let changes = &changes[changes.len().saturating_sub(SHOWN_LINES)..];
    let shown = |line: &&str| format!("      {line:.SHOWN_COLUMNS$}\n");
    changes.iter().chain(last).map(shown).collect()
}
