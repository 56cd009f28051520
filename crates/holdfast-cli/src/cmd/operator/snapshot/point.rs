//! `--at`: fetches a point of a continuous backup as a bundle.

use super::location::{BackupLocation, not_stored};
use crate::cmd::migrate::progress::Progress;
use crate::failure::Failure;
use crate::output::{one_line, print_stderr};
use futures::stream::{self, StreamExt as _};
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, BrokenChain, BundleWriter, RestorePlan, RestorePoint, Segment, SegmentFault,
    SegmentName, UnrestorablePoint,
};
use holdfast_types::Date;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, Write};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Number of segments that are fetched at once.
const FETCHED_AT_ONCE: usize = 16;
const HINT: &str = "Nothing was changed. `holdfast operator snapshot list` shows the times that can be restored; pass one with --at.";

pub(super) fn parse(text: &str) -> Result<RestorePoint, &'static str> {
    if text == "latest" {
        return Ok(RestorePoint::Latest);
    }
    let date = |text: &str| {
        let nanos = OffsetDateTime::parse(text, &Rfc3339)
            .ok()?
            .unix_timestamp_nanos();
        Some(RestorePoint::Date(Date::from_unix_ms(
            (nanos / 1_000_000).try_into().ok()?,
        )))
    };
    if date(&format!("{text}Z")).is_some() {
        return Err("the time has no zone; append Z for UTC, or an offset such as +01:00");
    }
    text.parse().ok().map(RestorePoint::Index).or_else(|| date(text))
        .ok_or("expected `latest`, a log index, or a time with seconds and a zone, such as 2027-01-05T14:02:00Z")
}

pub(super) async fn plan(
    location: &BackupLocation,
    point: RestorePoint,
    timeline: Option<&str>,
) -> Result<RestorePlan, Failure> {
    let paths: BTreeSet<_> = location
        .list()
        .await?
        .into_iter()
        .map(|object| object.name)
        .collect();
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
    let prefixes = catalog
        .spans
        .iter()
        .filter_map(|span| span.folder.rsplit_once('.'));
    let urls: BTreeSet<_> = prefixes.map(|(prefix, _)| location.url(prefix)).collect();
    if urls.len() > 1 {
        let urls = Vec::from_iter(urls).join(", ");
        print_stderr(&one_line(&format!(
            "warning: only one of these archives is read: {urls}. If it is damaged, move its files away, or in S3 pass the prefix of another."
        )));
    }
}

/// Writes the bundle to a temporary file.
pub(super) async fn fetch(location: &BackupLocation, plan: &RestorePlan) -> Result<File, Failure> {
    let (mut bundle, mut file) = (
        BundleWriter::new(plan),
        tempfile::tempfile().map_err(not_stored)?,
    );
    file.write_all(&bundle.start()).map_err(not_stored)?;
    let mut progress = Progress::new("segments received", Some(plan.objects.len()));
    let read = async |name| {
        (
            name,
            location.read(&format!("{}{name}", plan.folder), 0).await,
        )
    };
    let mut segments = stream::iter(&plan.objects)
        .map(read)
        .buffered(FETCHED_AT_ONCE)
        .enumerate();
    while let Some((number, (name, segment))) = segments.next().await {
        let framed = bundle.add(name, &segment?).map_err(|why| {
            Failure::local(one_line(&format!("{}{why}", location.url(&plan.folder))))
                .with_hint(HINT)
        })?;
        file.write_all(&framed).map_err(not_stored)?;
        progress.set(number + 1);
    }
    drop(progress);
    file.write_all(&BundleWriter::BEFORE_BASE)
        .map_err(not_stored)?;
    location.copy(&plan.base, &mut file).await?;
    file.rewind()
        .and_then(|()| file.write_all(&bundle.start()))
        .and_then(|()| file.rewind())
        .map_err(not_stored)?;
    Ok(file)
}
