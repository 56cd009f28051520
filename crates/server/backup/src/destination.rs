//! Where a schedule saves: a bucket, or the snapshot directory of this node.

use crate::files;
use crate::snapshots::blocking;
use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use holdfast_barrier::snapshot::continuous::SEGMENT_BYTES_MAX;
use holdfast_barrier::snapshot::{Snapshot, SnapshotWriter};
use holdfast_connectors::bucket::{Bucket, Listing, Lock, PART_BYTES};
use holdfast_machine::BoxFuture;
use holdfast_types::NodeId;
use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::path::PathBuf;
use tokio::sync::mpsc;

/// Sorts after every name of a backup.
pub(crate) const LAST_NAME: &str = "~";

/// The result of an operation on a destination. An error is a text for operators.
pub type DestinationResult<'a, T> = BoxFuture<'a, Result<T, String>>;

/// Storage in which a file appears completely or not at all. The simulator has its own.
pub trait BackupDestination: Send + Sync {
    /// Where a file is, for operators.
    fn url(&self, path: &str) -> String;
    /// Writes a snapshot, and reads it back.
    fn save<'a>(
        &'a self,
        path: &'a str,
        snapshot: SnapshotWriter,
    ) -> DestinationResult<'a, Snapshot>;
    /// Reads a whole snapshot, and checks it.
    fn read_back<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Snapshot>;
    fn put_segment<'a>(&'a self, path: &'a str, file: &'a [u8]) -> DestinationResult<'a, ()>;
    fn get_segment<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Vec<u8>>;
    /// The sorted paths that consist of the prefix and a text in the range: all of them, or an error.
    fn paths<'a>(
        &'a self,
        prefix: &'a str,
        range: Range<&'a str>,
    ) -> DestinationResult<'a, Vec<String>>;
    /// Deletes a file, unless it is locked.
    fn remove<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Option<Lock>>;
}

fn text(why: impl ToString) -> String {
    why.to_string()
}

impl BackupDestination for Bucket {
    fn url(&self, path: &str) -> String {
        self.location(path)
    }

    fn save<'a>(
        &'a self,
        path: &'a str,
        snapshot: SnapshotWriter,
    ) -> DestinationResult<'a, Snapshot> {
        send(self, path, snapshot).boxed()
    }

    fn read_back<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Snapshot> {
        read_back(self, path).boxed()
    }

    fn put_segment<'a>(&'a self, path: &'a str, file: &'a [u8]) -> DestinationResult<'a, ()> {
        self.put(path, file.to_vec()).map_err(text).boxed()
    }

    fn get_segment<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Vec<u8>> {
        self.read(path, None, 0, SEGMENT_BYTES_MAX).map_err(text).boxed()
    }

    fn paths<'a>(
        &'a self,
        prefix: &'a str,
        range: Range<&'a str>,
    ) -> DestinationResult<'a, Vec<String>> {
        Box::pin(async move {
            let [start, end] = [range.start, range.end].map(|rest| format!("{prefix}{rest}"));
            let listing = Listing {
                prefix,
                after: if range.start.is_empty() { "" } else { &start },
                before: Some(&end),
                ..Listing::default()
            };
            let objects = self.list(listing, drop).await.map_err(text)?;
            Ok(objects.into_iter().map(|object| object.name).collect())
        })
    }

    fn remove<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Option<Lock>> {
        Box::pin(async move {
            // S3 would accept the deletion of a locked object, but only hide it from listings and restores.
            let lock = self.lock(path).await.map_err(text)?;
            if lock.is_none() {
                self.delete(path).await.map_err(text)?;
            }
            Ok(lock)
        })
    }
}

/// A directory of this node. Its operations have no timeout, because each attempt on a hung mount would take another thread.
pub(crate) struct NodeDirectory {
    pub(crate) node: NodeId,
    pub(crate) path: Option<PathBuf>,
    /// Whether snapshots, like segments, stop before the disk runs low.
    pub(crate) leaves_room: bool,
}

impl NodeDirectory {
    fn run<'a, T: Send + 'static, E: ToString>(
        &'a self,
        name: &str,
        work: impl FnOnce(PathBuf, String) -> Result<T, E> + Send + 'static,
    ) -> DestinationResult<'a, T> {
        let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
        let (url, name) = (self.url(folder), name.to_owned());
        Box::pin(async move {
            let directory = self.path.clone().ok_or("this node has no directory for snapshots")?;
            blocking(move || work(directory, name).map_err(text))
                .await
                .map_err(text)?
                .map_err(|why| format!("{url}: {why}"))
        })
    }
}

impl BackupDestination for NodeDirectory {
    fn url(&self, path: &str) -> String {
        format!(
            "file://node-{}{}",
            self.node,
            self.path.clone().unwrap_or_default().join(path).display()
        )
    }

    fn save<'a>(
        &'a self,
        path: &'a str,
        snapshot: SnapshotWriter,
    ) -> DestinationResult<'a, Snapshot> {
        let leaves_room = self.leaves_room;
        self.run(path, move |directory, name| {
            files::write(&directory.join(name), snapshot, leaves_room)
        })
    }

    fn read_back<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Snapshot> {
        self.run(path, |directory, name| {
            Snapshot::check(io::BufReader::new(File::open(directory.join(name))?))
        })
    }

    fn put_segment<'a>(&'a self, path: &'a str, file: &'a [u8]) -> DestinationResult<'a, ()> {
        let file = file.to_vec();
        self.run(path, move |directory, name| files::write_segment(&directory.join(name), &file))
    }

    fn get_segment<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Vec<u8>> {
        self.run(path, |directory, name| {
            let mut file = Vec::new();
            File::open(directory.join(name))?
                .take(SEGMENT_BYTES_MAX as u64)
                .read_to_end(&mut file)?;
            io::Result::Ok(file)
        })
    }

    fn paths<'a>(
        &'a self,
        prefix: &'a str,
        range: Range<&'a str>,
    ) -> DestinationResult<'a, Vec<String>> {
        let range = format!("{prefix}{}", range.start)..format!("{prefix}{}", range.end);
        self.run(prefix, move |directory, prefix| {
            let mut paths = files::list_where(&directory, &prefix, |path| range.contains(path))?;
            paths.sort_unstable();
            io::Result::Ok(paths)
        })
    }

    fn remove<'a>(&'a self, path: &'a str) -> DestinationResult<'a, Option<Lock>> {
        self.run(path, |directory, name| files::remove(&directory.join(name)).map(|()| None))
    }
}

/// Sends a snapshot to a bucket and reads it back. The file appears only when all of it was sent.
async fn send(bucket: &Bucket, path: &str, snapshot: SnapshotWriter) -> Result<Snapshot, String> {
    let mut upload = bucket.create(path).await.map_err(text)?;
    let sent = async {
        let mut source = Some((snapshot, Vec::new()));
        while let Some((snapshot, rest)) = source.take() {
            let (part, next) =
                blocking(move || next_part(snapshot, rest)).await.map_err(text)??;
            source = next;
            upload.add(part).await.map_err(text)?;
        }
        upload.finish().await.map_err(text)
    };
    if let Err(error) = sent.await {
        // The bucket's own rules delete the parts if this fails.
        drop(upload.cancel().await);
        return Err(error);
    }
    let checked = read_back(bucket, path).await;
    if checked.is_err() {
        // It must not be taken for a good one.
        drop(bucket.delete(path).await);
    }
    checked
}

type Rest = Option<(SnapshotWriter, Vec<u8>)>;

/// The next part of an upload, and what comes after it.
fn next_part(mut snapshot: SnapshotWriter, mut part: Vec<u8>) -> Result<(Vec<u8>, Rest), String> {
    while part.len() < PART_BYTES {
        match snapshot.next() {
            None => return Ok((part, None)),
            Some(Ok(bytes)) => part.extend_from_slice(&bytes),
            Some(Err(fault)) => return Err(fault.to_string()),
        }
    }
    let rest = part.split_off(PART_BYTES);
    Ok((part, Some((snapshot, rest))))
}

async fn read_back(bucket: &Bucket, path: &str) -> Result<Snapshot, String> {
    let (sender, parts) = mpsc::channel(1);
    let source = files::Arriving::new(Bytes::new(), parts);
    let checked = tokio::task::spawn_blocking(move || Snapshot::check(source));
    let mut from = 0;
    loop {
        let part =
            bucket.read(path, None, from, PART_BYTES).await.map_err(|why| why.to_string())?;
        from += part.len() as u64;
        let is_last = part.is_empty();
        // The check ends early if the snapshot is damaged.
        if sender.send(Bytes::from(part)).await.is_err() || is_last {
            break;
        }
    }
    drop(sender);
    checked.await.map_err(|_| "the task ended early".to_owned())?.map_err(|why| why.to_string())
}
