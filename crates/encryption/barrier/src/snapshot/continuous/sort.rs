//! An external sort of changed rows, in which the last change of a key wins. A deletion is a row without a value.

use crate::snapshot::SnapshotError;
use crate::snapshot::format::{ROWS, part};
use crate::snapshot::reader::rows_at;
use crate::snapshot::writer::encode;
use holdfast_machine::{Key, Row};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek, Write};

/// Memory in bytes for the changes that are not on disk yet.
const RUN_BYTES: usize = if cfg!(test) { 4096 } else { 64 * 1024 * 1024 };
/// What a row takes in memory besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 128;
/// Memory in bytes for each run during the merge.
const PAGE_BYTES: usize = RUN_BYTES / 1024;

pub(super) type SortedRows<'a> = Box<dyn Iterator<Item = Result<(Key, Row), SnapshotError>> + 'a>;

#[derive(Default)]
pub(super) struct ChangeSorter {
    newest: BTreeMap<Key, Row>,
    bytes: usize,
    file: Option<File>,
    /// The offsets of each run's pages, oldest run first.
    runs: Vec<Vec<u64>>,
}

/// The next rows, up to a number and up to the one that reaches a size.
pub(super) fn take_page(
    rows: &mut SortedRows<'_>,
    count: usize,
    mut bytes: usize,
) -> Result<Vec<(Key, Row)>, SnapshotError> {
    let mut page = Vec::new();
    while page.len() < count
        && bytes > 0
        && let Some((key, row)) = rows.next().transpose()?
    {
        bytes = bytes.saturating_sub(key.len() + row.value.len());
        page.push((key, row));
    }
    Ok(page)
}

/// The rows of pages, until one is empty.
pub(super) fn rows_of<'a>(
    mut next_page: impl FnMut() -> Result<Vec<(Key, Row)>, SnapshotError> + 'a,
) -> SortedRows<'a> {
    let mut page = Vec::new().into_iter();
    Box::new(std::iter::from_fn(move || {
        if page.len() == 0 {
            match next_page() {
                Ok(rows) => page = rows.into_iter(),
                Err(why) => return Some(Err(why)),
            }
        }
        page.next().map(Ok)
    }))
}

impl ChangeSorter {
    pub(super) fn push(
        &mut self,
        key: Key,
        row: Row,
        scratch: &dyn Fn() -> io::Result<File>,
    ) -> Result<(), SnapshotError> {
        self.bytes += key.len() + row.value.len() + ROW_OVERHEAD_BYTES;
        self.newest.insert(key, row);
        if self.bytes < RUN_BYTES {
            return Ok(());
        }
        let mut file = self.file.take().map_or_else(scratch, Ok)?;
        let (mut rows, mut offsets) = (self.take_newest(), Vec::new());
        while let page = take_page(&mut rows, usize::MAX, PAGE_BYTES)?
            && !page.is_empty()
        {
            offsets.push(file.stream_position()?);
            file.write_all(&part(ROWS, &encode(&page)))?;
        }
        self.runs.push(offsets);
        self.file = Some(file);
        Ok(())
    }

    fn take_newest(&mut self) -> SortedRows<'static> {
        self.bytes = 0;
        Box::new(std::mem::take(&mut self.newest).into_iter().map(Ok))
    }

    /// The rows of a base after all changes.
    pub(super) fn apply_to<'a>(&'a mut self, base: SortedRows<'a>) -> SortedRows<'a> {
        let (newest, mut sources) = (self.take_newest(), vec![base]);
        if let Some(file) = &self.file {
            for mut offsets in self.runs.iter().map(|run| run.iter()) {
                sources.push(rows_of(move || {
                    offsets.next().map_or(Ok(Vec::new()), |at| rows_at(file, *at))
                }));
            }
        }
        sources.push(newest);
        Box::new(
            merge(sources).filter(|found| !matches!(found, Ok((_, row)) if row.value.is_empty())),
        )
    }
}

/// Merges sorted sources into one. Of equal keys, only that of the last source remains.
fn merge(mut sources: Vec<SortedRows<'_>>) -> SortedRows<'_> {
    if sources.len() == 1 {
        return sources.remove(0);
    }
    let mut newer = merge(sources.split_off(sources.len() / 2)).peekable();
    let mut older = merge(sources).peekable();
    Box::new(std::iter::from_fn(move || match (older.peek(), newer.peek()) {
        (Some(Ok((old, _))), Some(Ok((new, _)))) if old == new => older.next().and(newer.next()),
        (Some(Ok((old, _))), Some(Ok((new, _)))) if old < new => older.next(),
        (Some(Err(_)), _) | (_, None) => older.next(),
        _ => newer.next(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn last_change_wins_across_runs(changes in prop::collection::vec((0..60u8, 0..3usize), 100..400)) {
            let row = |written_at, length| Row { written_at, value: vec![7; length] };
            let base: BTreeMap<_, _> = (40..80).map(|key| (vec![key], row(1, 1))).collect();
            let (mut sorter, mut expected) = (ChangeSorter::default(), base.clone());
            for ((key, length), index) in changes.into_iter().zip(2..) {
                sorter.push(vec![key], row(index, length), &tempfile::tempfile).unwrap();
                expected.insert(vec![key], row(index, length));
            }
            expected.retain(|_, row| !row.value.is_empty());
            prop_assert!(sorter.runs.len() > 2);
            let rows: Result<Vec<_>, _> = sorter.apply_to(Box::new(base.into_iter().map(Ok))).collect();
            prop_assert_eq!(rows, Ok(Vec::from_iter(expected)));
        }
    }
}
