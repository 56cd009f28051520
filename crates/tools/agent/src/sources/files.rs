//! Local files that templates read. A change of one renders the templates again.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How often the files are checked, as in Vault Agent.
const INTERVAL: Duration = Duration::from_secs(2);

/// The time and size of a file; `None` if it is absent.
type Stamp = Option<(SystemTime, u64)>;

#[derive(Default)]
pub(super) struct Files(Mutex<BTreeMap<PathBuf, Stamp>>);

fn stamp(path: &Path) -> Stamp {
    let found = std::fs::metadata(path).ok()?;
    Some((found.modified().ok()?, found.len()))
}

impl Files {
    /// Call it before the file is read. Returns whether the file is new.
    pub(super) fn add(&self, path: &Path) -> bool {
        let mut files = self.0.lock();
        !files.contains_key(path) && files.insert(path.to_owned(), stamp(path)).is_none()
    }

    /// Completes when a file has changed. Can be cancelled.
    pub(super) async fn changed(&self) {
        if self.0.lock().is_empty() {
            return std::future::pending().await;
        }
        while !self.update() {
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn update(&self) -> bool {
        let mut has_changed = false;
        for (path, known) in self.0.lock().iter_mut() {
            let before = std::mem::replace(known, stamp(path));
            has_changed |= before != *known;
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_reported_once() {
        let (files, file) = (Files::default(), tempfile::NamedTempFile::new().unwrap());
        assert!(files.add(file.path()) && !files.update());
        std::fs::write(&file, "new").unwrap();
        assert!(!files.add(file.path()) && files.update() && !files.update());
    }
}
