//! `holdfast operator snapshot`.

mod schedule;
mod secrets;

use crate::failure::Failure;
use crate::input;
use crate::output::{plain_text, print_stderr};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_barrier::snapshot::{Snapshot, SnapshotEnd, SnapshotError, SnapshotHeader};
use holdfast_client::{FileBody, Request};
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json, json};
use std::fs::{File, OpenOptions};
use std::io::{BufReader, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PAUSED: &str = "The state is that of another cluster, so outgoing work is paused: rotations, lease revocation, secrets sync, jobs, and requests that change other systems.
When the other cluster is out of service, resume it with: holdfast operator resume
(compatibility.resume_after_restore in the node configuration restores without this pause.)";

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot to a new file, while the cluster serves requests.
    Save(OneFile),
    /// Show what a snapshot contains. Needs no server.
    Inspect(OneFile),
    /// Read a whole snapshot and check that it is not damaged. Needs no server.
    Verify(OneFile),
    Restore(Restore),
    /// Save snapshots regularly.
    #[command(subcommand)]
    Schedule(schedule::Schedule),
    EndSecretIds(EndSecretIds),
}

#[derive(Args)]
pub(crate) struct OneFile {
    /// The snapshot.
    file: PathBuf,
}

/// Replace the state of the cluster with a snapshot, or bring back single secrets with --path.
///
/// The old state is first saved on the node that restores. Then the cluster is sealed, and the key shares of the snapshot unseal
/// it. Everything that was issued to clients before, such as tokens, is invalid. If the command fails in between, run it again:
/// any node can complete it.
///
/// The snapshot of another cluster pauses all outgoing work until `holdfast operator resume`.
#[derive(Args)]
pub(crate) struct Restore {
    /// The snapshot.
    file: PathBuf,
    /// Also restore a snapshot of another cluster, or one that needs former key shares. A cluster without `holdfast operator
    /// init` needs no --force.
    #[arg(long)]
    force: bool,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Only bring back the KV secret at this path and those below it, such as secret/app. The cluster goes on serving, and
    /// secrets with versions get a new one.
    #[arg(long, value_name = "PATH", conflicts_with = "force")]
    path: Option<String>,
    /// With --path: only show what would be restored.
    #[arg(long, requires = "path")]
    dry_run: bool,
}

/// End all AppRole secret IDs from before the last restore.
///
/// A new cluster does not know which secret IDs were destroyed after its snapshot was saved: they are valid again. Services
/// cannot log in before they get new ones.
#[derive(Args)]
pub(crate) struct EndSecretIds {
    /// Do not ask.
    #[arg(long)]
    yes: bool,
}

impl EndSecretIds {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let question = "End all AppRole secret IDs that are older than the last restore?";
        input::confirm(question, self.yes)?;
        let request = Request::delete("sys/storage/raft/snapshot-secret-ids");
        session.call(request).await?;
        session
            .out
            .done("Ended. Create new secret IDs for the services.")
    }
}

impl SnapshotCommand {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Save(save) => save.save(session).await,
            Self::Inspect(inspect) => {
                let file = open(&inspect.file)?;
                let length = length_of(&file);
                let (header, end) =
                    Snapshot::peek(&file).map_err(|why| invalid(&inspect.file, &why))?;
                show(session, &described(&header, &end, length))
            }
            Self::Verify(verify) => {
                let file = open(&verify.file)?;
                show(
                    session,
                    &verified(&check(&verify.file, &file)?, length_of(&file)),
                )
            }
            Self::Restore(restore) => restore.run(session).await,
            Self::Schedule(command) => command.run(session).await,
            Self::EndSecretIds(command) => command.run(session).await,
        }
    }
}

impl OneFile {
    async fn save(&self, session: &Session) -> Result<(), Failure> {
        if self.file.exists() {
            let text = format!(
                "{} exists already; choose another name",
                self.file.display()
            );
            return Err(Failure::local(text));
        }
        let mut unfinished = self.file.clone().into_os_string();
        unfinished.push(".part");
        let unfinished = PathBuf::from(unfinished);
        let saved = self.receive(session, &unfinished).await;
        match saved {
            Ok(shown) => show(session, &shown),
            Err(failure) => {
                // It may not exist.
                drop(std::fs::remove_file(&unfinished));
                Err(failure)
            }
        }
    }

    async fn receive(&self, session: &Session, path: &Path) -> Result<Map<String, Json>, Failure> {
        let failed =
            |error| Failure::caused_by(&format!("cannot write {}", path.display()), &error);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let mut file = options.mode(0o600).open(path).map_err(failed)?;
        let mut download = session.client.download("sys/storage/raft/snapshot").await?;
        let mut progress = Progress::new("received", None);
        let mut length = 0;
        while let Some(part) = download.next().await? {
            file.write_all(&part).map_err(failed)?;
            length += part.len() as u64;
            progress.show(length);
        }
        progress.end();
        file.sync_all().map_err(failed)?;
        let snapshot = check(path, &File::open(path).map_err(failed)?)?;
        std::fs::rename(path, &self.file).map_err(failed)?;
        Ok(verified(&snapshot, length))
    }
}

impl Restore {
    fn unreadable(&self, error: &std::io::Error) -> Failure {
        Failure::caused_by(&format!("cannot read {}", self.file.display()), error)
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let file = open(&self.file)?;
        let length = length_of(&file);
        let snapshot = check(&self.file, &file)?;
        if let Some(path) = &self.path {
            let body = FileBody::new(file, |_| {}).map_err(|error| self.unreadable(&error))?;
            return secrets::restore(session, body, path, self.dry_run).await;
        }
        let question = format!(
            "Replace the whole state of the cluster with that of cluster {} at {}? All tokens end, and the cluster is sealed.",
            snapshot.header.cluster_name,
            rfc3339(snapshot.header.time_ms)
        );
        input::confirm(&question, self.yes)?;
        let mut progress = Progress::new("sent", Some(length));
        let body = FileBody::new(file, move |sent| {
            progress.show(sent);
            if sent == length {
                progress.end();
            }
        });
        let body = body.map_err(|error| self.unreadable(&error))?;
        let path = if self.force {
            "sys/storage/raft/snapshot-force"
        } else {
            "sys/storage/raft/snapshot"
        };
        let response = session.client.upload(path, body).await?;
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let data = response.body.as_ref().and_then(|body| body.get("data"));
        let text = |name: &str| data.and_then(|data| data.get(name)).map(plain_text);
        let kept = text("old_state").filter(|kept| kept != "n/a");
        if let Some(kept) = &kept {
            let node = text("node_id").unwrap_or_default();
            session
                .out
                .line(&format!("The old state is on node {node}: {kept}"))?;
        }
        session.out.line(&format!(
            "Restored {} records. The cluster is sealed: {} of the {} key shares of the snapshot unseal it (holdfast operator unseal).\nTokens from before are invalid: log in again. No user can log in? `holdfast operator generate-root`",
            snapshot.end.records,
            snapshot.seal.active.shares.threshold(),
            snapshot.seal.active.shares.count(),
        ))?;
        session.out.line("Snapshot schedules are paused until you set them again: holdfast operator snapshot schedule set")?;
        if data.is_some_and(|data| data["outbound_paused"] == true) {
            session.out.line(PAUSED)?;
        }
        if kept.is_some() && !self.force {
            return Ok(());
        }
        session.out.line(&format!(
            "If this is another cluster than the snapshot's, AppRole secret IDs that were destroyed after {} are valid again. To end all that are older than the restore: holdfast operator snapshot end-secret-ids",
            rfc3339(snapshot.header.time_ms)
        ))
    }
}

fn open(path: &Path) -> Result<File, Failure> {
    let file = File::open(path);
    file.map_err(|error| Failure::caused_by(&format!("cannot open {}", path.display()), &error))
}

fn length_of(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

fn check(path: &Path, file: &File) -> Result<Snapshot, Failure> {
    Snapshot::check(BufReader::new(file)).map_err(|why| invalid(path, &why))
}

fn invalid(path: &Path, why: &SnapshotError) -> Failure {
    Failure::local(format!("{}: {why}", path.display()))
}

fn described(header: &SnapshotHeader, end: &SnapshotEnd, length: u64) -> Map<String, Json> {
    let shown = json!({
        "cluster_name": header.cluster_name,
        "cluster_id": header.cluster.to_string(),
        "index": header.index,
        "time": rfc3339(header.time_ms),
        "records": end.records,
        "bytes": length,
        "digest": hex::encode(end.digest),
    });
    match shown {
        Json::Object(shown) => shown,
        _ => Map::new(),
    }
}

fn verified(snapshot: &Snapshot, length: u64) -> Map<String, Json> {
    let mut shown = described(&snapshot.header, &snapshot.end, length);
    let shares = &snapshot.seal.active.shares;
    shown.insert("shares".to_owned(), shares.count().into());
    shown.insert("threshold".to_owned(), shares.threshold().into());
    shown.insert("complete".to_owned(), true.into());
    shown
}

fn show(session: &Session, fields: &Map<String, Json>) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(&Json::Object(fields.clone()));
    }
    session.out.pairs(fields)
}

/// Shows on a terminal how much was transferred.
struct Progress {
    what: &'static str,
    total: Option<u64>,
    next: Instant,
    shown: bool,
}

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

impl Progress {
    fn new(what: &'static str, total: Option<u64>) -> Self {
        Self {
            what,
            total,
            next: Instant::now() + PROGRESS_INTERVAL,
            shown: false,
        }
    }

    fn show(&mut self, bytes: u64) {
        if Instant::now() < self.next || !std::io::stderr().is_terminal() {
            return;
        }
        self.next = Instant::now() + PROGRESS_INTERVAL;
        self.shown = true;
        let mib = |bytes: u64| bytes / (1024 * 1024);
        let of = self.total.map(|total| format!(" of {}", mib(total)));
        let text = format!(
            "\r{}{} MiB {}",
            mib(bytes),
            of.unwrap_or_default(),
            self.what
        );
        // If this fails, there is no terminal any more.
        drop(std::io::stderr().write_all(text.as_bytes()));
    }

    fn end(&mut self) {
        if std::mem::take(&mut self.shown) {
            print_stderr("");
        }
    }
}
