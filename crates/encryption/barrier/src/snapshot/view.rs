//! A snapshot file as a view of the state, from which transactions read.

use super::format::{SnapshotEnd, SnapshotError, SnapshotHeader, tag, tag_key};
use super::reader::{SnapshotReader, rows_at};
use crate::barrier::{Barrier, BeginError};
use crate::keys::after_prefix;
use crate::name::Name;
use crate::open_keys::OpenKeys;
use crate::rotate::open_keyring;
use crate::seal::SealConfig;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Key, OutcomeIndex, Position, Row, StorageFault, SystemKey, View};
use parking_lot::Mutex;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// A snapshot that can be read in any order. Uses memory for one key per part, and for one part.
#[derive(Clone)]
pub struct OpenSnapshot(Arc<Inner>);

struct Inner {
    file: File,
    header: SnapshotHeader,
    end: SnapshotEnd,
    /// The first key of each part with rows, its offset in the file, and the number of rows before it.
    parts: Vec<(Key, u64, usize)>,
    /// The part that was read last.
    recent: Mutex<Option<(u64, Rows)>>,
}

type Rows = Arc<Vec<(Key, Row)>>;

/// Why transactions cannot read a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// This node is sealed.
    #[error(transparent)]
    Begin(#[from] BeginError),
    /// The retired root keys cannot be read.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// Its keys are not those of this cluster.
    #[error(
        "the snapshot is of another cluster, or the root key was changed since and not kept; \
         restore it into a new cluster to read it"
    )]
    Keys,
    /// The snapshot's tag does not verify. AEAD authenticates single records, so only the tag detects the removal or
    /// rollback of one.
    #[error(
        "the snapshot was changed after it was saved, or a sealed node wrote it; use another one"
    )]
    Tag,
}

impl OpenSnapshot {
    /// Reads and checks a whole file, without moving its position.
    pub fn new(file: File) -> Result<Self, SnapshotError> {
        let mut reader =
            SnapshotReader::open(BufReader::new(holdfast_os::ReadAt { file: &file, offset: 0 }))?;
        let (mut parts, mut before) = (Vec::new(), 0);
        loop {
            let offset = reader.offset();
            let rows = reader.next_rows()?;
            let Some((first, _)) = rows.first() else {
                break;
            };
            parts.push((first.clone(), offset, before));
            before += rows.len();
        }
        let header = reader.header().clone();
        let end = reader.end().copied().ok_or(SnapshotError::Truncated)?;
        Ok(Self(Arc::new(Inner { file, header, end, parts, recent: Mutex::new(None) })))
    }

    /// Its header.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.0.header
    }

    /// Its end.
    #[must_use]
    pub fn end(&self) -> &SnapshotEnd {
        &self.0.end
    }

    /// The number of records at and below a name. It reads two parts. The transaction is one in this snapshot.
    pub fn count_below(&self, txn: &mut Txn, name: &Name) -> Result<usize, TxnError> {
        let key = &txn.encrypt_name(name)?.key;
        Ok(self.0.rows_before(&after_prefix(key))? - self.0.rows_before(key)?)
    }
}

impl Inner {
    fn rows_before(&self, key: &Key) -> Result<usize, StorageFault> {
        let earlier = &self.parts[..self.parts.partition_point(|(first, ..)| first < key)];
        let Some((_, offset, before)) = earlier.last() else {
            return Ok(0);
        };
        Ok(before + self.rows(*offset)?.partition_point(|(known, _)| known < key))
    }

    /// The rows of a part.
    fn rows(&self, offset: u64) -> Result<Rows, StorageFault> {
        if let Some((_, rows)) = self.recent.lock().as_ref().filter(|(at, _)| *at == offset) {
            return Ok(Arc::clone(rows));
        }
        let rows = rows_at(&self.file, offset).map_err(|why| StorageFault(why.to_string()))?;
        let rows = Arc::new(rows);
        *self.recent.lock() = Some((offset, Arc::clone(&rows)));
        Ok(rows)
    }
}

impl View for OpenSnapshot {
    fn outcomes(&self) -> Option<&OutcomeIndex> {
        None
    }

    fn position(&self) -> Position {
        Position { index: self.0.header.index, time_ms: self.0.header.time_ms }
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>, StorageFault> {
        let found = self.scan(key, key, 1)?;
        Ok(found.into_iter().find(|(known, _)| known == key).map(|(_, row)| row))
    }

    fn scan(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        self.scan_bytes(prefix, from, limit, usize::MAX)
    }

    fn scan_bytes(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
        mut bytes: usize,
    ) -> Result<Vec<(Key, Row)>, StorageFault> {
        let from = from.max(prefix);
        let parts = &self.0.parts;
        // The last part that begins at or before the key, or the first one.
        let first = parts.partition_point(|(key, ..)| key.as_slice() <= from);
        let mut found = Vec::new();
        for (_, offset, _) in parts.iter().skip(first.saturating_sub(1)) {
            let rows = self.0.rows(*offset)?;
            let start = rows.partition_point(|(key, _)| key.as_slice() < from);
            for (key, row) in rows.iter().skip(start) {
                if !key.starts_with(prefix) || found.len() >= limit || bytes == 0 {
                    return Ok(found);
                }
                bytes = bytes.saturating_sub(key.len() + row.value.len());
                found.push((key.clone(), row.clone()));
            }
        }
        Ok(found)
    }
}

impl Barrier {
    /// Like [`Barrier::begin_in`], for a caller that relies on the snapshot being whole.
    ///
    /// # Errors
    /// Also when its tag is wrong.
    pub fn begin_in_whole(&self, snapshot: &OpenSnapshot) -> Result<Txn, OpenError> {
        let (txn, end) = (self.begin_in(snapshot)?, snapshot.end());
        let is_whole = tag(&tag_key(&txn.keys), &end.digest).ct_eq(&end.tag);
        bool::from(is_whole).then_some(txn).ok_or(OpenError::Tag)
    }

    /// Opens a snapshot's own keyring, because this cluster may have erased keys that it needs.
    pub(super) fn keys_of_snapshot(
        &self,
        config: &SealConfig,
        wrapped: &[u8],
    ) -> Result<OpenKeys, OpenError> {
        let mut live = self.begin_local()?;
        let retired = live.retired_root_keys()?;
        let (keyring, root_key) = std::iter::once(live.keys.root_key.duplicate())
            .chain(retired)
            .find_map(|key| Some((open_keyring(&key, config, wrapped)?, key)))
            .ok_or(OpenError::Keys)?;
        Ok(OpenKeys::new(
            config.cluster,
            root_key,
            keyring,
            self.shared_environment(),
            live.keys.epoch_written_at,
        ))
    }

    /// Begins a transaction that reads the state in a snapshot of this cluster. It must not be committed.
    ///
    /// # Errors
    /// When this node is sealed, or neither its root key nor a retired one opens the snapshot.
    pub fn begin_in(&self, snapshot: &OpenSnapshot) -> Result<Txn, OpenError> {
        let row = |key: SystemKey| {
            let row = snapshot.get(&key.to_bytes()).map_err(BeginError::from)?;
            Ok::<_, OpenError>(row.ok_or(OpenError::Keys)?.value)
        };
        let config = SealConfig::decode(&row(SystemKey::SealConfig)?).ok_or(OpenError::Keys)?;
        let keys = self.keys_of_snapshot(&config, &row(SystemKey::Keyring)?)?;
        let wall_ms = self.environment().wall_ms();
        let view = Box::new(snapshot.clone());
        Ok(Txn::new(
            view,
            Arc::new(keys),
            true,
            Some(0),
            wall_ms,
            snapshot.header().calendar.clone(),
        ))
    }
}
