//! `holdfast operator snapshot list`.

use super::location::{SCHEME, Storage};
use super::schedule;
use crate::failure::Failure;
use crate::output::{one_line, plain_text, print_stderr};
use crate::response::short_time;
use crate::session::Session;
use clap::Args;
use holdfast_barrier::snapshot::continuous::{
    ArchiveCatalog, RestorableSpan, RestorePoint, SegmentName, UnrestorablePoint,
};
use holdfast_types::rfc3339;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// List snapshots, and the times that continuous backups can restore, oldest first.
///
/// This machine asks S3 with its own AWS credentials, such as AWS_ACCESS_KEY_ID and
/// AWS_SECRET_ACCESS_KEY. With a location, no cluster is needed.
#[derive(Args)]
pub(crate) struct List {
    /// s3://BUCKET/PREFIX, or a directory. Defaults to the buckets of the cluster's schedules.
    pub(super) location: Option<String>,
    #[command(flatten)]
    storage: Storage,
}

impl List {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let locations = match self.location {
            Some(location) => vec![(location, Json::Null)],
            None => scheduled_locations(session).await?,
        };
        // Schedules can share a prefix, so both are sets.
        let (mut snapshots, mut urls) = (BTreeSet::new(), BTreeSet::new());
        for (given, schedule) in &locations {
            let (location, mut others) = (self.storage.locate(given, schedule)?, 0);
            for object in location.list().await? {
                let url = location.url(&object.name);
                if matches!(url.rsplit_once('.'), Some((_, "snap" | "snapshot"))) {
                    snapshots.insert((object.modified, url.clone(), object.bytes));
                } else if SegmentName::parse(&url).is_none() {
                    others += 1;
                }
                urls.insert(url);
            }
            if others > 0 {
                print_stderr(&format!(
                    "Not listed: {others} objects in {} whose names do not end in .snap or .snapshot.",
                    one_line(given)
                ));
            }
        }
        let catalog = ArchiveCatalog::new(&urls, None);
        let spans: Vec<_> = catalog
            .spans
            .iter()
            .map(|span| (span.from.base_path(&span.folder), describe(span, &catalog)))
            .collect();
        let all: Vec<_> = snapshots
            .into_iter()
            .map(|(time, url, bytes)| {
                let mut shown = json!({ "url": url, "time": time, "bytes": bytes });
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
            Err(why) => print_stderr(&one_line(&format!(
                "warning: --at latest is refused: {why}"
            ))),
        }
        Ok(())
    }
}

fn describe(span: &RestorableSpan, catalog: &ArchiveCatalog) -> Json {
    let later = catalog
        .spans
        .iter()
        .filter(|other| other.folder == span.folder && other.until > span.until);
    let next = later
        .map(|other| &other.from)
        .min()
        .filter(|next| **next > span.until);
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
            plain_text(&one["url"]),
        ]
    };
    session.out.table(
        &["Saved (UTC)", "Bytes", "Snapshot"],
        &Vec::from_iter(snapshots.iter().map(row)),
    )?;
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
            vec![
                gap.to_owned(),
                text("until"),
                text("gap_until"),
                String::new(),
                String::new(),
            ]
        }));
    }
    if rows.is_empty() {
        return Ok(());
    }
    session.out.line("")?;
    session.out.table(
        &["Continuous backup", "From", "Until", "Indexes", "Timeline"],
        &rows,
    )?;
    session.out.line("\nThis follows from the names of the files. `holdfast operator snapshot verify LOCATION --at TIME` reads them.")
}

/// Where the cluster's schedules save to S3, each with its settings.
async fn scheduled_locations(session: &Session) -> Result<Vec<(String, Json)>, Failure> {
    let hint = "To list a directory, pass it. To list a bucket without a schedule: holdfast operator snapshot list s3://BUCKET/PREFIX";
    let schedules = schedule::all(session).await;
    let mut locations = Vec::new();
    for schedule in schedules.map_err(|failure| failure.with_hint(hint))? {
        let text = |name: &str| schedule[name].as_str().unwrap_or_default().to_owned();
        if text("storage_type") != "aws-s3" {
            let name = one_line(&text("name"));
            print_stderr(&format!(
                "Not listed: schedule {name}, which saves to the nodes' own disks."
            ));
            continue;
        }
        let mut parts = vec![text("aws_s3_bucket"), text("path_prefix")];
        parts.retain(|part| !part.is_empty());
        let url = format!("{SCHEME}{}/{}", parts.join("/"), text("file_prefix"));
        if schedule["continuous"] == true {
            locations.push((format!("{url}."), schedule.clone()));
        }
        locations.push((format!("{url}-"), schedule));
    }
    if locations.is_empty() {
        return Err(Failure::local("no schedule saves snapshots to S3").with_hint(hint));
    }
    Ok(locations)
}
