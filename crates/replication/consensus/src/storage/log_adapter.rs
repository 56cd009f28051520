//! openraft's log storage, implemented by [`holdfast_store::LogStore`].
//!
//! `append` returns when the entries are readable and calls back when they are on disk. `save_vote` returns when the
//! vote is on disk. The committed index is written without a sync. With read leases, the callback also waits for
//! their holders, because the leader's own disk counts toward the quorum.

use crate::codec;
use crate::host;
use crate::lease::Leases;
use crate::raft_types::{Entry, LogId, TypeConfig, Vote};
use bytes::Bytes;
use futures::Stream;
use holdfast_machine::StorageFault;
use holdfast_store::{LogStore, Purged};
use holdfast_types::limits::APPEND_BYTES_MAX;
use openraft::OptionalSend;
use openraft::RaftLogReader;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// This node's log.
#[derive(Clone)]
pub(crate) struct LogAdapter {
    log: Arc<LogStore>,
    /// `None` outside of a running Raft.
    leases: Option<Arc<Leases>>,
}

impl LogAdapter {
    pub(crate) fn new(log: Arc<LogStore>) -> Self {
        Self { log, leases: None }
    }

    pub(crate) fn with_leases(mut self, leases: &Arc<Leases>) -> Self {
        self.leases = Some(Arc::clone(leases));
        self
    }

    fn append_with_leases(
        &self,
        leases: Arc<Leases>,
        entries: &[Entry],
        callback: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        let last = entries.last().map_or(0, |entry| entry.log_id.index);
        let (done, durable) = tokio::sync::oneshot::channel::<Result<(), StorageFault>>();
        host::spawn(async move {
            if let Ok(result) = durable.await {
                leases.released(last).await;
                callback.io_completed(result.map_err(io::Error::other));
            }
        });
        let on_durable = Box::new(move |result| {
            // The receiver is dropped only while the node stops.
            let _ = done.send(result);
        });
        let encode = |entry: &Entry| (entry.index(), codec::entry_bytes(entry));
        self.log.append(entries.iter().map(encode).collect(), on_durable).map_err(io::Error::other)
    }

    async fn read(&self, from: u64, to: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        // A follower that is far behind must not delay the heartbeats of the others.
        let stored = if self.log.is_only_on_disk(from) {
            let log = Arc::clone(&self.log);
            host::blocking(move || log.read(from, to, max_bytes)).await.map_err(io::Error::other)?
        } else {
            self.log.read(from, to, max_bytes)
        };
        stored
            .map_err(io::Error::other)?
            .into_iter()
            .map(|(index, bytes)| decode(index, bytes))
            .collect()
    }
}

fn decode(index: u64, bytes: Bytes) -> io::Result<Entry> {
    let entry = codec::to_entry_bytes(bytes).map_err(io::Error::other)?;
    if entry.index() == index {
        Ok(entry)
    } else {
        Err(io::Error::other("a log entry is stored at the wrong index"))
    }
}

/// `range` as `from..to`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(i) => *i,
        Bound::Excluded(i) => i.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(i) => i.saturating_add(1),
        Bound::Excluded(i) => *i,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogAdapter {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let chunks = futures::stream::unfold((self.clone(), from), move |(log, from)| async move {
            match log.read(from, to, APPEND_BYTES_MAX).await {
                Ok(entries) => {
                    let next = entries.last()?.index() + 1;
                    Some((Ok(entries), (log, next)))
                }
                Err(error) => Some((Err(error), (log, to))),
            }
        });
        Box::pin(futures::StreamExt::flat_map(chunks, |chunk| {
            let items: Vec<io::Result<Entry>> = match chunk {
                Ok(entries) => entries.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            };
            futures::stream::iter(items)
        }))
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, APPEND_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let stored = self.log.vote();
        stored.map(|bytes| codec::to_vote_bytes(&bytes)).transpose().map_err(io::Error::other)
    }
}

impl RaftLogStorage<TypeConfig> for LogAdapter {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let bounds = self.log.bounds();
        let last_purged_log_id = bounds
            .purged
            .map(|purged| codec::to_log_id_bytes(&purged.log_id))
            .transpose()
            .map_err(io::Error::other)?;
        let last = match bounds.last {
            Some(index) => {
                let mut entries = self.read(index, index + 1, usize::MAX).await?;
                let entry =
                    entries.pop().ok_or_else(|| io::Error::other("the last entry is missing"))?;
                Some(entry.log_id)
            }
            None => None,
        };
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (done, saved) = tokio::sync::oneshot::channel();
        let on_durable = Box::new(move |result| {
            // The receiver is dropped only while the node stops.
            let _ = done.send(result);
        });
        self.log.save_vote(codec::vote_bytes(vote), on_durable).map_err(io::Error::other)?;
        match saved.await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Err(io::Error::other("the log was closed")),
        }
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log
            .save_committed(committed.as_ref().map(codec::log_id_bytes))
            .map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let stored = self.log.committed();
        stored.map(|bytes| codec::to_log_id_bytes(&bytes)).transpose().map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(leases) = &self.leases
            && leases.note(&entries)
        {
            return self.append_with_leases(Arc::clone(leases), &entries, callback);
        }
        let entries =
            entries.into_iter().map(|entry| (entry.index(), codec::entry_bytes(&entry))).collect();
        let on_durable = Box::new(move |result: Result<(), _>| {
            callback.io_completed(result.map_err(io::Error::other));
        });
        self.log.append(entries, on_durable).map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        if let Some(leases) = &self.leases {
            leases.note_truncation(last.map_or(0, |id| id.index));
        }
        self.log.truncate_after(last.map(|id| id.index)).map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let purged = Purged { index: upto.index, log_id: codec::log_id_bytes(&upto) };
        self.log.purge(purged).map_err(io::Error::other)
    }
}
