//! Finds the snapshots and the archives at a location, without listing their segments.
//!
//! A location is a folder. Only if there is no such folder does it name one file, or the files of the schedule with that prefix.
//! So `s3://backups/prod` never includes `prod-eu`.

use super::location::BackupLocation;
use crate::failure::Failure;
use holdfast_barrier::snapshot::continuous::is_time_text;
use holdfast_connectors::bucket::{Listing, Object};
use std::path::Path;

#[derive(Default)]
pub(super) struct BackupInventory {
    /// All files outside the folders of segments.
    pub(super) files: Vec<Object>,
    /// The folders of segments, each with its final slash.
    pub(super) archives: Vec<String>,
}

/// A scheduled snapshot, which may be a base.
pub(super) struct NamedSnapshot<'a> {
    pub(super) time: &'a str,
    pub(super) index: u64,
    pub(super) path: &'a str,
}

/// The prefix of the schedule and the fingerprint of the cluster, if this is a folder of segments.
fn archive_parts(folder: &str) -> Option<(&str, &str)> {
    let parts = folder.strip_suffix('/')?.rsplit_once('.');
    parts.filter(|(_, cluster)| {
        cluster.len() == 12 && cluster.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

impl BackupInventory {
    pub(super) async fn take(
        location: &BackupLocation,
        with_deleted: bool,
    ) -> Result<Self, Failure> {
        let (path, mut found) = (location.path.as_str(), Self::default());
        let is_folder = path.is_empty() || path.ends_with('/');
        let mut folders = vec![if is_folder { path.to_owned() } else { format!("{path}/") }];
        let may_be_prefix = !(is_folder || location.is_local() && Path::new(path).is_dir());
        folders.retain(|_| !(may_be_prefix && location.is_local()));
        while let Some(folder) = folders.pop() {
            for object in list(location, &folder, with_deleted).await? {
                match (archive_parts(&object.name), object.name.ends_with('/')) {
                    (Some(_), _) => found.archives.push(object.name),
                    (None, true) => folders.push(object.name),
                    (None, false) => found.files.push(object),
                }
            }
        }
        if may_be_prefix && found.is_empty() {
            let prefix = path.strip_suffix(['-', '.']).unwrap_or(path);
            found = Self::of_schedule(location, prefix, with_deleted).await?;
            if found.is_empty() && location.is_local() {
                // For the error that names the missing directory.
                list(location, &format!("{path}/"), false).await?;
            }
        }
        Ok(found)
    }

    /// The files of the schedule with this prefix, or the one file of this name.
    pub(super) async fn of_schedule(
        location: &BackupLocation,
        prefix: &str,
        with_deleted: bool,
    ) -> Result<Self, Failure> {
        let mut found = Self::default();
        for object in list(location, prefix, with_deleted).await? {
            let rest = &object.name[prefix.len()..];
            let time = rest.strip_prefix('-').and_then(|rest| rest.split(['-', '.']).next());
            if archive_parts(&object.name).is_some_and(|(own, _)| own == prefix) {
                found.archives.push(object.name);
            } else if rest.is_empty() || time.is_some_and(is_time_text) && !rest.ends_with('/') {
                found.files.push(object);
            }
        }
        Ok(found)
    }

    const fn is_empty(&self) -> bool {
        self.files.is_empty() && self.archives.is_empty()
    }

    /// The snapshots that belong to a folder of segments, oldest first.
    pub(super) fn snapshots_of<'a>(&'a self, archive: &str) -> Vec<NamedSnapshot<'a>> {
        let (prefix, cluster) = archive_parts(archive).unwrap_or_default();
        let named = |object: &'a Object| {
            let name =
                object.name.strip_prefix(prefix)?.strip_prefix('-')?.strip_suffix(".snap")?;
            let (time, index) = name.strip_suffix(cluster)?.strip_suffix('-')?.split_once('-')?;
            let (index, path) = (index.parse().ok()?, &object.name);
            is_time_text(time).then_some(NamedSnapshot { time, index, path })
        };
        let mut all = Vec::from_iter(self.files.iter().filter_map(named));
        all.sort_by_key(|snapshot| (snapshot.time, snapshot.index));
        all
    }
}

async fn list(
    location: &BackupLocation,
    prefix: &str,
    with_deleted: bool,
) -> Result<Vec<Object>, Failure> {
    let listing = Listing { prefix, is_shallow: true, ..Listing::default() };
    match with_deleted {
        true => location.list_with_deleted(listing).await,
        false => location.list(listing).await,
    }
}
