//! `--at`: fetches a point of a continuous backup as a bundle.

use super::inventory::BackupInventory;
use super::location::{BackupLocation, not_stored};
use super::{fold, invalid, search};
use crate::cmd::migrate::progress::Progress;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use futures::stream::{self, StreamExt as _};
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, BrokenChain, BundleWriter, RestorePlan, RestorePoint, Segment, SegmentFault,
    SegmentName, UnrestorablePoint,
};
use holdfast_barrier::snapshot::{Snapshot, SnapshotError};
use holdfast_types::rfc3339;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, Write};
use std::path::Path;

/// Number of segments that are fetched at once.
const FETCHED_AT_ONCE: usize = 16;
const HINT: &str = "Nothing was changed. `holdfast operator snapshot list` shows the times that can be restored; pass one with --at.";

/// Maximum number of damaged bases that a restore passes over.
const SKIPPED_MAX: usize = 3;

/// Why a bundle could not be made.
enum BundleFailure {
    /// This file of the base cannot be used, so an earlier base may do.
    Base(String, Box<Failure>),
    Other(Failure),
}

impl From<Failure> for BundleFailure {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

/// The bundle of a point in a temporary file, and the snapshot that a node makes of it.
pub(super) async fn checked(
    location: &BackupLocation,
    point: RestorePoint,
    timeline: Option<&str>,
) -> Result<(File, Snapshot), Failure> {
    let mut inventory = BackupInventory::take(location, true).await?;
    let first = plan(location, &inventory, point, timeline).await?;
    let (mut next, mut skipped) = (first.clone(), 0);
    loop {
        let (path, failure) = match Box::pin(fetch(location, &next)).await {
            Ok((file, snapshot)) => {
                let segments = next.objects.iter().map(|name| format!("{}{name}", next.folder));
                location.warn_of_hidden(segments.chain([next.base.clone()]));
                print_stderr(&format!(
                    "The last change is of {}. To get the same state again: --at {} --timeline {}",
                    rfc3339(snapshot.header.date()),
                    snapshot.header.index,
                    next.objects[0].timeline
                ));
                return Ok((file, snapshot));
            }
            Err(BundleFailure::Other(failure)) => return Err(failure),
            Err(BundleFailure::Base(path, failure)) => (path, *failure),
        };
        if location.fall_back(&path) {
            continue;
        }
        inventory.files.retain(|file| file.name != next.base);
        skipped += 1;
        // The earlier base must lead to the same state.
        let end =
            |plan: &RestorePlan| plan.objects.iter().map(|name| (name.timeline, name.upto)).max();
        let earlier = plan(location, &inventory, point, timeline).await.ok();
        let earlier =
            earlier.filter(|earlier| point != RestorePoint::Latest || end(earlier) >= end(&first));
        let Some(earlier) = earlier.filter(|earlier| {
            skipped <= SKIPPED_MAX && earlier.objects[0].timeline == first.objects[0].timeline
        }) else {
            return Err(failure.with_hint("No earlier base leads to this point. `holdfast operator snapshot list` shows other times."));
        };
        print_stderr(&one_line(&format!(
            "warning: an earlier base is used: {}",
            failure.first_line()
        )));
        next = earlier;
    }
}

async fn plan(
    location: &BackupLocation,
    inventory: &BackupInventory,
    point: RestorePoint,
    timeline: Option<&str>,
) -> Result<RestorePlan, Failure> {
    let paths = Box::pin(search::paths_for(location, inventory, point, timeline)).await?;
    for path in &paths {
        let name = path.rsplit('/').next().unwrap_or(path);
        if (name.contains(".seg") || name.contains(".anchor"))
            && name.rsplit('.').next() != Some("part")
            && SegmentName::parse(path).is_none()
        {
            print_stderr(&one_line(&format!(
                "warning: {} is not used, because Holdfast did not give it this name",
                location.url(path)
            )));
        }
    }
    let catalog = ArchiveCatalog::new(&paths, timeline);
    warn_of_other_schedules(location, &catalog);
    let why = match catalog.plan(point) {
        Ok(plan) => return Ok(plan),
        Err(why) => why,
    };
    let (mut text, mut hint) = (why.to_string(), HINT);
    match why {
        UnrestorablePoint::Empty if timeline.is_some() => {
            "no restorable range has this timeline".clone_into(&mut text);
            hint = "`holdfast operator snapshot list` shows the timelines.";
        }
        UnrestorablePoint::Empty => {
            hint = "Pass the folder with the .snap files of a continuous schedule and their subfolder of .anchor and .seg files, all with their original names, or one snapshot without --at."
        }
        UnrestorablePoint::Uncovered(_)
            if matches!(point, RestorePoint::Index(1_000_000_000..)) =>
        {
            hint = "A number is a log index. For Unix time in seconds, put @ before it."
        }
        UnrestorablePoint::Uncovered(_) => {
            hint = "Nothing was changed. `holdfast operator snapshot list` shows gaps. The archive of an idle cluster grows once a minute, so for a recent time, wait or use --at latest."
        }
        UnrestorablePoint::Detached { .. } => {
            hint = "Nothing was changed. Pass that time with --at, or a newer .snap file without it; `holdfast operator snapshot list` shows them."
        }
        UnrestorablePoint::Ambiguous(_) => hint = "Choose one with --timeline.",
        UnrestorablePoint::Hole { folder, last, next } => {
            // Only its successor knows the name.
            let file = location.read(&format!("{folder}{next}"), 0).await?;
            if let Ok(successor) = Segment::parse_named(&next, &file)
                && let Some(missing) = successor.predecessor()
            {
                text = BrokenChain {
                    name: location.url(&format!("{folder}{missing}")),
                    fault: SegmentFault::Missing,
                    last: Some(last),
                }
                .to_string();
            }
        }
        _ => {}
    }
    Err(Failure::local(one_line(&text)).with_hint(hint))
}

/// A refusal speaks of one archive only, while another may have the point.
fn warn_of_other_schedules(location: &BackupLocation, catalog: &ArchiveCatalog) {
    let prefixes = catalog.spans.iter().filter_map(|span| span.folder.rsplit_once('.'));
    let urls: BTreeSet<_> = prefixes.map(|(prefix, _)| location.url(prefix)).collect();
    if urls.len() > 1 {
        let urls = Vec::from_iter(urls).join(", ");
        print_stderr(&one_line(&format!(
            "warning: only one of these archives is read: {urls}. To choose one, pass its prefix as the location."
        )));
    }
}

/// Writes the bundle to a temporary file, and checks it.
async fn fetch(
    location: &BackupLocation,
    plan: &RestorePlan,
) -> Result<(File, Snapshot), BundleFailure> {
    let (mut bundle, mut file) =
        (BundleWriter::new(plan), tempfile::tempfile().map_err(not_stored)?);
    file.write_all(&bundle.start()).map_err(not_stored)?;
    let mut progress = Progress::new("segments received", Some(plan.objects.len()));
    let read = async |name| {
        let path = format!("{}{name}", plan.folder);
        let mut segment = location.read(&path, 0).await;
        if location.has_earlier(&path)
            && segment.as_ref().is_ok_and(|bytes| Segment::parse_named(name, bytes).is_err())
            && location.fall_back(&path)
        {
            segment = location.read(&path, 0).await;
        }
        (name, path, segment)
    };
    let mut segments = stream::iter(&plan.objects).map(read).buffered(FETCHED_AT_ONCE).enumerate();
    while let Some((number, (name, path, segment))) = segments.next().await {
        let refused = |why| {
            Failure::local(one_line(&format!("{}{why}", location.url(&plan.folder))))
                .with_hint(HINT)
        };
        let framed = match segment.and_then(|segment| bundle.add(name, &segment).map_err(refused)) {
            Err(failure) if name.is_anchor() => {
                return Err(BundleFailure::Base(path, Box::new(failure)));
            }
            framed => framed?,
        };
        file.write_all(&framed).map_err(not_stored)?;
        progress.set(number + 1);
    }
    drop(progress);
    file.write_all(&BundleWriter::BEFORE_BASE).map_err(not_stored)?;
    let (url, of_base) = (location.url(&plan.base), |failure| {
        BundleFailure::Base(plan.base.clone(), Box::new(failure))
    });
    location.copy(&plan.base, &mut file).await.map_err(of_base)?;
    file.rewind()
        .and_then(|()| file.write_all(&bundle.start()))
        .and_then(|()| file.rewind())
        .map_err(not_stored)?;
    let count = plan.objects.len() - 1;
    print_stderr(&one_line(&format!("Checking {url} and its segments ({count})...")));
    match fold(&file) {
        Ok(snapshot) => Ok((file, snapshot)),
        Err(why @ (SnapshotError::Io(_) | SnapshotError::Chain(_))) => {
            Err(invalid(Path::new(&url), &why).into())
        }
        Err(why) => Err(of_base(invalid(Path::new(&url), &why))),
    }
}
