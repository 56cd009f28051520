//! Sends the newest snapshot of a schedule to a client, from the bucket or from the node that saved it.

use crate::continuous::archive_reader::SavedArchive;
use crate::destination::{BackupDestination, LAST_NAME};
use crate::snapshots::{PART_TIME, Snapshots, blocking};
use crate::{files, schedule};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_barrier::snapshot::continuous::{SEGMENT_BYTES_MAX, SegmentName};
use holdfast_barrier::snapshot::{Snapshot, SnapshotError, SnapshotHeader, SnapshotReader};
use holdfast_barrier::{Barrier, FormatGate};
use holdfast_connectors::bucket::Bucket;
use holdfast_contract::{Fields, Purpose, Refusal, Reply};
use holdfast_core::Core;
use holdfast_types::{NamespaceId, NodeId};
use holdfast_wire::{ArchiveProbe, SnapshotProbe};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Begins a peer's question for a part of a file, and an answer that is no error.
pub const FILE_PART: &[u8] = b"snapshot part\0";
/// Size of a part of a file, which fits a message between nodes.
const PART_BYTES: usize = 512 * 1024;
/// Number of the names of segments that fit a message between nodes.
const NAMES_AT_ONCE: usize = 3000;
/// The separator in a question, between a folder and the name after which the listing begins.
const LIST_AFTER: char = '\0';
/// The offset in a question that stands for the last [`TAIL_BYTES`].
const TAIL: u64 = u64::MAX;
const TAIL_BYTES: u64 = 1024;
const MOVED: &str = "the destination of the schedule has changed; save a new snapshot";
/// Maximum size in bytes of a scheduled snapshot that `operator check` reads whole. Of a larger one, it reads this much and the end.
const PROBED_BYTES_MAX: usize = 4 * 1024 * 1024;
const PROBE_TIME: Duration = Duration::from_secs(10);

/// A file or a folder that a schedule has saved.
#[derive(Clone)]
pub(crate) struct SavedFile {
    pub(crate) url: String,
    bucket: Option<Bucket>,
    barrier: Arc<Barrier>,
    directory: Option<PathBuf>,
}

impl SavedFile {
    async fn checked_header(&self, reads_tail: bool) -> Result<SnapshotHeader, String> {
        let mut bytes = Vec::new();
        while bytes.len() < PROBED_BYTES_MAX
            && let part = self.part(bytes.len() as u64).await?
            && !part.is_empty()
        {
            bytes.extend(part);
        }
        let header = match Snapshot::check(&*bytes) {
            Err(SnapshotError::Truncated) if bytes.len() >= PROBED_BYTES_MAX => {
                if reads_tail {
                    bytes.extend(self.tail().await?);
                    Snapshot::peek(io::Cursor::new(bytes)).map(|(header, _)| header)
                } else {
                    SnapshotReader::open(&*bytes).map(|reader| reader.header().clone())
                }
            }
            checked => checked.map(|snapshot| snapshot.header),
        };
        header.map_err(|why| why.to_string())
    }

    /// Checks that this is a snapshot of the cluster, from this time or later.
    async fn probe(&self, core: &Core, time_ms: u64) -> Result<(), String> {
        // Peers of earlier releases cannot send the end of a file.
        let reads_tail = core
            .begin_local()
            .and_then(|txn| Ok(txn.supports(FormatGate::CONTINUOUS_BACKUP)?))
            .map_err(|why| why.to_string())?;
        let config = core.barrier.config().map_err(|why| why.to_string())?;
        let cluster = config.map(|config| config.cluster);
        let read =
            core.asker(NamespaceId::ROOT, Purpose::Other).scope(self.checked_header(reads_tail));
        let why = match tokio::time::timeout(PROBE_TIME, Box::pin(read)).await {
            Ok(Ok(found)) if found.time_ms >= time_ms && Some(found.cluster) == cluster => {
                return Ok(());
            }
            Ok(Ok(_)) => "another snapshot has replaced it".to_owned(),
            Ok(Err(why)) => why,
            Err(_) => "no answer in time".to_owned(),
        };
        Err(format!("{}: {why}", self.url))
    }

    pub(crate) fn at(&self, url: String) -> Self {
        Self { url, ..self.clone() }
    }

    fn path_in(&self, bucket: &Bucket) -> Result<&str, &'static str> {
        self.url.strip_prefix(&bucket.location("")).ok_or(MOVED)
    }

    /// The whole file, in parts that are not empty.
    pub(crate) fn parts(self) -> BoxStream<'static, Result<Vec<u8>, String>> {
        Box::pin(stream::try_unfold((self, 0), async |(file, from)| {
            let part =
                file.part(from).await.map_err(|why| format!("cannot read {}: {why}", file.url))?;
            let next = from + part.len() as u64;
            Ok((next > from).then_some((part, (file, next))))
        }))
    }

    pub(crate) async fn segment(self) -> Result<Vec<u8>, String> {
        match &self.bucket {
            Some(bucket) => bucket.get_segment(self.path_in(bucket)?).await,
            None => self.parts().take(SEGMENT_BYTES_MAX / PART_BYTES).try_concat().await,
        }
    }

    pub(crate) async fn tail(&self) -> Result<Vec<u8>, String> {
        let Some(bucket) = &self.bucket else {
            return self.part(TAIL).await;
        };
        let length =
            Box::pin(bucket.size(self.path_in(bucket)?)).await.map_err(|why| why.to_string())?;
        self.part(length.saturating_sub(TAIL_BYTES)).await
    }

    /// The segments in this folder from a time on.
    pub(crate) async fn segments_from(&self, time: &str) -> Result<Vec<SegmentName>, String> {
        if let Some(bucket) = &self.bucket {
            let paths = bucket.paths(self.path_in(bucket)?, time..LAST_NAME).await?;
            return Ok(paths.iter().filter_map(|path| SegmentName::parse(path)).collect());
        }
        let mut names = Vec::new();
        loop {
            let (known, after) =
                (names.len(), names.last().map_or_else(|| time.to_owned(), SegmentName::to_string));
            let page = self.at(format!("{}{LIST_AFTER}{after}", self.url)).part(0).await?;
            names.extend(String::from_utf8_lossy(&page).lines().filter_map(SegmentName::parse));
            if names.len() - known < NAMES_AT_ONCE {
                return Ok(names);
            }
        }
    }

    /// The bytes from this offset on; none at the end.
    async fn part(&self, from: u64) -> Result<Vec<u8>, String> {
        if let Some(bucket) = &self.bucket {
            let part = Box::pin(bucket.read(self.path_in(bucket)?, None, from, PART_BYTES)).await;
            return part.map_err(|why| why.to_string());
        }
        let rest = self.url.strip_prefix("file://node-").ok_or(MOVED)?;
        let path = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let node = NodeId(rest[..rest.len() - path.len()].parse().or(Err(MOVED))?);
        let question = [FILE_PART, &from.to_be_bytes(), path.as_bytes()].concat();
        let answer = if node == self.barrier.replica().status().node {
            file_part(self.directory.clone(), question).await.into()
        } else {
            (self.barrier.ask_pipeline(node, &question, PART_TIME)).await?
        };
        let part = answer.strip_prefix(FILE_PART).map(<[u8]>::to_vec);
        part.ok_or_else(|| String::from_utf8_lossy(&answer).into_owned())
    }
}

/// Answers a question that begins with [`FILE_PART`]. It reads only scheduled snapshots and segments in `directory`.
pub async fn file_part(directory: Option<PathBuf>, question: Vec<u8>) -> Vec<u8> {
    let read = move || {
        let refused = || io::Error::other("it is not in the node's snapshot directory");
        let (from, path) = (question[FILE_PART.len()..].split_first_chunk()).ok_or_else(refused)?;
        let text = str::from_utf8(path).map_err(io::Error::other)?;
        let (folder, after) = text.split_once(LIST_AFTER).unzip();
        let path = Path::new(folder.unwrap_or(text));
        directory
            .and_then(|directory| path.strip_prefix(directory).ok())
            .filter(|name| name.components().all(|it| matches!(it, Component::Normal(_))))
            .filter(|name| {
                after.is_some()
                    || SegmentName::parse(text).is_some()
                    || name.extension().is_some_and(|end| end == "snap")
            })
            .ok_or_else(refused)?;
        if let Some(after) = after {
            let mut names = files::list(path, "")?;
            names.retain(|name| name.as_str() > after && SegmentName::parse(name).is_some());
            names.sort_unstable();
            names.truncate(NAMES_AT_ONCE);
            return Ok([FILE_PART, names.join("\n").as_bytes()].concat());
        }
        let (mut file, mut answer) = (File::open(path)?, FILE_PART.to_vec());
        file.seek(SeekFrom::Start(match u64::from_be_bytes(*from) {
            TAIL => file.metadata()?.len().saturating_sub(TAIL_BYTES),
            offset => offset,
        }))?;
        file.take(PART_BYTES as u64).read_to_end(&mut answer)?;
        io::Result::Ok(answer)
    };
    let answer = blocking(move || read().unwrap_or_else(|why| why.to_string().into())).await;
    answer.unwrap_or_else(|why| why.to_string().into())
}

impl Snapshots {
    /// The newest snapshot of a schedule, its time, and the URL of the one that is being saved.
    fn saved(&self, core: &Core, name: &str) -> Result<(SavedFile, u64, String), Refusal> {
        let mut txn = core.begin_local()?;
        let status = schedule::load_status(&mut txn, name)?;
        let saved = status.saved.ok_or(Refusal::NotFound)?;
        let file = SavedFile {
            url: saved.url,
            bucket: schedule::load(&mut txn, name)?.and_then(|schedule| schedule.bucket()),
            barrier: Arc::clone(&core.barrier),
            directory: self.directory.clone(),
        };
        Ok((file, saved.time_ms, status.running_url))
    }

    pub async fn probe_saved(&self, core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
        let name = fields.text("name").unwrap_or_default();
        let (mut file, time_ms, running) = self.saved(core, name)?;
        let is_continuous = schedule::load(&mut core.begin_local()?, name)?
            .is_some_and(|schedule| schedule.continuous);
        let archive = is_continuous.then_some(async {
            let probe = core
                .asker(NamespaceId::ROOT, Purpose::Other)
                .scope(SavedArchive::probe(core, name, &file));
            let probed = tokio::time::timeout(PROBE_TIME * 2, Box::pin(probe)).await;
            probed
                .map_or_else(
                    |_| Err("no answer in time".to_owned()),
                    |found| found.map_err(|why| why.to_string()),
                )
                .unwrap_or_else(|error| ArchiveProbe::Failed { error })
        });
        let (mut probed, archive) =
            tokio::join!(file.probe(core, time_ms), futures::future::OptionFuture::from(archive));
        // Retention deletes a snapshot before its successor is recorded.
        if probed.is_err() && !running.is_empty() {
            file.url = running;
            probed = file.probe(core, time_ms).await.or(probed);
        }
        let error = probed.err().unwrap_or_default();
        Ok(Reply::json(json!(SnapshotProbe { error, archive })))
    }

    pub async fn send_saved(
        &self,
        core: &Core,
        name: &str,
        fields: &Fields,
    ) -> Result<Reply, Refusal> {
        let turn = self.turn_to_send()?;
        let (file, ..) = self.saved(core, name)?;
        let asker = core.asker(NamespaceId::ROOT, Purpose::Other);
        let mut source = match fields.boolean("archive") == Some(true) {
            true => {
                asker.clone().scope(Box::pin(SavedArchive::list(core, name, &file))).await?.bundle()
            }
            false => file.parts(),
        };
        let mut part =
            asker.clone().scope(source.try_next()).await.map_err(Refusal::Unavailable)?;
        let (sender, parts) = mpsc::channel(1);
        tokio::spawn(asker.scope(async move {
            let _turn = turn;
            loop {
                let is_last = part.is_none();
                let sent =
                    sender.send_timeout(Bytes::from(part.unwrap_or_default()), PART_TIME).await;
                if sent.is_err() || is_last {
                    return;
                }
                part = match source.try_next().await {
                    Ok(part) => part,
                    Err(error) => return tracing::error!(error, "cannot read a saved snapshot"),
                };
            }
        }));
        Ok(Reply::parts("application/octet-stream", parts))
    }
}
