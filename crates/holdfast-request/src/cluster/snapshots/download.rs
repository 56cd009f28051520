//! Sends the newest snapshot of a schedule to a client, from the bucket or from the node that saved it.

use super::{PART_TIME, Snapshots, blocking, schedule};
use crate::base::Base;
use bytes::Bytes;
use holdfast_barrier::Barrier;
use holdfast_connectors::aws::s3::Bucket;
use holdfast_contract::{Fields, Purpose, Refusal, Reply};
use holdfast_types::{NamespaceId, NodeId};
use holdfast_wire::SnapshotProbe;
use serde_json::json;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Begins a peer's question for a part of a file, and an answer that is no error.
pub(crate) const FILE_PART: &[u8] = b"snapshot part\0";
/// Fits a message between nodes.
const PART_BYTES: usize = 512 * 1024;
const PROBE_TIME: Duration = Duration::from_secs(10);

/// A snapshot that a schedule has saved.
struct SavedFile {
    url: String,
    bucket: Option<Bucket>,
    barrier: Arc<Barrier>,
    directory: Option<PathBuf>,
}

impl SavedFile {
    async fn probe(&self, base: &Base) -> Result<(), String> {
        let read = base
            .asker(NamespaceId::ROOT, Purpose::Other)
            .scope(self.part(0));
        let why = match tokio::time::timeout(PROBE_TIME, Box::pin(read)).await {
            Ok(Ok(start)) if start.is_empty() => "it is empty".to_owned(),
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(why)) => why,
            Err(_) => "no answer in time".to_owned(),
        };
        Err(format!("{}: {why}", self.url))
    }

    /// The bytes from this offset on; none at the end.
    async fn part(&self, from: u64) -> Result<Vec<u8>, String> {
        let moved = "the destination of the schedule has changed; save a new snapshot";
        if let Some(bucket) = &self.bucket {
            let name = self.url.strip_prefix(&format!("s3://{}/", bucket.name));
            let part = Box::pin(bucket.read(name.ok_or(moved)?, from, PART_BYTES)).await;
            return part.map_err(|why| why.to_string());
        }
        let rest = self.url.strip_prefix("file://node-").ok_or(moved)?;
        let path = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let node = NodeId(rest[..rest.len() - path.len()].parse().or(Err(moved))?);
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

/// Answers a question that begins with [`FILE_PART`]. It reads only scheduled snapshots in `directory`.
pub(crate) async fn file_part(directory: Option<PathBuf>, question: Vec<u8>) -> Vec<u8> {
    let read = move || {
        let refused = || io::Error::other("it is not in the node's snapshot directory");
        let (from, path) = (question[FILE_PART.len()..].split_first_chunk()).ok_or_else(refused)?;
        let path = Path::new(str::from_utf8(path).map_err(io::Error::other)?);
        directory
            .and_then(|directory| path.strip_prefix(directory).ok())
            .filter(|name| {
                name.components()
                    .all(|it| matches!(it, Component::Normal(_)))
            })
            .filter(|name| name.extension().is_some_and(|end| end == "snap"))
            .ok_or_else(refused)?;
        let (mut file, mut answer) = (File::open(path)?, FILE_PART.to_vec());
        file.seek(SeekFrom::Start(u64::from_be_bytes(*from)))?;
        file.take(PART_BYTES as u64).read_to_end(&mut answer)?;
        io::Result::Ok(answer)
    };
    let answer = blocking(move || read().unwrap_or_else(|why| why.to_string().into())).await;
    answer.unwrap_or_else(|why| why.to_string().into())
}

impl Snapshots {
    /// The newest snapshot of a schedule, and the URL of the one that is being saved.
    fn saved(&self, base: &Base, name: &str) -> Result<(SavedFile, String), Refusal> {
        let mut txn = base.begin_local()?;
        let status = schedule::load_status(&mut txn, name)?;
        let file = SavedFile {
            url: status.saved.ok_or(Refusal::NotFound)?.url,
            bucket: schedule::load(&mut txn, name)?.and_then(|schedule| schedule.bucket()),
            barrier: Arc::clone(&base.barrier),
            directory: self.directory.clone(),
        };
        Ok((file, status.running_url))
    }

    pub(crate) async fn probe_saved(&self, base: &Base, fields: &Fields) -> Result<Reply, Refusal> {
        let (mut file, running) = self.saved(base, fields.text("name").unwrap_or_default())?;
        let mut probed = file.probe(base).await;
        // Retention deletes a snapshot before its successor is recorded.
        if probed.is_err() && !running.is_empty() {
            file.url = running;
            probed = file.probe(base).await.or(probed);
        }
        let error = probed.err().unwrap_or_default();
        Ok(Reply::json(json!(SnapshotProbe { error })))
    }

    pub(crate) async fn send_saved(&self, base: &Base, name: &str) -> Result<Reply, Refusal> {
        let turn = self.turn_to_send()?;
        let (file, _) = self.saved(base, name)?;
        let asker = base.asker(NamespaceId::ROOT, Purpose::Other);
        let mut part = (asker.clone().scope(file.part(0)).await)
            .map_err(|why| Refusal::Unavailable(format!("cannot read {}: {why}", file.url)))?;
        let (sender, parts) = mpsc::channel(1);
        tokio::spawn(asker.scope(async move {
            let (_turn, mut from) = (turn, 0);
            loop {
                let length = part.len() as u64;
                let sent = sender.send_timeout(Bytes::from(part), PART_TIME).await;
                if sent.is_err() || length == 0 {
                    return;
                }
                from += length;
                part = match file.part(from).await {
                    Ok(part) => part,
                    Err(error) => return tracing::error!(error, "cannot read a saved snapshot"),
                };
            }
        }));
        Ok(Reply::parts("application/octet-stream", parts))
    }
}
