//! `holdfast operator snapshot`.

mod s3;
mod schedule;
mod secrets;

use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::describe::grouped;
use crate::failure::{Failure, cannot};
use crate::input;
use crate::new_file::{self, WriteMode};
use crate::output::{plain_text, print_stderr};
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_barrier::snapshot::{Snapshot, SnapshotEnd, SnapshotError, SnapshotHeader};
use holdfast_client::{CallError, FileBody, Request};
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json, json};
use std::fs::File;
use std::io::{BufReader, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PAUSED: &str = "The snapshot is from another cluster, so outbound work is paused: rotation, lease revocation, secrets sync, jobs, and requests that change external systems.
When the other cluster is out of service, resume it with: holdfast operator resume
(compatibility.resume_after_restore in the node configuration restores without this pause.)";

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot to a new file or a pipe, without interrupting the cluster.
    Save(OneFile),
    List(s3::List),
    /// Show a snapshot's metadata, without a cluster.
    Inspect(Source),
    /// Verify the integrity of a whole snapshot and show which key shares open it, without a cluster.
    Verify(Source),
    Restore(Restore),
    /// Manage automated snapshots.
    #[command(subcommand)]
    Schedule(schedule::Schedule),
    EndSecretIds(EndSecretIds),
}

#[derive(Args)]
pub(crate) struct OneFile {
    /// Snapshot file.
    file: PathBuf,
}

#[derive(Args)]
pub(crate) struct Source {
    /// Snapshot file, or s3://BUCKET/KEY, which this machine reads with its own AWS credentials.
    file: PathBuf,
    #[command(flatten)]
    storage: s3::Storage,
}

impl Source {
    async fn open(&self) -> Result<File, Failure> {
        match self.file.to_str().filter(|url| url.starts_with(s3::SCHEME)) {
            Some(url) => self.storage.fetch(url).await,
            None => File::open(&self.file).map_err(cannot("open", &self.file)),
        }
    }
}

/// Restore the cluster from a snapshot, or individual secrets with --path.
///
/// The current state is first saved on the restoring node. The cluster is then sealed, and the
/// snapshot's key shares unseal it. All tokens are revoked, but AppRole secret IDs stay valid, and
/// accounts in external systems, such as database users, remain. If the command fails midway, run
/// it again against any node.
///
/// A restore pauses the snapshot schedules until `holdfast operator snapshot schedule resume`.
/// Restoring another cluster's snapshot also pauses outbound work until `holdfast operator resume`.
#[derive(Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Source,
    /// Allow a snapshot from another cluster, or one that needs previous key shares. An
    /// uninitialized cluster does not need this flag.
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    /// Restore only the KV secrets at and below this path, such as secret/app. The cluster stays
    /// online, and KV version 2 secrets get their versions and metadata back, and keep newer versions.
    #[arg(long, value_name = "PATH", conflicts_with = "force", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    path: Option<String>,
    /// With --path: only show what would be restored.
    #[arg(long, requires = "path", conflicts_with = "force")]
    dry_run: bool,
}

/// Revoke all AppRole secret IDs that were issued before the last restore.
///
/// Restoring into a new cluster revives the secret IDs that were destroyed after the snapshot was
/// saved. After this command, services cannot log in until they get new secret IDs.
#[derive(Args)]
pub(crate) struct EndSecretIds {
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
}

impl EndSecretIds {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let question = "Revoke all AppRole secret IDs issued before the last restore?";
        input::confirm(question, self.yes)?;
        let request = Request::delete("sys/storage/raft/snapshot-secret-ids");
        session.call(request).await?;
        session
            .out
            .done("Revoked. Issue new secret IDs to the services.")
    }
}

impl SnapshotCommand {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Save(save) => save.save(session).await,
            Self::List(list) => list.run(session).await,
            Self::Inspect(inspect) => {
                let file = inspect.open().await?;
                let length = length_of(&file);
                let (header, end) =
                    Snapshot::peek(&file).map_err(|why| invalid(&inspect.file, &why))?;
                show(session, &described(&header, &end, length))
            }
            Self::Verify(verify) => {
                let file = verify.open().await?;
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
        if self.file.to_string_lossy().starts_with(s3::SCHEME) {
            let hint = "A schedule saves to S3: holdfast operator snapshot schedule set";
            return Err(Failure::local("this command saves only to a file").with_hint(hint));
        }
        // Vault's CLI replaces the file. That happens here once the new snapshot is verified.
        let mode = if session.is_vault() {
            WriteMode::Replace
        } else {
            WriteMode::New
        };
        let failed = cannot("write", &self.file);
        let output = new_file::open(&self.file, mode).map_err(failed)?;
        let shown = self.receive(session, output.as_file()).await?;
        output.finish().map_err(failed)?;
        if session.is_vault() {
            return Ok(());
        }
        show(session, &shown)
    }

    /// Verifies the snapshot while it is written, because a pipe cannot be read back.
    async fn receive(
        &self,
        session: &Session,
        mut file: &File,
    ) -> Result<Map<String, Json>, Failure> {
        let failed = cannot("write", &self.file);
        let download = session.client.download("sys/storage/raft/snapshot").await;
        let mut download = download.map_err(cut_short)?;
        let (copy, mut to_verify) = std::io::pipe().map_err(failed)?;
        let verifier = tokio::task::spawn_blocking(|| Snapshot::check(BufReader::new(copy)));
        let mut progress = Progress::new("received", None);
        let mut length = 0;
        while let Some(part) = download.next().await.map_err(cut_short)? {
            file.write_all(&part).map_err(failed)?;
            // If the verifier has stopped, its result says why.
            drop(to_verify.write_all(&part));
            length += part.len() as u64;
            progress.show(length);
        }
        progress.end();
        drop(to_verify);
        let checked = verifier.await.map_err(cannot("verify", &self.file))?;
        Ok(verified(
            &checked.map_err(|why| invalid(&self.file, &why))?,
            length,
        ))
    }
}

/// A node that cannot read a row has already begun its response, so it can only close the connection.
fn cut_short(error: CallError) -> Failure {
    let CallError::NoAnswer { address, source } = &error else {
        return error.into();
    };
    let hint = "The connection failed, or the node cannot read its data: see its log and `holdfast operator check`. Try another node.";
    let what = format!("{address} did not send the whole snapshot");
    let failure = Failure::caused_by(&what, source).with_hint(hint);
    failure.with_vault_code(EXIT_REFUSED)
}

impl Restore {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let (file, name) = (self.source.open().await?, &self.source.file);
        let length = length_of(&file);
        let snapshot = check(name, &file)?;
        if let Some(path) = &self.path {
            let body = FileBody::new(file, |_| {}).map_err(cannot("read", name))?;
            return secrets::restore(session, body, path, self.dry_run).await;
        }
        let question = format!(
            "Replace the whole state of the cluster with that of cluster {} at {}? All tokens are revoked, and the cluster is sealed.",
            snapshot.header.cluster_name,
            rfc3339(snapshot.header.date())
        );
        session.confirm_unless_vault(&question, self.yes)?;
        let mut progress = Progress::new("sent", Some(length));
        let body = FileBody::new(file, move |sent| {
            progress.show(sent);
            if sent == length {
                progress.end();
            }
        });
        let body = body.map_err(cannot("read", name))?;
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
            "Restored {} records. The cluster is sealed: {} of the {} key shares of the snapshot unseal it (holdfast operator unseal).\nAll previous tokens are revoked: log in again, or run `holdfast operator generate-root` if no user can.",
            snapshot.end.records,
            snapshot.seal.active.shares.threshold(),
            snapshot.seal.active.shares.count(),
        ))?;
        session.out.line("Snapshot schedules are paused. Resume each with: holdfast operator snapshot schedule resume NAME")?;
        if data.is_some_and(|data| data["outbound_paused"] == true) {
            session.out.line(PAUSED)?;
        }
        if kept.is_some() && !self.force {
            return Ok(());
        }
        session.out.line(&format!(
            "If the snapshot is from another cluster, AppRole secret IDs that were destroyed after {} are valid again. To revoke all that predate the restore: holdfast operator snapshot end-secret-ids",
            rfc3339(snapshot.header.date())
        ))
    }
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
        "time": rfc3339(header.date()),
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
    let sets = snapshot.seal.seals().map(|seal| {
        json!({
            "version": seal.shares.version(),
            "fingerprint": hex::encode(seal.shares.fingerprint()),
            "threshold": seal.shares.threshold(),
            "shares": seal.shares.count(),
            "holders": seal.holders.iter().map(|holder| &holder.name).collect::<Vec<_>>(),
        })
    });
    shown.insert("share_sets".to_owned(), sets.collect());
    shown.insert("complete".to_owned(), true.into());
    shown
}

fn show(session: &Session, fields: &Map<String, Json>) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.json(&Json::Object(fields.clone()));
    }
    let mut fields = fields.clone();
    let sets = fields.shift_remove("share_sets").unwrap_or_default();
    session.out.pairs(&fields)?;
    let row = |set: &Json| {
        let holders = set["holders"].as_array().into_iter().flatten();
        vec![
            set["version"].to_string(),
            grouped(&plain_text(&set["fingerprint"])),
            format!("{} of {}", set["threshold"], set["shares"]),
            holders.map(plain_text).collect::<Vec<_>>().join(", "),
        ]
    };
    let Some(sets) = sets.as_array() else {
        return Ok(());
    };
    let rows: Vec<_> = sets.iter().map(row).collect();
    let headings = ["Share set", "Fingerprint", "Opens with", "Holders"];
    session.out.line("")?;
    session.out.records(&headings, &rows)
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
