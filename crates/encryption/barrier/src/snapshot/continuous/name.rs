//! The names of an archive's objects. A listing alone shows what can be restored.
//!
//! ```text
//! PREFIX-TIME-INDEX-CLUSTER.snap                                  a base snapshot, like any scheduled one
//! PREFIX.CLUSTER/TIME-AFTER-UPTO-DATE-TIMELINE-CHAIN.seg          the log entries AFTER + 1 to UPTO
//! PREFIX.CLUSTER/TIME-INDEX-INDEX-DATE-TIMELINE-CHAIN.anchor      ties that snapshot to a chain
//! ```
//! `TIME` is cluster time, so that names sort by age also after the clocks were corrected. `DATE` is in Unix milliseconds.

use holdfast_types::{Date, rfc3339};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;

const TIME_LENGTH: usize = "20260102T030405Z".len();

/// Cluster time as it stands in the names of backups.
#[must_use]
pub fn time_text(ms: u64) -> String {
    rfc3339(Date::from_unix_ms(ms).truncated()).replace(['-', ':'], "")
}

/// Whether a text has the form of [`time_text`].
#[must_use]
pub fn is_time_text(text: &str) -> bool {
    text.len() == TIME_LENGTH && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Splits the time from `from` up to `until` at some of these times, so that each part can be listed within little memory.
#[must_use]
pub fn time_slices<'a>(
    from: &'a str,
    times: impl IntoIterator<Item = &'a str>,
    until: &'a str,
) -> Vec<Range<&'a str>> {
    const HOUR: usize = "20260102T03".len();
    let mut starts = Vec::from_iter(times.into_iter().filter(|time| (from..until).contains(time)));
    starts.push(from);
    starts.sort_unstable();
    starts.dedup_by_key(|time| time.get(..HOUR));
    let ends = starts.iter().skip(1).chain([&until]);
    starts.iter().zip(ends).map(|(start, end)| *start..*end).collect()
}

/// A history in which each log index and each date occurs once. A restore, a quorum recovery and a correction of the
/// clocks each begin a new one. The upper half identifies the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timeline(pub(super) u64);

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The name of a segment or an anchor, without its folder. Names are ordered by age.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentName {
    /// The [`time_text`] of its end.
    pub time: String,
    pub(super) date_ms: u64,
    /// The index of its last log entry.
    pub upto: u64,
    /// The index before its first log entry.
    pub after: u64,
    pub timeline: Timeline,
    /// The random ID of its chain.
    pub chain: u64,
}

impl SegmentName {
    /// Parses the last part of a path. `None` for any other file.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let text = path.rsplit('/').next()?;
        let mut parts = text.split(['-', '.']);
        let time = parts.next().filter(|time| is_time_text(time))?.to_owned();
        let mut number = |radix| u64::from_str_radix(parts.next()?, radix).ok();
        let name = Self {
            time,
            after: number(10)?,
            upto: number(10)?,
            date_ms: number(10)?,
            timeline: Timeline(number(16)?),
            chain: number(16)?,
        };
        (name.after <= name.upto && name.to_string() == text).then_some(name)
    }

    /// The date of its end.
    #[must_use]
    pub const fn date(&self) -> Date {
        Date::from_unix_ms(self.date_ms)
    }

    #[must_use]
    pub const fn is_anchor(&self) -> bool {
        self.after == self.upto
    }

    /// The path of the base snapshot, if this is an anchor in `folder`.
    #[must_use]
    pub fn base_path(&self, folder: &str) -> Option<String> {
        let (prefix, cluster) = folder.strip_suffix('/')?.rsplit_once('.')?;
        self.is_anchor().then(|| format!("{prefix}-{}-{}-{cluster}.snap", self.time, self.upto))
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, date_ms, upto, after, timeline, chain } = self;
        let kind = if self.is_anchor() { "anchor" } else { "seg" };
        write!(f, "{time}-{after}-{upto}-{date_ms}-{timeline}-{chain:016x}.{kind}")
    }
}
