//! Folds a bundle into an ordinary snapshot. The result depends only on the base and the index, so any node can complete
//! an interrupted restore.

use super::bundle::{BundleStart, next_segment};
use super::chain::{ChainVerifier, authenticate};
use super::segment::is_record;
use super::sort::{ChangeSorter, rows_of, take_page};
use crate::barrier::{Barrier, BeginError};
use crate::snapshot::format::{END, PART_BYTES, PART_ROWS, ROWS, part, tag, tag_key};
use crate::snapshot::writer::encode;
use crate::snapshot::{OpenError, Snapshot, SnapshotEnd, SnapshotError, SnapshotReader};
use holdfast_machine::Row;
use std::fs::File;
use std::io::{self, Read, Write};

/// Maximum number of segments between a base snapshot and the point that is restored.
const SEGMENTS_MAX: usize = 500_000;

/// Checks a bundle, and writes the snapshot of the state at its index. `scratch` creates an empty temporary file. It blocks.
///
/// If `barrier` has the bundle's keys, the MACs are checked now, and the snapshot gets the cluster's tag. Otherwise a
/// restore leaves that check to the unseal.
///
/// # Errors
/// When the bundle is refused, or a file fails. What was written is then no complete snapshot.
pub fn fold_bundle(
    mut bundle: impl Read,
    mut output: impl Write,
    scratch: &dyn Fn() -> io::Result<File>,
    barrier: Option<&Barrier>,
) -> Result<Snapshot, SnapshotError> {
    let start = BundleStart::read(&mut bundle)?;
    let mut changes = ChangeSorter::default();
    let (chain, time_ms) =
        read_segments(&start, &mut bundle, |key, row| changes.push(key, row, scratch))?;
    let mut base = SnapshotReader::open(bundle)?;
    let mut header = base.header().clone();
    (header.index, header.time_ms) = (start.index, header.time_ms.max(time_ms));
    let mut hasher = blake3::Hasher::new();
    let mut write = |bytes: &[u8]| {
        hasher.update(bytes);
        output.write_all(bytes)
    };
    write(&header.file_start())?;
    let (mut rows, mut keys, mut records) =
        (changes.apply_to(rows_of(|| base.next_rows())), Vec::new(), 0);
    while let mut page = take_page(&mut rows, PART_ROWS, PART_BYTES)?
        && !page.is_empty()
    {
        write(&part(ROWS, &encode(&page)))?;
        keys.extend(page.extract_if(.., |(key, _)| !is_record(key)));
        records += page.len() as u64;
    }
    drop(rows);
    let mut snapshot = base.into_snapshot(keys)?;
    if chain.accepted[0].header.links.start != snapshot.end.digest {
        return Err(SnapshotError::Damaged("it is not the base that its anchor names"));
    }
    let digest = hasher.finalize().into();
    (snapshot.header, snapshot.beginning) = (header, start.beginning());
    snapshot.end = SnapshotEnd { records, digest, tag: [0; 32] };
    match barrier.map(|barrier| barrier.keys_of_snapshot(&snapshot.seal, &snapshot.keyring)) {
        Some(Ok(keys)) => {
            authenticate(&chain.accepted, &keys.root_key).map_err(Box::new)?;
            snapshot.end.tag = tag(&tag_key(&keys), &digest);
        }
        Some(Err(OpenError::Begin(BeginError::Storage(fault)))) => {
            return Err(SnapshotError::Io(fault.to_string()));
        }
        // A damaged record of the retired root keys must not prevent a restore either.
        _ => snapshot.unverified = Some(chain.into_row()),
    }
    output.write_all(&part(END, &snapshot.end.encode()))?;
    Ok(snapshot)
}

/// Passes on the changes up to the bundle's index. Returns the chain, which is not empty, and the time of that state.
fn read_segments(
    start: &BundleStart,
    mut bundle: impl Read,
    mut change: impl FnMut(Vec<u8>, Row) -> Result<(), SnapshotError>,
) -> Result<(ChainVerifier, u64), SnapshotError> {
    let (mut chain, mut time_ms, mut next) =
        (ChainVerifier::default(), 0, Some(start.anchor.clone()));
    while let Some((name, file)) = next {
        if chain.accepted.len() > SEGMENTS_MAX {
            return Err(SnapshotError::Damaged("it has more than 500,000 segments"));
        }
        let segment = chain.accept(&name, &file).map_err(Box::new)?;
        for (txn, _) in segment.transactions.iter().take_while(|(txn, _)| txn.index <= start.index)
        {
            time_ms = txn.time_ms.max(time_ms);
            for (key, value) in &txn.writes {
                let value = value.map(|value| value.to_vec()).unwrap_or_default();
                change(key.to_vec(), Row { written_at: txn.index, value })?;
            }
        }
        next = next_segment(&mut bundle)?;
    }
    let range = chain.accepted.first().zip(chain.end());
    if !range
        .is_some_and(|(anchor, end)| (anchor.header.name.upto..=end.upto).contains(&start.index))
    {
        return Err(SnapshotError::Damaged("its segments do not cover its index"));
    }
    Ok((chain, time_ms))
}
