//! A base snapshot with its segments in one file, which every route that takes a snapshot accepts.
//!
//! ```text
//! "holdfast bundle\n" ‖ layout (1) ‖ index to restore (8) ‖ (length (4) ‖ name ‖ length (4) ‖ segment)+ ‖ 0 (4) ‖ base snapshot
//! ```

use super::catalog::{RestorePlan, RestorePoint};
use super::chain::{BrokenChain, ChainVerifier};
use super::name::SegmentName;
use super::segment::SEGMENT_BYTES_MAX;
use crate::snapshot::SnapshotError;
use std::io::Read;

const MAGIC: &[u8] = b"holdfast bundle\n";
const LAYOUT: u8 = 1;

/// Checks the objects of a plan, and frames them. The caller does the reading and writing.
pub struct BundleWriter {
    verifier: ChainVerifier,
    point: RestorePoint,
    index: u64,
}

impl BundleWriter {
    /// The marker between the last segment and the base snapshot.
    pub const BEFORE_BASE: [u8; 4] = [0; 4];

    #[must_use]
    pub fn new(plan: &RestorePlan) -> Self {
        let index = match plan.point {
            RestorePoint::Latest => plan.objects.iter().map(|name| name.upto).fold(0, u64::max),
            RestorePoint::Index(index) => index,
            RestorePoint::Date(_) => 0,
        };
        Self { verifier: ChainVerifier::default(), point: plan.point, index }
    }

    /// The start of the file. For a date, it must be written again after the last segment, which tells the index.
    #[must_use]
    pub fn start(&self) -> Vec<u8> {
        [MAGIC, &[LAYOUT], &self.index.to_be_bytes()].concat()
    }

    /// Returns the bytes to append for the next object of the plan.
    ///
    /// # Errors
    /// When the file is not that object, or does not continue the chain.
    pub fn add(&mut self, name: &SegmentName, file: &[u8]) -> Result<Vec<u8>, BrokenChain> {
        let segment = self.verifier.accept(name, file)?;
        if let RestorePoint::Date(date) = self.point {
            let time_ms =
                segment.signed.header.time_ms.saturating_add_signed(date.ms_after(name.date()));
            let earlier = segment.transactions.iter().take_while(|(txn, _)| txn.time_ms <= time_ms);
            let reached = if name.date() <= date {
                name.upto
            } else {
                earlier.last().map_or(0, |(txn, _)| txn.index)
            };
            self.index = self.index.max(reached);
        }
        Ok(Self::frame(name, file))
    }

    /// The bytes that [`Self::add`] returns for a file, without its checks.
    #[must_use]
    pub fn frame(name: &SegmentName, file: &[u8]) -> Vec<u8> {
        let (name, length) = (name.to_string().into_bytes(), |bytes: &[u8]| {
            u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes()
        });
        [&length(&name), &name[..], &length(file), file].concat()
    }
}

/// Whether a file that begins with these bytes is a bundle.
#[must_use]
pub fn is_bundle(start: &[u8]) -> bool {
    start.starts_with(MAGIC)
}

/// A bundle up to the end of its anchor.
pub struct BundleStart {
    pub(super) index: u64,
    pub(super) anchor: (SegmentName, Vec<u8>),
}

impl BundleStart {
    /// Reads a bundle up to the end of its anchor.
    pub fn read(mut source: impl Read) -> Result<Self, SnapshotError> {
        let (mut magic, mut index) = ([0; MAGIC.len() + 1], [0; 8]);
        source.read_exact(&mut magic)?;
        if magic.strip_prefix(MAGIC).ok_or(SnapshotError::Foreign)? != [LAYOUT] {
            return Err(SnapshotError::Version);
        }
        source.read_exact(&mut index)?;
        Ok(Self {
            index: u64::from_be_bytes(index),
            anchor: next_segment(source)?.ok_or(SnapshotError::Damaged("it has no anchor"))?,
        })
    }

    /// See [`crate::snapshot::SnapshotReader::beginning`].
    #[must_use]
    pub fn beginning(&self) -> [u8; 32] {
        blake3::hash(&self.anchor.1).into()
    }
}

/// Reads the next segment of a bundle; `None` after the last one.
pub(super) fn next_segment(
    mut source: impl Read,
) -> Result<Option<(SegmentName, Vec<u8>)>, SnapshotError> {
    let name = next_field(&mut source)?;
    if name.is_empty() {
        return Ok(None);
    }
    let name = SegmentName::parse(&String::from_utf8_lossy(&name))
        .ok_or(SnapshotError::Damaged("the name of a segment is malformed"))?;
    Ok(Some((name, next_field(source)?)))
}

fn next_field(mut source: impl Read) -> Result<Vec<u8>, SnapshotError> {
    let mut length = [0; 4];
    source.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_be_bytes(length))
        .ok()
        .filter(|length| *length <= SEGMENT_BYTES_MAX);
    let mut file = vec![0; length.ok_or(SnapshotError::Damaged("a segment is too long"))?];
    source.read_exact(&mut file)?;
    Ok(file)
}

#[cfg(any(test, feature = "testing"))]
impl RestorePlan {
    /// The bundle, from an archive in memory.
    pub fn bundle_from(
        &self,
        files: &std::collections::BTreeMap<String, Vec<u8>>,
    ) -> Result<Vec<u8>, BrokenChain> {
        let (mut bundle, mut segments) = (BundleWriter::new(self), Vec::new());
        for name in &self.objects {
            segments.extend(bundle.add(name, &files[&format!("{}{name}", self.folder)])?);
        }
        Ok([&bundle.start()[..], &segments, &BundleWriter::BEFORE_BASE, &files[&self.base]]
            .concat())
    }
}
