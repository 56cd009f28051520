//! Finds, from names alone, which points of an archive can be restored, and which objects that takes.

use super::name::{SegmentName, Timeline, is_time_text};
use holdfast_types::{Date, rfc3339};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestorePoint {
    Latest,
    /// After the last transaction at or before this date.
    Date(Date),
    /// After this log entry.
    Index(u64),
}

impl RestorePoint {
    /// Compares it with the end of a segment.
    #[must_use]
    pub fn cmp_end(self, name: &SegmentName) -> Ordering {
        match self {
            Self::Latest => Ordering::Greater,
            Self::Date(date) => date.cmp(&name.date()),
            Self::Index(index) => index.cmp(&name.upto),
        }
    }
}

/// A range in which every point can be restored.
#[derive(Clone, Debug)]
pub struct RestorableSpan {
    /// The folder of its objects, with a slash at the end.
    pub folder: String,
    /// The anchor of its first base.
    pub from: SegmentName,
    /// The object that reaches furthest.
    pub until: SegmentName,
    /// The next segment of the chain, if one before it is missing.
    pub after_hole: Option<SegmentName>,
    /// Its anchors and segments, ordered by their first index. Each anchor has its base.
    objects: Vec<SegmentName>,
}

/// The objects that a restore reads.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// The folder of the objects, with a slash at the end.
    pub folder: String,
    /// The anchor, and then the segments in the order in which they are applied.
    pub objects: Vec<SegmentName>,
    /// The path of the base snapshot.
    pub base: String,
    pub(super) point: RestorePoint,
}

/// Why a point cannot be restored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum UnrestorablePoint {
    #[error("there is no continuous backup with both a base snapshot and its anchor")]
    Empty,
    #[error("the point is ambiguous, because there are several timelines: {0}")]
    Ambiguous(String),
    #[error(
        "the index occurs twice, because the disks of the cluster were rolled back; choose a time instead"
    )]
    ReusedIndex,
    #[error("the archive begins later; the first time that can be restored is {}", described(.0))]
    Early(SegmentName),
    #[error("the archive does not cover that point; the last time before it that can be restored is {}", described(.0))]
    Uncovered(SegmentName),
    #[error("the segment between {folder}{last} and {next} is missing; the last time that can be restored is {}", described(.last))]
    Hole { folder: String, last: SegmentName, next: Box<SegmentName> },
    #[error("{newer} is newer, but belongs to no chain that has both a base snapshot and its anchor; the last time that can be restored is {}", described(.last))]
    Detached { newer: String, last: SegmentName },
}

pub(super) fn described(end: &SegmentName) -> String {
    format!("{} (index {})", rfc3339(end.date()), end.upto)
}

/// What the listing of an archive says.
pub struct ArchiveCatalog {
    /// The restorable ranges, ordered by their end.
    pub spans: Vec<RestorableSpan>,
    /// The newest segment of each timeline, with its folder.
    newest: BTreeMap<Timeline, (SegmentName, String)>,
    /// The time and the path of the newest scheduled snapshot.
    newest_snapshot: Option<(String, String)>,
}

impl ArchiveCatalog {
    /// The catalog of an archive with these paths. If a timeline is given, all others are left out.
    #[must_use]
    pub fn new(paths: &BTreeSet<String>, timeline: Option<&str>) -> Self {
        let mut chains = BTreeMap::<_, Vec<SegmentName>>::new();
        let (mut newest, mut newest_snapshot) = (BTreeMap::new(), None);
        for path in paths {
            let Some(name) = SegmentName::parse(path) else {
                let time = path.strip_suffix(".snap").and_then(|stem| stem.rsplit('-').nth(2));
                let time = time.filter(|time| is_time_text(time) && timeline.is_none());
                newest_snapshot =
                    newest_snapshot.max(time.map(|time| (time.to_owned(), path.clone())));
                continue;
            };
            let folder = path.trim_end_matches(|c| c != '/');
            if timeline.is_some_and(|wanted| wanted != name.timeline.to_string()) {
                continue;
            }
            if newest.get(&name.timeline).is_none_or(|(known, _)| name > *known) {
                newest.insert(name.timeline, (name.clone(), folder.to_owned()));
            }
            if !name.is_anchor() || name.base_path(folder).is_some_and(|base| paths.contains(&base))
            {
                chains.entry((folder, name.timeline, name.chain)).or_default().push(name);
            }
        }
        let mut spans: Vec<_> = chains
            .into_iter()
            .flat_map(|((folder, ..), objects)| spans_of(folder, objects))
            .collect();
        spans.sort_by(|one, other| one.until.cmp(&other.until));
        Self { spans, newest, newest_snapshot }
    }

    /// Chooses the objects that restore a point.
    ///
    /// # Errors
    /// When no timeline or several have the point.
    pub fn plan(&self, point: RestorePoint) -> Result<RestorePlan, UnrestorablePoint> {
        let last = self.spans.last().ok_or(UnrestorablePoint::Empty)?;
        self.check_one_cluster(point)?;
        if point == RestorePoint::Latest {
            return self.check_latest(last).map(|()| last.plan(point));
        }
        let mut begun = self.spans.iter().filter(|span| point.cmp_end(&span.from).is_ge());
        let mut covering = begun.clone().filter(|span| point.cmp_end(&span.until).is_le());
        unambiguous(covering.clone())?;
        if let Some(span) = covering.next_back() {
            if covering.any(|earlier| earlier.until.time < span.from.time) {
                return Err(UnrestorablePoint::ReusedIndex);
            }
            return Ok(span.plan(point));
        }
        let first = self.spans.iter().map(|span| &span.from).fold(&last.from, Ord::min);
        let before = begun.next_back().ok_or_else(|| UnrestorablePoint::Early(first.clone()))?;
        before.check_whole()?;
        Err(UnrestorablePoint::Uncovered(before.until.clone()))
    }

    /// Refuses to choose between the archives of two clusters. Otherwise a time at which one has no backup would
    /// select the other.
    fn check_one_cluster(&self, point: RestorePoint) -> Result<(), UnrestorablePoint> {
        // A restored copy counts as another cluster, and the names of their folders end in other fingerprints.
        let folders = self.newest.values().map(|(_, folder)| folder);
        let clusters = BTreeSet::from_iter(folders.map(|folder| folder.rsplit('.').next()));
        if clusters.len() < 2 {
            return Ok(());
        }
        // After wrong clocks, a timeline that its cluster has left can have the latest date. It is no choice for `latest`.
        let is_left = |end: &SegmentName, folder: &String| {
            let own = || self.spans.iter().filter(|span| span.folder == *folder);
            own().any(|next| {
                own().all(|span| span.from.timeline != next.from.timeline || span.from > *end)
            })
        };
        let ends = self.newest.values().map(|(name, folder)| (name, folder));
        Err(ambiguous(
            ends.filter(|(end, folder)| point != RestorePoint::Latest || !is_left(end, folder)),
        ))
    }

    /// Checks that nothing in the archive is newer than `last`. An earlier state must never pass as the latest one.
    fn check_latest(&self, last: &RestorableSpan) -> Result<(), UnrestorablePoint> {
        let end = &last.until;
        let own =
            self.spans.iter().map(|span| &span.from).filter(|from| from.timeline == end.timeline);
        let began = own.fold(&last.from, Ord::min);
        unambiguous(
            self.spans
                .iter()
                .filter(|span| span.until.timeline == end.timeline || span.until.time > began.time),
        )?;
        last.check_whole()?;
        let segment = self.newest.values().max().filter(|(name, _)| {
            name > end && (name.timeline != end.timeline || name.upto > end.upto)
        });
        let snapshot = self.newest_snapshot.clone().filter(|(time, _)| *time > end.time);
        match snapshot
            .map(|(_, path)| path)
            .or_else(|| segment.map(|(name, folder)| format!("{folder}{name}")))
        {
            Some(newer) => Err(UnrestorablePoint::Detached { newer, last: end.clone() }),
            None => Ok(()),
        }
    }
}

fn unambiguous<'a>(
    spans: impl Iterator<Item = &'a RestorableSpan>,
) -> Result<(), UnrestorablePoint> {
    let ends: BTreeMap<_, _> = spans.map(|span| (span.until.timeline, span)).collect();
    match ends.len() {
        0 | 1 => Ok(()),
        _ => Err(ambiguous(ends.values().map(|span| (&span.until, &span.folder)))),
    }
}

/// Names the timelines by their ends and folders.
fn ambiguous<'a>(ends: impl Iterator<Item = (&'a SegmentName, &'a String)>) -> UnrestorablePoint {
    let shown = BTreeSet::from_iter(ends)
        .into_iter()
        .map(|(end, folder)| format!("{} in {folder} until {}", end.timeline, described(end)));
    UnrestorablePoint::Ambiguous(shown.collect::<Vec<_>>().join(", "))
}

/// Splits the objects of a chain at its holes.
fn spans_of(folder: &str, mut objects: Vec<SegmentName>) -> Vec<RestorableSpan> {
    objects.sort_by_key(|name| (name.after, name.upto));
    let (mut spans, mut rest) = (Vec::new(), &objects[..]);
    while let Some(mut until) = rest.first() {
        let mut length = 0;
        while let Some(name) = rest.get(length).filter(|name| name.after <= until.upto) {
            length += 1;
            if name.upto > until.upto {
                until = name;
            }
        }
        let (linked, later) = rest.split_at(length);
        spans.extend(linked.iter().find(|name| name.is_anchor()).map(|from| RestorableSpan {
            folder: folder.to_owned(),
            from: from.clone(),
            until: until.clone(),
            after_hole: later.iter().find(|name| !name.is_anchor()).cloned(),
            objects: linked.to_vec(),
        }));
        rest = later;
    }
    spans
}

impl RestorableSpan {
    fn check_whole(&self) -> Result<(), UnrestorablePoint> {
        self.after_hole.clone().map_or(Ok(()), |next| {
            Err(UnrestorablePoint::Hole {
                folder: self.folder.clone(),
                last: self.until.clone(),
                next: next.into(),
            })
        })
    }

    /// The plan for a point. It starts from the newest base at or before the point.
    #[must_use]
    pub fn plan(&self, point: RestorePoint) -> RestorePlan {
        let anchor = self
            .objects
            .iter()
            .rfind(|name| name.is_anchor() && point.cmp_end(name).is_ge())
            .unwrap_or(&self.from);
        let mut segments =
            self.objects.iter().filter(|name| !name.is_anchor() && name.upto > anchor.upto);
        let objects = std::iter::successors(Some(anchor), |last| {
            // Clones of a cluster share a chain, so all segments around the base must agree.
            segments.next().filter(|next| {
                point.cmp_end(last).is_gt() || !last.is_anchor() && next.after < anchor.upto
            })
        });
        RestorePlan {
            objects: objects.cloned().collect(),
            base: anchor.base_path(&self.folder).expect("each anchor has a base"),
            folder: self.folder.clone(),
            point,
        }
    }
}
