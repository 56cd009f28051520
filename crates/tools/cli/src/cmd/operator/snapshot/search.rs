//! Lists only as much of an archive as a point needs, so that the cost does not grow with the retention.
//!
//! The names of the snapshots say where to look. The search lists from the last one before the point to the next. It then goes
//! back as long as it lacks a base for the point, or for a chain that it has met.

use super::inventory::{BackupInventory, NamedSnapshot};
use super::location::BackupLocation;
use super::moment;
use crate::failure::Failure;
use holdfast_barrier::snapshot::continuous::{RestorePoint, SegmentName, time_slices};
use holdfast_connectors::bucket::Listing;
use std::collections::BTreeSet;

/// The dates in the names of files are exact only to this.
const SLACK_MS: i128 = 2000;
/// Sorts after every name of a segment.
const LAST_NAME: &str = "~";

/// The paths from which a catalog can tell whether the point can be restored, and how.
pub(super) async fn paths_for(
    location: &BackupLocation,
    inventory: &BackupInventory,
    point: RestorePoint,
    timeline: Option<&str>,
) -> Result<BTreeSet<String>, Failure> {
    let mut paths = BTreeSet::from_iter(inventory.files.iter().map(|file| file.name.clone()));
    let mut searches = Vec::from_iter(inventory.archives.iter().map(|folder| ArchiveSearch {
        location,
        folder,
        snapshots: inventory.snapshots_of(folder),
        timeline,
    }));
    // A timeline belongs to one cluster, so the folders of the others would be searched in vain.
    for search in searches.iter().filter(|search| {
        timeline.is_some() && inventory.archives.len() > 1 && !search.snapshots.is_empty()
    }) {
        if search.chains().await?.iter().flatten().any(|name| search.is_wanted(name)) {
            let own = search.folder.rsplit('.').next();
            searches.retain(|other| other.folder.rsplit('.').next() == own);
            break;
        }
    }
    for search in searches {
        // A choice between clusters shows where each ends.
        let shows_end = timeline.is_none() && inventory.archives.len() > 1;
        if point == RestorePoint::Latest || shows_end || search.snapshots.is_empty() {
            paths.append(
                &mut search
                    .around(search.snapshots.len().saturating_sub(1), RestorePoint::Latest)
                    .await?,
            );
        }
        for at in search.candidates(point).await? {
            paths.append(&mut search.around(at, point).await?);
        }
    }
    Ok(paths)
}

struct ArchiveSearch<'a> {
    location: &'a BackupLocation,
    folder: &'a str,
    snapshots: Vec<NamedSnapshot<'a>>,
    timeline: Option<&'a str>,
}

fn time_ms(time: &str) -> i128 {
    moment::date(time).map_or(0, |date| date.unix_ms().into())
}

impl ArchiveSearch<'_> {
    async fn list(&self, from: &str, until: &str, is_sample: bool) -> Result<Vec<String>, Failure> {
        let [after, before] = [from, until].map(|time| format!("{}{time}", self.folder));
        let listing = Listing {
            prefix: self.folder,
            after: &after,
            before: Some(&before),
            is_sample,
            ..Listing::default()
        };
        let objects = self.location.list_with_deleted(listing).await?;
        Ok(objects.into_iter().map(|object| object.name).collect())
    }

    /// The anchor of this time, or else the next name.
    async fn first_name(&self, time: &str) -> Result<Option<SegmentName>, Failure> {
        let paths = self.list(time, LAST_NAME, true).await?;
        let names = paths.iter().filter_map(|path| SegmentName::parse(path));
        Ok(names.min_by_key(|name| (name.time.clone(), !name.is_anchor())))
    }

    /// For each snapshot, a name of its chain. Chains follow each other, so bisection finds where they change.
    async fn chains(&self) -> Result<Vec<Option<SegmentName>>, Failure> {
        let (mut names, last) = (vec![None; self.snapshots.len()], self.snapshots.len() - 1);
        for at in BTreeSet::from([0, last]) {
            names[at] = self.first_name(self.snapshots[at].time).await?;
        }
        let mut open = vec![(0, last)];
        while let Some((from, to)) = open.pop() {
            let [one, other] = [from, to].map(|at| names[at].as_ref().map(|name| name.chain));
            if one == other {
                let name = names[from].clone();
                names[from..to].fill(name);
            } else if to - from > 1 {
                let middle = from.midpoint(to);
                names[middle] = self.first_name(self.snapshots[middle].time).await?;
                open.extend([(from, middle), (middle, to)]);
            }
        }
        Ok(names)
    }

    /// In each chain that may have the point, the last snapshot before it. Dates and indexes can repeat in another chain.
    async fn candidates(&self, point: RestorePoint) -> Result<Vec<usize>, Failure> {
        if point == RestorePoint::Latest || self.snapshots.is_empty() {
            return Ok(Vec::new());
        }
        let (chains, mut found) = (self.chains().await?, Vec::<(usize, u64, bool)>::new());
        let mut own =
            Vec::from_iter((0..).zip(&chains).filter_map(|(at, name)| Some((at, name.as_ref()?))));
        // Two timelines that were written at once can hide one from the bisection.
        if own.iter().any(|(_, name)| self.is_wanted(name)) {
            own.retain(|(_, name)| self.is_wanted(name));
        }
        for &(at, name) in &own {
            let (has_begun, has_ended) = match point {
                RestorePoint::Date(date) => {
                    let offset_ms = i128::from(name.date().unix_ms()) - time_ms(&name.time);
                    let since = |snapshot: &NamedSnapshot<'_>| {
                        i128::from(date.unix_ms()) - offset_ms - time_ms(snapshot.time)
                    };
                    let next = self.snapshots.get(at + 1);
                    (
                        since(&self.snapshots[at]) >= -SLACK_MS,
                        next.is_some_and(|next| since(next) > SLACK_MS),
                    )
                }
                RestorePoint::Index(index) => (self.snapshots[at].index <= index, false),
                RestorePoint::Latest => (true, false),
            };
            if has_begun {
                found.pop_if(|(_, chain, has_ended)| *chain == name.chain || *has_ended);
                found.push((at, name.chain, has_ended));
            }
        }
        match found.is_empty() {
            // The error says where the archive begins.
            true => Ok(own.iter().take(3).map(|(at, _)| *at).collect()),
            false => Ok(found.into_iter().map(|(at, ..)| at).collect()),
        }
    }

    fn is_wanted(&self, name: &SegmentName) -> bool {
        self.timeline.is_none_or(|wanted| wanted == name.timeline.to_string())
    }

    /// Lists from one snapshot to the next, and back as far as necessary.
    async fn around(&self, at: usize, point: RestorePoint) -> Result<BTreeSet<String>, Failure> {
        let time = |at: usize| self.snapshots.get(at).map_or(LAST_NAME, |snapshot| snapshot.time);
        if self.snapshots.is_empty() {
            // Any name tells the cluster.
            return Ok(BTreeSet::from_iter(self.list("", LAST_NAME, true).await?));
        }
        let mut paths = self.until_segment_after(time(at + 1)).await?;
        let (mut from, mut until) = (at, at + 1);
        let (mut based, mut has_base) = (BTreeSet::new(), false);
        loop {
            let mut met = BTreeSet::new();
            let times = self.snapshots[from..until].iter().map(|snapshot| snapshot.time);
            for slice in time_slices(time(from), times, time(until)) {
                for path in self.list(slice.start, slice.end, false).await? {
                    match SegmentName::parse(&path) {
                        Some(name) if !self.is_wanted(&name) => continue,
                        Some(name) if self.is_base(&name) => {
                            based.insert(name.chain);
                            has_base |= point.cmp_end(&name).is_ge();
                        }
                        Some(name) => drop(met.insert(name.chain)),
                        None => {}
                    }
                    paths.insert(path);
                }
            }
            if from == 0 || has_base && met.is_subset(&based) {
                return Ok(paths);
            }
            (from, until) = (from.saturating_sub(at + 1 - from), from);
        }
    }

    /// The segment that contains a snapshot can end long after it.
    async fn until_segment_after(&self, time: &str) -> Result<BTreeSet<String>, Failure> {
        let (mut paths, mut after) = (BTreeSet::new(), time.to_owned());
        let is_later = |path: &String| {
            SegmentName::parse(path)
                .is_some_and(|name| !name.is_anchor() && name.time.as_str() > time)
        };
        while after != LAST_NAME && !paths.iter().any(is_later) {
            let page = self.list(&after, LAST_NAME, true).await?;
            page.last().map_or(LAST_NAME, |last| &last[self.folder.len()..]).clone_into(&mut after);
            paths.extend(page);
        }
        Ok(paths)
    }

    fn is_base(&self, anchor: &SegmentName) -> bool {
        let base = anchor.base_path(self.folder);
        base.is_some_and(|base| self.snapshots.iter().any(|snapshot| snapshot.path == base))
    }
}

#[cfg(test)]
mod tests {
    use super::super::location::Storage;
    use super::*;
    use holdfast_barrier::snapshot::continuous::{ArchiveCatalog, time_text};
    use holdfast_types::Date;

    const START_MS: u64 = 1_799_000_000_000;

    /// An archive with gaps, lost files, new timelines, corrected clocks and indexes that go back. Returns its paths, and the
    /// dates and indexes at which its files end.
    fn archive(rng: &mut fastrand::Rng, root: &str) -> (BTreeSet<String>, Vec<(u64, u64)>) {
        let (mut paths, mut ends) = (BTreeSet::new(), Vec::new());
        let (mut time_ms, mut offset_ms, mut index, mut timeline) = (START_MS, 0_i64, 1000, 1);
        for chain in 0..rng.u64(1..5) {
            time_ms += rng.u64(2000..90_000);
            match rng.u8(0..6) {
                0 => (timeline, offset_ms) = (timeline + 1, offset_ms + rng.i64(-400_000..400_000)),
                1 => timeline += 1,
                2 => index -= rng.u64(0..200),
                _ => {}
            }
            let mut after = index;
            for step in 0..rng.u32(1..150) {
                (time_ms, index) = (time_ms + rng.u64(1..9000), index + rng.u64(1..5));
                let (time, date_ms) =
                    (time_text(time_ms), time_ms.saturating_add_signed(offset_ms));
                let name = |after, kind| {
                    format!(
                        "{root}/p.aaaaaaaaaaaa/{time}-{after}-{index}-{date_ms}-{timeline:016x}-{chain:016x}.{kind}"
                    )
                };
                let mut files = match step == 0 || rng.u8(0..20) == 0 {
                    true => vec![
                        name(index, "anchor"),
                        format!("{root}/p-{time}-{index}-aaaaaaaaaaaa.snap"),
                    ],
                    false => vec![name(std::mem::replace(&mut after, index), "seg")],
                };
                files.retain(|path| rng.u8(0..if path.ends_with("seg") { 200 } else { 15 }) > 0);
                paths.extend(files);
                ends.push((date_ms, index));
            }
        }
        (paths, ends)
    }

    #[tokio::test]
    async fn search_finds_what_a_whole_listing_finds() {
        let mut found = 0;
        for seed in 0..25 {
            let (dir, mut rng) = (tempfile::tempdir().unwrap(), fastrand::Rng::with_seed(seed));
            let root = dir.path().to_str().unwrap().replace('\\', "/");
            let (paths, ends) = archive(&mut rng, &root);
            std::fs::create_dir(dir.path().join("p.aaaaaaaaaaaa")).unwrap();
            paths.iter().for_each(|path| std::fs::write(path, "").unwrap());
            let location = Storage::default().locate(&root, &serde_json::Value::Null).ok().unwrap();
            let inventory = BackupInventory::take(&location, true).await.ok().unwrap();
            for _ in 0..20 {
                let (date_ms, index) = ends[rng.usize(..ends.len())];
                let point = match rng.u8(0..7) {
                    0 => RestorePoint::Latest,
                    1..4 => RestorePoint::Index(index + rng.u64(0..3) - 1),
                    _ => {
                        RestorePoint::Date(Date::from_unix_ms(date_ms + rng.u64(0..3) * 500 - 500))
                    }
                };
                let timeline = (rng.u8(0..4) == 0).then(|| format!("{:016x}", rng.u8(1..3)));
                let listed = paths_for(&location, &inventory, point, timeline.as_deref())
                    .await
                    .ok()
                    .unwrap();
                let [whole, searched] = [&paths, &listed].map(|paths| {
                    let plan = ArchiveCatalog::new(paths, timeline.as_deref()).plan(point);
                    plan.map(|plan| plan.objects).ok()
                });
                assert_eq!(whole, searched, "seed {seed}, {point:?}, {timeline:?}");
                found += u32::from(whole.is_some());
            }
        }
        assert!(found > 200, "{found}");
    }
}
