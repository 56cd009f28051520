//! Names the files of a snapshot schedule, and chooses the ones to delete.
//!
//! ```text
//! PREFIX-20260102T030405Z-INDEX-CLUSTER.snap
//! ```
//! The time is cluster time, which never goes back. The clock of a node can be wrong: a
//! snapshot from the future would count as the newest for years. Clusters may share a prefix, above
//! all a cluster and its restored copy, so each deletes only the files with its own fingerprint.

use crate::files;
use holdfast_barrier::snapshot::SnapshotHeader;
use holdfast_barrier::snapshot::continuous::{is_time_text, time_text};

const EXTENSION: &str = ".snap";

/// The files of one schedule of this cluster.
pub(crate) struct Series {
    pub(crate) prefix: String,
    /// The name of the snapshot that is being saved.
    pub(crate) newest: String,
    cluster: String,
    /// The time and the index up to which files are those of an earlier schedule.
    pub(crate) owns_after: (String, u64),
    /// Whether it owns the files without a fingerprint, which earlier releases wrote. A copy of a cluster does not.
    owns_unmarked: bool,
    kept_until: Option<String>,
}

impl Series {
    pub(crate) fn new(prefix: String, newest: &SnapshotHeader, owns_after: (String, u64)) -> Self {
        let cluster = newest.fingerprint();
        let (time, index) = (time_text(newest.time_ms), newest.index);
        Self {
            newest: format!("{prefix}{time}-{index}-{cluster}{EXTENSION}"),
            prefix,
            cluster,
            owns_after,
            owns_unmarked: !newest.is_of_copy(),
            kept_until: None,
        }
    }

    /// Keeps the snapshots up to this time, in addition to the latest ones.
    pub(crate) fn keeping_until(self, time_ms: Option<u64>) -> Self {
        Self { kept_until: time_ms.map(|ms| time_text(ms + 1)), ..self }
    }

    /// Time and index in the name of a snapshot of this series. The first release wrote no index.
    pub(crate) fn order<'a>(&self, name: &'a str) -> Option<(&'a str, u64)> {
        let mut parts = name.strip_prefix(&self.prefix)?.strip_suffix(EXTENSION)?.splitn(3, '-');
        let time = parts.next()?;
        let index = parts.next().unwrap_or("0").parse().ok()?;
        let (after, after_index) = &self.owns_after;
        let is_own = match parts.next() {
            Some(cluster) => cluster == self.cluster && (time, index) > (after, *after_index),
            None => self.owns_unmarked && time >= after.as_str(),
        };
        (is_time_text(time) && is_own).then_some((time, index))
    }

    /// The snapshots to delete after the newest was saved: all but the last `keep`, and unfinished ones. Those that claim to
    /// be newer are from a time when a clock was wrong. They and other files are never deleted.
    pub(crate) fn outdated<'a>(&self, names: &'a [String], keep: usize) -> Vec<&'a String> {
        let mut outdated = Vec::new();
        let mut finished = Vec::new();
        for name in names {
            match self.order(files::finished(name)) {
                Some(_) if files::finished(name) != name => outdated.push(name),
                Some((time, _)) if Some(time) <= self.kept_until.as_deref() => {}
                Some(at) if Some(at) <= self.order(&self.newest) => finished.push((at, name)),
                _ => {}
            }
        }
        finished.sort_unstable();
        finished.truncate(finished.len().saturating_sub(keep));
        outdated.extend(finished.into_iter().map(|(_, name)| name));
        outdated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_snapshots_of_this_schedule_and_cluster_are_deleted() {
        let newest = "b/x-20260102T000000Z-100-aa.snap";
        let unfinished = "b/x-20250101T000000Z-1-aa.snap.part";
        let unmarked = "b/x-20260101T000000Z.snap";
        let names = [
            newest,
            "b/x-20260102T000000Z-99-aa.snap",
            unmarked,
            "b/x-20990101T000000Z-7-aa.snap",
            unfinished,
            "b/x-20250101T000000Z-1-bb.snap",
            "b/x-20250101T000000Z-1-bb.snap.part",
            "b/x-20200101T000000Z-1.snap",
            "b/x-20230101T000000Z-9-aa.snap",
            "b/x-20240101T000000Z-5-aa.snap",
            "b/x-y-20250101T000000Z-1.snap",
            "b/x-notes-of-a-user.snap",
        ];
        let names = names.map(str::to_owned);
        let mut series = Series {
            kept_until: None,
            prefix: "b/x-".to_owned(),
            newest: newest.to_owned(),
            cluster: "aa".to_owned(),
            owns_after: ("20240101T000000Z".to_owned(), 5),
            owns_unmarked: true,
        };
        assert_eq!(series.outdated(&names, 2), [unfinished, unmarked]);
        assert_eq!(series.outdated(&names, 3), [unfinished]);
        series.kept_until = Some("20260101T000000Z".to_owned());
        assert_eq!(series.outdated(&names, 1), [unfinished, &names[1]]);
        (series.owns_unmarked, series.kept_until) = (false, None);
        assert_eq!(series.outdated(&names, 2), [unfinished]);
        assert_eq!(time_text(0), "19700101T000000Z");
    }
}
