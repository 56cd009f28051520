//! Writes a view of the state as a snapshot file, part by part.

use super::format::{
    END, Marks, PART_BYTES, PART_ROWS, ROWS, SnapshotEnd, SnapshotHeader, part, tag,
};
use crate::barrier::{Barrier, BeginError};
use crate::instance::Instance;
use crate::seal::SealConfig;
use crate::txn::{Txn, TxnError};
use holdfast_machine::{Calendar, Key, Row, Space, StorageFault, SystemKey, View};
use holdfast_types::RecordHeader;
use zeroize::Zeroizing;

/// The parts of a snapshot file, in order. Uses memory for one of them.
pub struct SnapshotWriter {
    source: RecordSource,
    header: SnapshotHeader,
    /// Key ring and seal configuration.
    keys: [(Key, Row); 2],
    tag_key: Option<Zeroizing<[u8; 32]>>,
    hasher: blake3::Hasher,
    records: u64,
    next: Next,
}

pub(super) enum RecordSource {
    /// The records as they are stored.
    Stored(Box<dyn View>),
    /// All with the active term. Retired shares and an older snapshot open the other terms.
    Reencrypted(Box<Txn>),
}

impl RecordSource {
    fn view(&self) -> &dyn View {
        match self {
            Self::Stored(view) => &**view,
            Self::Reencrypted(txn) => &*txn.view,
        }
    }

    fn prepare(&mut self, rows: Vec<(Key, Row)>) -> Result<Vec<(Key, Row)>, StorageFault> {
        let Self::Reencrypted(txn) = self else {
            return Ok(rows);
        };
        let mut prepared = Vec::with_capacity(rows.len());
        for (key, mut row) in rows {
            if let Ok(header) = RecordHeader::parse(&row.value)
                && header.term != txn.keys.keyring.active_term()
            {
                // It never commits, and the keys of all namespaces would not fit its read set.
                txn.asserts.clear();
                match txn.with_active_term(&key, &row, &header) {
                    Ok(value) => row.value = value,
                    // The namespace is deleted, and the leader is removing its records.
                    Err(TxnError::NoNamespace) => continue,
                    // A damaged record must not prevent a backup.
                    Err(TxnError::Corrupt(_)) => {}
                    Err(other) => return Err(StorageFault(other.to_string())),
                }
            }
            prepared.push((key, row));
        }
        Ok(prepared)
    }
}

enum Next {
    Header,
    /// Records from this key on.
    Records(Key),
    Keys,
    End,
    Nothing,
}

impl Barrier {
    /// A snapshot of the state that this node has applied.
    ///
    /// # Errors
    /// When this node is sealed or its disk fails.
    pub fn snapshot(&self) -> Result<SnapshotWriter, BeginError> {
        let txn = self.begin_local()?;
        let row = |key: SystemKey| txn.view.get(&key.to_bytes());
        let (config, keyring) = (row(SystemKey::SealConfig)?, row(SystemKey::Keyring)?);
        let (Some(config), Some(keyring)) = (config, keyring) else {
            return Err(BeginError::Uninitialized);
        };
        let marks = Some(Marks::of(&txn.keys));
        let source = match txn.keys.keyring.terms().filter(|term| term.is_in_use()).count() {
            1 => RecordSource::Stored(txn.view),
            _ => RecordSource::Reencrypted(Box::new(txn)),
        };
        Ok(SnapshotWriter::new(source, config, keyring, marks)?)
    }
}

impl SnapshotWriter {
    /// A snapshot of the records in a view, with this seal configuration and key ring.
    pub(super) fn new(
        source: RecordSource,
        config: Row,
        keyring: Row,
        marks: Option<Marks>,
    ) -> Result<Self, StorageFault> {
        let (tag_key, recipient) = marks.map(|marks| (marks.tag_key, marks.recipient)).unzip();
        let decoded = SealConfig::decode(&config.value)
            .ok_or_else(|| StorageFault("the seal configuration does not decode".to_owned()))?;
        let view = source.view();
        let position = view.position();
        let (format, instance) = (view.format()?, Instance::of(view)?.id);
        let calendar = Calendar::of(view)?;
        Ok(Self {
            source,
            header: SnapshotHeader {
                cluster: decoded.cluster,
                cluster_name: decoded.cluster_name,
                index: position.index,
                time_ms: position.time_ms,
                format,
                instance,
                calendar,
                recipient: recipient.unwrap_or_default(),
            },
            keys: [
                (SystemKey::Keyring.to_bytes(), keyring),
                (SystemKey::SealConfig.to_bytes(), config),
            ],
            tag_key,
            hasher: blake3::Hasher::new(),
            records: 0,
            next: Next::Header,
        })
    }

    /// The header of the file.
    #[must_use]
    pub const fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    fn part(&mut self) -> Result<Option<Vec<u8>>, StorageFault> {
        let part = match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::Nothing => return Ok(None),
            Next::Header => {
                self.next = Next::Records(vec![Space::Record as u8]);
                self.header.file_start()
            }
            Next::Records(mut from) => loop {
                let prefix = [Space::Record as u8];
                let rows = self.source.view().scan_bytes(&prefix, &from, PART_ROWS, PART_BYTES)?;
                let Some((last, _)) = rows.last() else {
                    self.next = Next::Keys;
                    return self.part();
                };
                from = [last.as_slice(), &[0]].concat();
                let rows = self.source.prepare(rows)?;
                if !rows.is_empty() {
                    self.next = Next::Records(from);
                    self.records += rows.len() as u64;
                    break part(ROWS, &encode(&rows));
                }
            },
            Next::Keys => {
                self.next = Next::End;
                part(ROWS, &encode(&self.keys))
            }
            Next::End => {
                let digest = *self.hasher.finalize().as_bytes();
                let key = self.tag_key.as_ref();
                let end = SnapshotEnd {
                    records: self.records,
                    digest,
                    tag: key.map_or([0; 32], |key| tag(key, &digest)),
                };
                return Ok(Some(part(END, &end.encode())));
            }
        };
        self.hasher.update(&part);
        Ok(Some(part))
    }
}

impl Iterator for SnapshotWriter {
    type Item = Result<Vec<u8>, StorageFault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.part().transpose()
    }
}

pub(super) fn encode(rows: &[(Key, Row)]) -> Vec<u8> {
    let mut body = Vec::with_capacity(PART_BYTES);
    for (key, row) in rows {
        let row = row.encode();
        let key_length = u16::try_from(key.len()).expect("keys are at most KEY_BYTES_MAX long");
        let row_length = u32::try_from(row.len()).expect("rows are at most VALUE_BYTES_MAX long");
        body.extend_from_slice(&key_length.to_be_bytes());
        body.extend_from_slice(key);
        body.extend_from_slice(&row_length.to_be_bytes());
        body.extend_from_slice(&row);
    }
    body
}
