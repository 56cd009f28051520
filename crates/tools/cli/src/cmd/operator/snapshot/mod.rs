//! `holdfast operator snapshot`.

mod inventory;
mod list;
mod location;
mod moment;
mod partial;
mod point;
mod restore;
pub(crate) mod schedule;
mod search;
mod secrets;

use crate::cli::EXIT_REFUSED;
use crate::cmd::ceremony::describe::grouped;
use crate::failure::{Failure, cannot};
use crate::input;
use crate::new_file::{self, WriteMode};
use crate::output::{plain_text, print_stderr};
use crate::response::elements;
use crate::session::Session;
use clap::{Args, Subcommand};
use holdfast_barrier::snapshot::continuous::{RestorePoint, fold_bundle, is_bundle};
use holdfast_barrier::snapshot::{Snapshot, SnapshotEnd, SnapshotError, SnapshotHeader};
use holdfast_client::{CallError, FileBody, Request};
use holdfast_connectors::bucket::Bucket;
use holdfast_types::rfc3339;
use serde_json::{Map, Value as Json, json};
use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot to a new file, a pipe, or with `-` to standard output, without interrupting the cluster.
    Save(OneFile),
    List(list::List),
    Inspect(Inspect),
    /// Verify the integrity of a whole snapshot and show which key shares open it, without a cluster.
    Verify(Source),
    Restore(restore::Restore),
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
    /// Snapshot file: a path, s3://BUCKET/KEY, az://ACCOUNT/CONTAINER/KEY or gs://BUCKET/KEY, which
    /// this machine reads with its own credentials. With --at, the folder of a continuous backup.
    file: PathBuf,
    /// The point of a continuous backup: `latest`, a log index, or a time with a zone, such as
    /// 2027-01-05T14:02:00Z.
    #[arg(long, value_name = "POINT", value_parser = moment::parse)]
    at: Option<RestorePoint>,
    /// The timeline, if several have that point, or the folder has several clusters. `snapshot list` shows them.
    #[arg(long, value_name = "ID", requires = "at")]
    timeline: Option<String>,
    #[command(flatten)]
    storage: location::Storage,
}

impl Source {
    async fn open(&self) -> Result<File, Failure> {
        match self.file.to_string_lossy() {
            url if Bucket::is_location(&url) || url.contains("://") && !self.file.exists() => {
                self.storage.fetch(&url).await
            }
            folder if self.file.is_dir() => Err(location::no_snapshot(&folder)),
            _ => File::open(&self.file).map_err(cannot("open", &self.file)),
        }
    }

    /// The file to send, and the snapshot that a node makes of it.
    async fn checked(&self) -> Result<(File, Snapshot), Failure> {
        let Some(at) = self.at else {
            let file = self.open().await?;
            let snapshot = fold(&file).map_err(|why| invalid(&self.file, &why))?;
            return Ok((file, snapshot));
        };
        if self.file.is_file() {
            return Err(Failure::local("--at needs the folder of a continuous backup, not a file"));
        }
        let location = self.storage.locate(&self.file.to_string_lossy(), &Json::Null)?;
        Box::pin(point::checked(&location, at, self.timeline.as_deref())).await
    }
}

/// Show a snapshot's metadata, without a cluster.
#[derive(Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    source: Source,
    /// Also list its namespaces, mounts and policies. This needs the unsealed cluster that saved it.
    #[arg(long)]
    contents: bool,
}

impl Inspect {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let (file, (header, end)) = if self.source.at.is_some() {
            self.source
                .checked()
                .await
                .map(|(file, snapshot)| (file, (snapshot.header, snapshot.end)))?
        } else {
            let file = self.source.open().await?;
            Snapshot::peek(&file)
                .map(|peeked| (file, peeked))
                .map_err(|why| invalid(&self.source.file, &why))?
        };
        let mut shown = described(&header, &end, length_of(&file));
        if !self.contents {
            return show(session, &shown);
        }
        let mut contents = upload(session, "sys/restore/contents", &file).await?["data"].take();
        let [namespaces, retired] =
            ["namespaces", "retired_audit_key"].map(|name| contents[name].take());
        if retired == true {
            let text = "warning: only a retired audit key authenticates this snapshot, so a thief of that key could have written it";
            print_stderr(text);
        }
        if session.out.is_json() {
            shown.insert("retired_audit_key".to_owned(), retired);
            shown.insert("namespaces".to_owned(), namespaces);
            return show(session, &shown);
        }
        show(session, &shown)?;
        let mut rows = Vec::new();
        for namespace in elements(&namespaces) {
            let path = namespace["path"].as_str().unwrap_or_default();
            let mut add = |what: &str, name: &str, detail| {
                rows.push(vec![what.to_owned(), format!("{path}{name}"), detail])
            };
            if !path.is_empty() {
                add("namespace", "", String::new());
            }
            for mount in elements(&namespace["mounts"]) {
                let deleted = (mount["deleted"] == true)
                    .then(|| format!(", deleted, ID {}", plain_text(&mount["id"])));
                add(
                    "mount",
                    &plain_text(&mount["path"]),
                    format!(
                        "{}, {} records{}",
                        plain_text(&mount["type"]),
                        mount["records"],
                        deleted.unwrap_or_default()
                    ),
                );
            }
            for policy in elements(&namespace["policies"]) {
                add("policy", &plain_text(policy), String::new());
            }
        }
        session.out.line("")?;
        session.out.records(&["Kind", "Path", "Contents"], &rows)
    }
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
        session.out.done("Revoked. Issue new secret IDs to the services.")
    }
}

impl SnapshotCommand {
    pub(super) const fn is_offline(&self) -> bool {
        match self {
            Self::List(list) => list.location.is_some(),
            Self::Inspect(inspect) => !inspect.contents,
            Self::Verify(_) => true,
            Self::Save(_) | Self::Restore(_) | Self::Schedule(_) | Self::EndSecretIds(_) => false,
        }
    }

    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Save(save) => save.save(session).await,
            Self::List(list) => list.run(session).await,
            Self::Inspect(inspect) => inspect.run(session).await,
            Self::Verify(verify) => {
                let (file, snapshot) = verify.checked().await?;
                if verify.at.is_some() {
                    print_stderr(
                        "The MACs of the segments are not checked, because that needs keys. The restore drill checks them, and so does `restore --dry-run` on the unsealed cluster that wrote them.",
                    );
                }
                show(session, &verified(&snapshot, length_of(&file)))
            }
            Self::Restore(restore) => restore.run(session).await,
            Self::Schedule(command) => command.run(session).await,
            Self::EndSecretIds(command) => command.run(session).await,
        }
    }
}

impl OneFile {
    async fn save(&self, session: &Session) -> Result<(), Failure> {
        if Bucket::is_location(&self.file.to_string_lossy()) {
            let hint = "A schedule saves to a bucket: holdfast operator snapshot schedule set";
            return Err(Failure::local("this command saves only to a file").with_hint(hint));
        }
        // Vault's CLI replaces the file. That happens here once the new snapshot is verified.
        let mode = if session.is_vault() { WriteMode::Replace } else { WriteMode::New };
        let failed = cannot("write", &self.file);
        // For Vault's CLI, it is the name of a file.
        let is_stdout = self.file == Path::new("-") && !session.is_vault();
        let file = if is_stdout { Path::new("/dev/stdout") } else { &self.file };
        let output = new_file::open(file, mode).map_err(failed)?;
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
        let mut download =
            session.client.download("sys/storage/raft/snapshot").await.map_err(cut_short)?;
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
        Ok(verified(&checked.map_err(|why| invalid(&self.file, &why))?, length))
    }
}

/// A node that cannot read a row has already begun its response, so it can only close the connection.
fn cut_short(error: CallError) -> Failure {
    let CallError::NoAnswer { address, source } = &error else {
        return error.into();
    };
    let hint = "The connection failed, or the node cannot read its data: see its log and `holdfast operator check`. Try another node.";
    let what = format!("{address} did not send the whole snapshot");
    Failure::caused_by(&what, source).with_hint(hint).with_vault_code(EXIT_REFUSED)
}

/// A snapshot as the body of a request, which shows its progress.
fn body_of(file: &File) -> Result<FileBody, Failure> {
    let length = length_of(file);
    let mut progress = Progress::new("sent", Some(length));
    let sent = move |sent| {
        progress.show(sent);
        if sent == length {
            progress.end();
        }
    };
    file.try_clone()
        .and_then(|file| FileBody::new(file, sent))
        .map_err(|error| Failure::caused_by("cannot read the snapshot", &error))
}

/// Sends a snapshot to a route of the root namespace, and returns the body of the response.
async fn upload(session: &Session, route: &str, file: &File) -> Result<Json, Failure> {
    let response = session.client.with_namespace("").upload(route, body_of(file)?).await?;
    Ok(session.accept(response)?.body.unwrap_or_default())
}

fn length_of(file: &File) -> u64 {
    file.metadata().map_or(0, |metadata| metadata.len())
}

/// Checks a snapshot, or folds a bundle.
fn fold(file: &File) -> Result<Snapshot, SnapshotError> {
    let mut source = BufReader::new(file);
    match is_bundle(source.fill_buf()?) {
        true => fold_bundle(source, std::io::sink(), &tempfile::tempfile, None),
        false => Snapshot::check(source),
    }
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
        Self { what, total, next: Instant::now() + PROGRESS_INTERVAL, shown: false }
    }

    fn show(&mut self, bytes: u64) {
        if Instant::now() < self.next || !std::io::stderr().is_terminal() {
            return;
        }
        self.next = Instant::now() + PROGRESS_INTERVAL;
        self.shown = true;
        let mib = |bytes: u64| bytes / (1024 * 1024);
        let of = self.total.map(|total| format!(" of {}", mib(total)));
        let text = format!("\r{}{} MiB {}", mib(bytes), of.unwrap_or_default(), self.what);
        // If this fails, there is no terminal any more.
        drop(std::io::stderr().write_all(text.as_bytes()));
    }

    fn end(&mut self) {
        if std::mem::take(&mut self.shown) {
            print_stderr("");
        }
    }
}
