//! `holdfast operator snapshot list`.

use super::inventory::BackupInventory;
use super::location::{BackupLocation, Storage};
use super::schedule;
use crate::cmd::migrate::progress::Progress;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::short_time;
use crate::session::Session;
use clap::Args;
use futures::stream::{self, StreamExt as _};
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, RestorableSpan, RestorePoint, SegmentName, UnrestorablePoint, time_slices,
};
use holdfast_connectors::bucket::{Listing, Object};
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// List snapshots, and the times that continuous backups can restore, oldest first.
///
/// This machine asks the store with its own credentials, such as AWS_ACCESS_KEY_ID,
/// AZURE_STORAGE_KEY or GOOGLE_APPLICATION_CREDENTIALS. With a location, no cluster is needed.
#[derive(Args)]
pub(crate) struct List {
    /// s3://BUCKET/FOLDER, az://ACCOUNT/CONTAINER/FOLDER, gs://BUCKET/FOLDER, or a directory.
    /// Defaults to the buckets of the cluster's schedules.
    pub(super) location: Option<String>,
    /// Also list the deleted snapshots of which a bucket with versioning still has a version.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    storage: Storage,
}

impl List {
    /// Adds the snapshots at a location, each with its time, its size and whether it is deleted, and the URLs for a catalog.
    async fn add(
        &self,
        given: &str,
        schedule: &Json,
        snapshots: &mut BTreeSet<(Date, String, u64, bool)>,
        urls: &mut BTreeSet<String>,
    ) -> Result<(), Failure> {
        let location = self.storage.locate(given, schedule)?;
        let mut inventory = match schedule {
            Json::Null => BackupInventory::take(&location, true).await?,
            _ => BackupInventory::of_schedule(&location, &location.path, true).await?,
        };
        let is_deleted = |object: &mut Object| object.version.is_some() && !self.deleted;
        let deleted = inventory.files.extract_if(.., is_deleted).count();
        let mut others = 0;
        for object in &inventory.files {
            let url = location.url(&object.name);
            if matches!(url.rsplit_once('.'), Some((_, "snap" | "snapshot"))) {
                let ms =
                    (object.modified.unix_timestamp_nanos() / 1_000_000).try_into().unwrap_or(0);
                snapshots.insert((
                    Date::from_unix_ms(ms),
                    url.clone(),
                    object.bytes,
                    object.version.is_some(),
                ));
            } else if SegmentName::parse(&url).is_none() {
                others += 1;
            }
            urls.insert(url);
        }
        for folder in &inventory.archives {
            others += add_segments(&location, &inventory, folder, urls).await?;
        }
        let given = one_line(given);
        if others > 0 {
            print_stderr(&format!(
                "Not listed: {others} objects in {given} whose names do not end in .snap or .snapshot."
            ));
        }
        if deleted > 0 {
            print_stderr(&format!(
                "Not listed: {deleted} deleted files in {given}, whose versions can still be restored. --deleted lists them."
            ));
        }
        Ok(())
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let locations = match &self.location {
            Some(location) => vec![(location.clone(), Json::Null)],
            None => scheduled_locations(session).await?,
        };
        // Schedules can share a prefix, so both are sets.
        let (mut snapshots, mut urls) = (BTreeSet::new(), BTreeSet::new());
        for (given, schedule) in &locations {
            self.add(given, schedule, &mut snapshots, &mut urls).await?;
        }
        let catalog = ArchiveCatalog::new(&urls, None);
        let spans: Vec<_> = catalog
            .spans
            .iter()
            .map(|span| (span.from.base_path(&span.folder), describe(span, &catalog)))
            .collect();
        let all: Vec<_> = snapshots
            .into_iter()
            .map(|(time, url, bytes, is_deleted)| {
                let mut shown =
                    json!({ "url": url, "time": rfc3339(time.truncated()), "bytes": bytes });
                if is_deleted {
                    shown["deleted"] = true.into();
                }
                if let Some((_, span)) = spans.iter().rfind(|(base, _)| base.as_ref() == Some(&url))
                {
                    shown["restorable"] = span.clone();
                }
                shown
            })
            .collect();
        if session.out.is_json() {
            session.out.json(&all.into())?;
        } else {
            print_tables(session, &all, spans.iter().map(|(_, span)| span))?;
        }
        match catalog.plan(RestorePoint::Latest) {
            Ok(_) | Err(UnrestorablePoint::Empty) => {}
            Err(why) => print_stderr(&one_line(&format!("warning: --at latest is refused: {why}"))),
        }
        Ok(())
    }
}

/// Adds the anchors of a folder, and three names for each unbroken run of segments, so that months of them need little memory.
/// Returns the number of other files.
async fn add_segments(
    location: &BackupLocation,
    inventory: &BackupInventory,
    folder: &str,
    urls: &mut BTreeSet<String>,
) -> Result<usize, Failure> {
    const LISTED_AT_ONCE: usize = 4;
    let snapshots = inventory.snapshots_of(folder);
    let slices = time_slices("", snapshots.iter().map(|snapshot| snapshot.time), "~");
    let mut progress = Progress::new("intervals listed", Some(slices.len()));
    let list = async |slice: std::ops::Range<&str>| {
        let [after, before] = [slice.start, slice.end].map(|time| format!("{folder}{time}"));
        let listing =
            Listing { prefix: folder, after: &after, before: Some(&before), ..Listing::default() };
        location.list_with_deleted(listing).await
    };
    let mut listed = stream::iter(slices).map(list).buffered(LISTED_AT_ONCE);
    let (mut runs, mut others) = (BTreeMap::<u64, (u64, SegmentName)>::new(), 0);
    let mut add = |name: &SegmentName| urls.insert(location.url(&format!("{folder}{name}")));
    let mut ended = Vec::new();
    while let Some(objects) = listed.next().await.transpose()? {
        let mut names =
            Vec::from_iter(objects.iter().filter_map(|object| SegmentName::parse(&object.name)));
        others += objects.len() - names.len();
        names.sort_unstable();
        for name in names {
            match runs.get_mut(&name.chain) {
                _ if name.is_anchor() => drop(add(&name)),
                Some((_, last)) if name.after == last.upto => *last = name,
                _ => {
                    add(&name);
                    ended.extend(runs.insert(name.chain, (name.upto, name)));
                }
            }
        }
        progress.add(1);
    }
    for (first_upto, last) in ended.into_iter().chain(runs.into_values()) {
        add(&last);
        let mut between = last.clone();
        (between.after, between.upto) = (first_upto, last.after);
        if between.after < between.upto {
            add(&between);
        }
    }
    Ok(others)
}

fn describe(span: &RestorableSpan, catalog: &ArchiveCatalog) -> Json {
    let later = catalog
        .spans
        .iter()
        .filter(|other| other.folder == span.folder && other.until > span.until);
    let next = later.map(|other| &other.from).min().filter(|next| **next > span.until);
    json!({
        "timeline": span.from.timeline.to_string(),
        "from": rfc3339(span.from.date()),
        "until": rfc3339(span.until.date()),
        "from_index": span.from.upto,
        "until_index": span.until.upto,
        "gap_until": next.map(|next| rfc3339(next.date())),
        "segment_missing": span.after_hole.is_some(),
    })
}

fn print_tables<'a>(
    session: &Session,
    snapshots: &[Json],
    spans: impl Iterator<Item = &'a Json>,
) -> Result<(), Failure> {
    if snapshots.is_empty() {
        return session.out.line("No snapshots found.");
    }
    let row = |one: &Json| {
        vec![
            short_time(&one["time"]),
            plain_text(&one["bytes"]),
            plain_text(&one["url"]) + if one["deleted"] == true { " (deleted)" } else { "" },
        ]
    };
    session
        .out
        .table(&["Saved (UTC)", "Bytes", "Snapshot"], &Vec::from_iter(snapshots.iter().map(row)))?;
    let mut rows = Vec::new();
    for span in spans {
        let text = |field: &str| span[field].as_str().unwrap_or_default().to_owned();
        rows.push(vec![
            "restorable".to_owned(),
            text("from"),
            text("until"),
            format!("{} to {}", span["from_index"], span["until_index"]),
            text("timeline"),
        ]);
        let gap = if span["segment_missing"] == true {
            Some("gap: missing segment")
        } else {
            span["gap_until"].as_str().map(|_| "gap")
        };
        rows.extend(gap.map(|gap| {
            vec![gap.to_owned(), text("until"), text("gap_until"), String::new(), String::new()]
        }));
    }
    if rows.is_empty() {
        return Ok(());
    }
    session.out.line("")?;
    session.out.table(&["Continuous backup", "From", "Until", "Indexes", "Timeline"], &rows)?;
    session.out.line("\nThis follows from the names of the files. `holdfast operator snapshot verify LOCATION --at TIME` reads them.")
}

/// Where the cluster's schedules save to buckets, each with its settings.
async fn scheduled_locations(session: &Session) -> Result<Vec<(String, Json)>, Failure> {
    let hint = "To list a directory, pass it. To list a bucket without a schedule: holdfast operator snapshot list s3://BUCKET/FOLDER";
    let schedules = schedule::all(session).await;
    let mut locations = Vec::new();
    for schedule in schedules.map_err(|failure| failure.with_hint(hint))? {
        let text = |name: &str| schedule[name].as_str().unwrap_or_default().to_owned();
        let Some(folder) = schedule::destination(&schedule) else {
            let name = one_line(&text("name"));
            print_stderr(&format!(
                "Not listed: schedule {name}, which saves to the nodes' own disks."
            ));
            continue;
        };
        locations.push((format!("{folder}{}", text("file_prefix")), schedule));
    }
    if locations.is_empty() {
        return Err(Failure::local("no schedule saves snapshots to a bucket").with_hint(hint));
    }
    Ok(locations)
}
