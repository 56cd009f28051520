//! Tests of the journal: damage, gaps, and use from its start again.

use super::*;
use crate::Options;
use crate::local::Local;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use tempfile::TempDir;

const ID: StoreId = StoreId([7; 16]);
const ROOM: usize = 8 * PAGE;

struct Files {
    dir: TempDir,
    disk: Local,
}

impl Files {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), disk: Local::new(&Options::default()) }
    }

    fn create(&self, id: StoreId) -> Journal {
        Journal::create(&self.disk, &self.dir.path().join("journal"), id, ROOM).unwrap()
    }

    fn load(&self) -> Option<Kept> {
        let path = self.dir.path().join("journal");
        match Journal::load(&self.disk, &path, ID, ROOM).unwrap() {
            Found::Journal(_, kept) => Some(kept),
            Found::Nothing | Found::Damaged(_) => None,
        }
    }

    /// The synced batch, and the numbers of those after it.
    fn numbers(&self) -> Option<(u64, Vec<u64>)> {
        let kept = self.load()?;
        let batches = kept.batches.iter().map(|(mark, _)| mark.batch);
        Some((kept.synced.batch, batches.collect()))
    }

    fn damage(&self, at: usize) {
        let path = self.dir.path().join("journal");
        let file = OpenOptions::new().write(true).open(path).unwrap();
        FileExt::write_all_at(&file, &[0xff], at as u64 + 30).unwrap();
    }
}

const fn mark(batch: u64) -> Mark {
    Mark { batch, end: batch * 10 }
}

#[test]
fn mark_survives_flipped_bit_and_torn_write() {
    let files = Files::new();
    let mut journal = files.create(ID);
    for batch in 1..=4 {
        journal.restart(mark(batch)).unwrap();
    }
    assert_eq!(files.load().unwrap().synced, mark(4));
    files.damage(0);
    assert_eq!(files.numbers(), Some((4, vec![])), "one copy is damaged");
    files.damage(PAGE / 2);
    assert_eq!(files.numbers(), Some((3, vec![])), "the newest is damaged");
    files.damage(PAGE);
    files.damage(PAGE + PAGE / 2);
    assert!(files.load().is_none());
}

#[test]
fn file_of_another_store_is_rejected() {
    let files = Files::new();
    drop(files.create(StoreId([1; 16])));
    assert!(files.load().is_none());
}

#[test]
fn batches_since_the_mark_are_found() {
    let files = Files::new();
    let mut journal = files.create(ID);
    for batch in [1, 2, 4] {
        assert!(journal.append(mark(batch), &[7; 100]).unwrap());
    }
    assert!(!journal.append(mark(5), &[7; PAGE]).unwrap(), "it is full");
    let kept = files.load().unwrap();
    assert_eq!((kept.durable(), kept.gap_after), (mark(4), None));
    assert_eq!(kept.batches[2], (mark(4), vec![7; 100]));
    journal.restart(mark(4)).unwrap();
    assert_eq!(files.numbers(), Some((4, vec![])), "the others are remains");
    assert!(journal.append(mark(5), &[7; PAGE]).unwrap());
    assert_eq!(files.numbers(), Some((4, vec![5])));
}

#[test]
fn older_versions_refuse_a_file_in_use() {
    let files = Files::new();
    let is_closed = || {
        let content = std::fs::read(files.dir.path().join("journal")).unwrap();
        content.chunks(PAGE).any(|page| page.starts_with(CLOSED))
    };
    let mut journal = files.create(ID);
    journal.close(mark(1)).unwrap();
    journal.close(mark(2)).unwrap();
    assert!(is_closed());
    journal.reopen(mark(2)).unwrap();
    assert!(!is_closed());
    assert_eq!(files.load().unwrap().synced, mark(2));
}

#[test]
fn lost_batch_shows_as_gap() {
    let files = Files::new();
    let mut journal = files.create(ID);
    for batch in 1..=3 {
        assert!(journal.append(mark(batch), b"x").unwrap());
    }
    files.damage(MARKS + 2 * PAGE);
    assert_eq!(files.load().unwrap().gap_after, None, "there is a copy");
    files.damage(MARKS + 3 * PAGE);
    let kept = files.load().unwrap();
    assert_eq!((kept.gap_after, kept.durable()), (Some(1), mark(3)));
}
