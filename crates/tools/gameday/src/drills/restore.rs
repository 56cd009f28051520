//! The plan `restore`: opens the newest backup in a throwaway node, and decrypts every record.

use super::share_input::ShareInput;
use super::throwaway::{Throwaway, ThrowawayNode};
use super::{DrillContext, instruct, is_denied, reach_next};
use crate::evidence::{Evidence, LiveTimeline, Reached, millis, verdict};
use anyhow::{Context, ensure};
use holdfast_client::{Client, FileBody, Request};
use holdfast_wire::{ArchiveProbe, SnapshotProbe};
use serde_json::Value as Json;
use std::fs::File;
use std::io::Write;
use std::time::Duration;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

const SNAPSHOT: &str = "sys/storage/raft/snapshot";
/// Key holders' commands poll every second to learn the result.
const LINGER: Duration = Duration::from_millis(1500);
/// How far the cluster's clock may be ahead of this machine's.
const CLOCK_SKEW: Duration = Duration::from_mins(1);
const STEPS: [&str; 3] =
    ["The backup is restored", "Key holders have unsealed it", "The copy is deleted"];
const NOT_TESTED: &str = "Access to the backup without the cluster, logins, auto-unseal, keys in HSMs, joining further nodes, and moving clients.";

pub(super) struct Backup {
    /// A URL, or without a schedule the path of a local file.
    pub(super) location: String,
    schedule: Option<String>,
    is_continuous: bool,
    other_schedules: Vec<String>,
    cluster: Client,
}

#[derive(serde::Deserialize)]
struct RecordCounts {
    decrypted: u64,
    erased: u64,
    damaged: u64,
}

impl Backup {
    pub(super) async fn find(context: &DrillContext<'_>) -> anyhow::Result<Self> {
        let connection = context.connection;
        let builder = (connection.builder)().addrs(connection.addresses.clone());
        let cluster = builder.token(connection.token()?.clone()).build()?;
        let (mut is_continuous, mut other_schedules) = (false, Vec::new());
        let chosen = context.settings.get("schedule");
        let (schedule, location) = if let Some(file) = context.settings.get("file") {
            ensure!(chosen.is_none(), "set either file or schedule");
            let opened = File::open(file).with_context(|| format!("--set file={file}"))?;
            ensure!(opened.metadata()?.is_file(), "{file} is not a file");
            (None, file.clone())
        } else {
            let (mut saved, path) = (Vec::new(), format!("{SNAPSHOT}-auto/config"));
            other_schedules = cluster.list(&path).await.context(path)?;
            for name in other_schedules
                .iter()
                .filter(|name| chosen.is_none_or(|chosen| chosen == *name))
                .cloned()
            {
                let path = format!("{SNAPSHOT}-auto/status/{name}");
                let status = cluster.call(Request::get(&path)).await.context(path)?;
                let status = &status.body.unwrap_or_default()["data"];
                let url = status["last_snapshot_url"].as_str().map(str::to_owned);
                let error = status["last_snapshot_error"].as_str();
                // A continuous backup is newer than its base, so it goes first, unless a restore has paused it.
                let is_running = status["continuous"] == true
                    && !error.is_some_and(holdfast_readiness::is_schedule_paused);
                let rank = time_of(&status["last_snapshot_time"]).map(|time| (is_running, time));
                saved.extend(rank.zip(url.map(|url| (Some(name), url))));
            }
            let named = chosen.map(|name| format!(" named {name:?}")).unwrap_or_default();
            let none = format!(
                "no schedule{named} has saved a snapshot: see `holdfast operator snapshot schedule`, or pass --set file=PATH"
            );
            let (rank, (name, url)) = saved.into_iter().max().context(none)?;
            is_continuous = rank.0;
            other_schedules.retain(|other| Some(other) != name.as_ref());
            (name, if is_continuous { format!("{url} with its segments") } else { url })
        };
        Ok(Self { location, schedule, is_continuous, other_schedules, cluster })
    }

    /// For a continuous backup: an index that it has, and the age of the oldest change after that.
    async fn lag(&self) -> anyhow::Result<Option<(u64, u64)>> {
        let Some(name) = self.schedule.as_ref().filter(|_| self.is_continuous) else {
            return Ok(None);
        };
        let path = format!("{SNAPSHOT}-auto/probe/{name}");
        let mut body =
            self.cluster.call(Request::get(&path)).await.context(path)?.body.unwrap_or_default();
        Ok(match serde_json::from_value::<SnapshotProbe>(body["data"].take())?.archive {
            Some(ArchiveProbe::Found { index, lag_ms, .. }) => Some((index, lag_ms)),
            _ => None,
        })
    }

    /// Returns the time and the index of the backup's state.
    async fn restore(&self, copy: &Client) -> anyhow::Result<(OffsetDateTime, Option<u64>)> {
        let file = if let Some(name) = &self.schedule {
            let path = format!("{SNAPSHOT}-download/{name}");
            let mut request = Request::get(&path);
            if self.is_continuous {
                request = request.query("archive", "true");
            }
            let mut download = self.cluster.download_with(&request).await.context(path)?;
            // It has no name, so nothing can leave it behind.
            let mut file = tempfile::tempfile()?;
            while let Some(part) = download.next().await? {
                file.write_all(&part).context("cannot write to TMPDIR")?;
            }
            file
        } else {
            File::open(&self.location)?
        };
        let restored = copy.upload(SNAPSHOT, FileBody::new(file, |_| {})?).await?;
        let expected = self.cluster.sys().seal_status().await?.cluster_id;
        let found = copy.sys().seal_status().await?.cluster_id;
        ensure!(found == expected, "it is of another cluster, {found}");
        let data = &restored.body.unwrap_or_default()["data"];
        Ok((time_of(&data["time"]).context("it has no time")?, data["index"].as_u64()))
    }
}

fn time_of(text: &Json) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text.as_str()?, &Rfc3339).ok()
}

pub(super) async fn run(
    context: &DrillContext<'_>,
    evidence: &mut Evidence,
    timeline: &LiveTimeline,
) -> anyhow::Result<()> {
    let backup = Backup::find(context).await?;
    evidence.facts = vec![("Backup".to_owned(), backup.location.clone())];
    evidence.not_tested = vec![NOT_TESTED.to_owned()];
    evidence.not_tested.extend(
        backup
            .other_schedules
            .iter()
            .map(|name| format!("The backup of schedule {name}: pass --set schedule={name}.")),
    );
    let program = &context.connection.program;
    let (mut throwaway, [node]) = Throwaway::start(program, "restore").await?;
    evidence.steps = STEPS.map(Reached::not_yet).into();
    timeline.event(format!("Restoring {}", backup.location));
    let began = OffsetDateTime::now_utc();
    let lag = backup.lag().await.unwrap_or_else(|why| {
        timeline.event(format!(
            "The RPO is the age of the last restored change, because the lag is unknown: {why:#}"
        ));
        None
    });
    let (saved, index) = match backup.restore(&node.client()?).await {
        Ok(saved) => saved,
        Err(why) if is_denied(&why) => return Err(why),
        Err(why) => {
            evidence.verdicts = vec![verdict("backup", Some(false), format!("{why:#}"))];
            return Ok(());
        }
    };
    if let Some((_, lag_ms)) = lag.filter(|(archived, _)| Some(*archived) <= index) {
        evidence.rpo_ms = Some(lag_ms);
    } else if saved > OffsetDateTime::now_utc() + CLOCK_SKEW {
        timeline.event(
            "The backup's age is unknown, because its time is in the future: check the clocks",
        );
    } else {
        evidence.rpo_ms = Some((began - saved).try_into().map_or(0, millis));
    }
    reach_next(evidence, timeline);
    let input = ShareInput::open()?;
    let command = format!("{} operator unseal --addr {}", program.display(), node.api_addr);
    instruct(&format!(
        "Key holders: enter your shares here, one per line (hidden). Or, in another terminal on this machine:\n  {command}\n  {command} --key FILE"
    ));
    unseal(&mut throwaway, &node, &input, timeline).await?;
    reach_next(evidence, timeline);
    let file = node.data_dir.join("decrypted.json");
    let counts: RecordCounts = throwaway.await_file(&file).await?;
    evidence.rto_ms = Some(millis(timeline.started.elapsed()));
    judge_records(&counts, evidence, timeline);
    tokio::time::sleep(LINGER).await;
    drop(throwaway);
    ensure!(
        matches!(node.data_dir.try_exists(), Ok(false)),
        "cannot delete {}",
        node.data_dir.display()
    );
    reach_next(evidence, timeline);
    Ok(())
}

fn judge_records(counts: &RecordCounts, evidence: &mut Evidence, timeline: &LiveTimeline) {
    let summary = format!(
        "{} decrypted, {} damaged, {} of deleted namespaces",
        counts.decrypted, counts.damaged, counts.erased
    );
    timeline.event(format!("Records: {summary}"));
    let is_whole = counts.damaged == 0 && counts.decrypted > 0;
    evidence.verdicts = vec![verdict("records", Some(is_whole), summary)];
}

async fn unseal(
    throwaway: &mut Throwaway,
    node: &ThrowawayNode,
    input: &ShareInput,
    timeline: &LiveTimeline,
) -> anyhow::Result<()> {
    let (copy, mut shown) = (node.client()?, None);
    loop {
        let status = copy.sys().seal_status().await?;
        if !status.sealed {
            return Ok(());
        }
        if shown.replace(status.progress) != Some(status.progress) {
            timeline.event(format!("{} of {} key shares", status.progress, status.t));
        }
        let line =
            input.lines.try_recv().ok().transpose().context("standard input")?.unwrap_or_default();
        let share = line.trim_start_matches('\u{feff}').trim();
        if share.is_empty() {
            throwaway.pause().await?;
        } else if let Err(why) = copy.sys().unseal(share).await {
            ensure!(input.terminal.is_some(), "a share was refused: {why}");
            timeline.event(format!("A share was refused: {why}"));
        }
    }
}
