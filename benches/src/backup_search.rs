//! What it costs to find a point of a continuous backup, by the length of its archive.
//!
//! A real cluster writes the newest base and its segments to a double of S3. Before them, the listing has a base every six hours
//! and a segment every two seconds, which exist only as names.

use crate::migrate::Run;
use crate::report::progress;
use crate::results::BenchResults;
use anyhow::{Context, ensure};
use holdfast_doubles::buckets::BucketDouble;
use holdfast_tests::Cluster;
use serde_json::json;
use std::process::Stdio;
use time::OffsetDateTime;
use time::macros::format_description;

const SEGMENTS_PER_DAY: usize = 43_200;
const SEGMENTS_PER_BASE: usize = 10_800;

pub(crate) async fn measure(results: &mut BenchResults) -> anyhow::Result<()> {
    let (s3, mut cluster) = (BucketDouble::s3().await, Cluster::ready(1).await);
    let settings = json!({
        "storage_type": "aws-s3", "aws_s3_bucket": "backups", "aws_s3_endpoint": s3.url,
        "aws_access_key_id": "a", "aws_secret_access_key": "b",
    });
    cluster.back_up_continuously(settings).await?;
    cluster.node(1).kill();
    let anchor = s3.state().names(".anchor").pop().context("no anchor")?;
    let mut first = None;
    for days in [1, 90] {
        add_history(&s3, &anchor, days)?;
        s3.state().requests.clear();
        let mut command = cluster.snapshot_command(&[
            "verify",
            "s3://backups",
            "--at=latest",
            "--endpoint",
            &s3.url,
        ]);
        let (status, run) = Run::of(command.stdout(Stdio::null()).spawn()?).await?;
        ensure!(status.success(), "verify failed: {status}");
        let requests = f64::from(u32::try_from(s3.state().requests.len())?);
        let cells = [
            ("Requests", requests),
            ("÷ one day", requests / *first.get_or_insert(requests)),
            ("Peak MiB", run.peak_mib),
        ];
        results.table("verify --at latest").add(&format!("Days of segments: {days}"), &cells);
        progress("archive searched");
    }
    Ok(())
}

/// Adds an earlier chain of the same timeline.
fn add_history(s3: &BucketDouble, anchor: &str, days: usize) -> anyhow::Result<()> {
    let (folder, name) = anchor.rsplit_once('/').context("no folder")?;
    let (prefix, fingerprint) = folder.rsplit_once('.').context("no fingerprint")?;
    let parts = Vec::from_iter(name.split('-'));
    let (end_s, count) = (parts[3].parse::<usize>()? / 1000 - 10, days * SEGMENTS_PER_DAY);
    let (folder, timeline) = (folder.to_owned(), parts[4].to_owned());
    // Numbers count from the first possible segment, so that both lengths have the same names.
    let name = move |at: usize, length: usize, kind: &str| {
        let (seconds, index) = (end_s - 2 * (count - at), 90 * SEGMENTS_PER_DAY - count + at);
        let time = OffsetDateTime::from_unix_timestamp(seconds.try_into().unwrap_or_default());
        let form = format_description!("[year][month][day]T[hour][minute][second]Z");
        let time = time.ok().and_then(|time| time.format(form).ok()).unwrap_or_default();
        let upto = index + 1;
        let file = format!(
            "{folder}/{time}-{}-{upto}-{seconds}000-{timeline}-{:016}.{kind}",
            upto - length,
            1
        );
        (file, time, upto)
    };
    let mut state = s3.state();
    for at in (0..count).step_by(SEGMENTS_PER_BASE) {
        let (anchor, time, index) = name(at, 0, "anchor");
        for file in [anchor, format!("{prefix}-{time}-{index}-{fingerprint}.snap")] {
            state.files.insert(file, vec![Some(Vec::new())]);
        }
    }
    state.filler = Some((count, Box::new(move |at| name(at, 1, "seg").0)));
    Ok(())
}
