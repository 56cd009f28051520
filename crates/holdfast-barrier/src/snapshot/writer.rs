//! Writes a view of the state as a snapshot file, part by part.

use super::format::{
    END, HEADER, MAGIC, Marks, PART_BYTES, PART_ROWS, ROWS, SnapshotEnd, SnapshotHeader, part, tag,
};
use crate::barrier::{Barrier, BeginError};
use crate::instance::Instance;
use crate::seal::SealConfig;
use crate::txn::Txn;
use holdfast_machine::{Key, Row, Space, StorageFault, SystemKey, View};
use zeroize::Zeroizing;

/// The parts of a snapshot file, in order. Uses memory for one of them.
pub struct SnapshotWriter {
    view: Box<dyn View>,
    header: SnapshotHeader,
    /// Key ring and seal configuration.
    keys: [(Key, Row); 2],
    tag_key: Option<Zeroizing<[u8; 32]>>,
    hasher: blake3::Hasher,
    records: u64,
    next: Next,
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
        let Txn { view, keys, .. } = self.begin_local()?;
        let row = |key: SystemKey| view.get(&key.to_bytes());
        let (config, keyring) = (row(SystemKey::SealConfig)?, row(SystemKey::Keyring)?);
        let (Some(config), Some(keyring)) = (config, keyring) else {
            return Err(BeginError::Uninitialized);
        };
        let marks = Some(Marks::of(&keys));
        Ok(SnapshotWriter::new(view, config, keyring, marks)?)
    }
}

impl SnapshotWriter {
    /// A snapshot of the records in a view, with this seal configuration and key ring.
    pub(super) fn new(
        view: Box<dyn View>,
        config: Row,
        keyring: Row,
        marks: Option<Marks>,
    ) -> Result<Self, StorageFault> {
        let (tag_key, recipient) = marks.map(|marks| (marks.tag_key, marks.recipient)).unzip();
        let decoded = SealConfig::decode(&config.value)
            .ok_or_else(|| StorageFault("the seal configuration does not decode".to_owned()))?;
        let position = view.position();
        let (format, instance) = (view.format()?, Instance::of(&*view)?.id);
        Ok(Self {
            view,
            header: SnapshotHeader {
                cluster: decoded.cluster,
                cluster_name: decoded.cluster_name,
                index: position.index,
                time_ms: position.time_ms,
                format,
                instance,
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
                [
                    MAGIC,
                    &[self.header.layout()],
                    &part(HEADER, &self.header.encode()),
                ]
                .concat()
            }
            Next::Records(from) => {
                let prefix = [Space::Record as u8];
                let rows = self
                    .view
                    .scan_bytes(&prefix, &from, PART_ROWS, PART_BYTES)?;
                let Some((last, _)) = rows.last() else {
                    self.next = Next::Keys;
                    return self.part();
                };
                self.next = Next::Records([last.as_slice(), &[0]].concat());
                self.records += rows.len() as u64;
                part(ROWS, &encode(&rows))
            }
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

fn encode(rows: &[(Key, Row)]) -> Vec<u8> {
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
