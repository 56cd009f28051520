//! Crashes the store at every step that changes the disk.
//!
//! A child process (this test binary again) runs a workload and aborts at its n-th step. The parent reopens the
//! directory and checks that its content matches what was acknowledged. n increases from 1 until the child finishes.
//! Data given to the operating system survives a killed process, so these tests do not prove that acknowledged data
//! was synced; `tests/store/memory.rs` does, with simulated power cuts.

use crate::failpoint::CRASH_AT;
use crate::{
    Applied, ApplyEntry, LogBounds, Options, Payload, Purged, SnapshotChunk, SnapshotHeader,
    Stores, open,
};
use bytes::Bytes;
use holdfast_machine::{Command, Put, SystemKey, Transaction, Write};
use holdfast_types::TxnId;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::sync::mpsc;

const DIR: &str = "HOLDFAST_TEST_CRASH_DIR";
const STEPS_MAX: u64 = 500;

/// The working directory, if this process is the child.
fn child_dir() -> Option<PathBuf> {
    std::env::var_os(DIR).map(PathBuf::from)
}

/// Runs `child` once per step, crashing at that step, and calls `check` on the result. Returns the number of steps.
fn crash_everywhere(child: &str, prepare: impl Fn(&Path), check: impl Fn(&Path)) -> u64 {
    for at in 1..STEPS_MAX {
        let dir = tempfile::tempdir().unwrap();
        prepare(dir.path());
        let output = Process::new(std::env::current_exe().unwrap())
            .args([child, "--exact", "--ignored", "--nocapture"])
            .env(CRASH_AT, at.to_string())
            .env(DIR, dir.path())
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let crashed = stderr.contains("crash at step");
        assert!(
            output.status.success() != crashed,
            "the child failed without reaching the crash point: {stderr}"
        );
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| check(dir.path())));
        assert!(checked.is_ok(), "after {stderr}");
        if !crashed {
            return at - 1;
        }
    }
    panic!("still crashing after {STEPS_MAX} steps");
}

fn note(dir: &Path, line: &str) {
    let notes = dir.join("notes");
    let mut file = OpenOptions::new().append(true).create(true).open(notes).unwrap();
    file.write_all(format!("{line}\n").as_bytes()).unwrap();
}

fn noted(dir: &Path) -> Vec<String> {
    fs::read_to_string(dir.join("notes")).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn open_in(dir: &Path) -> Stores {
    let options = Options {
        log_write_buffer_bytes: 1 << 20,
        state_write_buffer_bytes: 1 << 20,
        block_cache_bytes: 1 << 20,
        ..Options::default()
    };
    open(&dir.join("data"), &options).unwrap()
}

/// An entry that writes one row. Entry 0 is blank, as in Raft.
fn put(index: u64) -> ApplyEntry {
    let transaction = Transaction {
        txn_id: TxnId::new(index.saturating_sub(1), [0; 8]),
        proposed_at_ms: index,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put {
            key: SystemKey::Node(index).to_bytes(),
            replaces: 0,
            value: index.to_be_bytes().to_vec(),
        })],
    };
    ApplyEntry {
        index,
        log_id: Bytes::from(format!("id {index}")),
        payload: match index {
            0 => Payload::Blank,
            _ => Payload::Command(Command::Transaction(transaction).to_bytes().into()),
        },
    }
}

/// A call on the log, with its effect on a model of the log.
#[derive(Clone, Copy)]
enum Call {
    Append(u64, u64, u8),
    Vote(&'static str),
    Truncate(u64),
    Purge(u64),
    Erase,
}

const CALLS: [Call; 11] = [
    Call::Append(0, 5, b'a'),
    Call::Vote("first"),
    Call::Truncate(2),
    Call::Append(3, 6, b'b'),
    Call::Purge(1),
    Call::Erase,
    Call::Append(6, 9, b'b'),
    Call::Vote("second"),
    Call::Truncate(4),
    Call::Purge(8),
    Call::Append(9, 12, b'c'),
];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Model {
    first: u64,
    entries: Vec<(u64, u8)>,
    vote: Option<String>,
}

impl Model {
    fn after(&self, call: Call) -> Self {
        let mut next = self.clone();
        match call {
            Call::Append(from, to, byte) => next.entries.extend((from..to).map(|i| (i, byte))),
            Call::Vote(vote) => next.vote = Some(vote.to_owned()),
            Call::Truncate(after) => next.entries.retain(|(index, _)| *index <= after),
            Call::Purge(upto) => {
                next.first = upto + 1;
                next.entries.retain(|(index, _)| *index > upto);
            }
            Call::Erase => {}
        }
        next
    }

    fn of(stores: &Stores) -> Self {
        let LogBounds { purged, last } = stores.log.bounds();
        let found = stores.log.read(0, u64::MAX, usize::MAX).unwrap();
        assert_eq!(found.last().map(|(index, _)| *index), last);
        Self {
            first: purged.map_or(0, |purged| purged.index + 1),
            entries: found.iter().map(|(index, bytes)| (*index, bytes[0])).collect(),
            vote: stores.log.vote().map(|vote| String::from_utf8(vote.to_vec()).unwrap()),
        }
    }
}

fn make(stores: &Stores, call: Call) {
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |result| sender.send(result).unwrap());
    match call {
        Call::Append(from, to, byte) => {
            let entries = (from..to).map(|i| (i, Bytes::from(vec![byte; 50]))).collect();
            stores.log.append(entries, done).unwrap();
        }
        Call::Vote(vote) => stores.log.save_vote(Bytes::from(vote), done).unwrap(),
        Call::Erase => stores.log.erase_journal(done).unwrap(),
        Call::Truncate(after) => return stores.log.truncate_after(Some(after)).unwrap(),
        Call::Purge(index) => {
            let log_id = Bytes::from_static(b"id");
            return stores.log.purge(Purged { index, log_id }).unwrap();
        }
    }
    receiver.recv().unwrap().unwrap();
}

#[test]
#[ignore = "run as a child process by the test below"]
fn log_child() {
    let Some(dir) = child_dir() else { return };
    let stores = open_in(&dir);
    stores.state.apply((0..=8).map(put).collect()).unwrap();
    stores.state.build_snapshot().unwrap();
    for (number, call) in CALLS.into_iter().enumerate() {
        note(&dir, "begun");
        make(&stores, call);
        if matches!(call, Call::Append(..) | Call::Vote(_) | Call::Erase) {
            note(&dir, &format!("acknowledged {}", number + 1));
        }
    }
}

#[test]
fn crash_keeps_acknowledged_log_operations() {
    let mut states = vec![Model::default()];
    for call in CALLS {
        states.push(states[states.len() - 1].after(call));
    }
    let check = |dir: &Path| {
        let notes = noted(dir);
        let begun = notes.iter().filter(|line| *line == "begun").count();
        let acknowledged = notes
            .iter()
            .filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok())
            .max()
            .unwrap_or(0);
        let stores = open_in(dir);
        assert_eq!(stores.quarantine, None);
        let found = Model::of(&stores);
        assert!(
            states[acknowledged..=begun].contains(&found),
            "{found:?} after {acknowledged} acknowledged and {begun} begun"
        );
        let next = stores.log.bounds().last.map_or(found.first, |last| last + 1);
        make(&stores, Call::Append(next, next + 2, b'z'));
        drop(stores);
        let expected = found.after(Call::Append(next, next + 2, b'z'));
        assert_eq!(Model::of(&open_in(dir)), expected, "the log accepts entries after recovery");
    };
    let steps = crash_everywhere("crash::log_child", |_| {}, check);
    assert!(steps > 40, "only {steps} steps: the workload misses crash points");
}

#[test]
#[ignore = "run as a child process by the test below"]
fn state_child() {
    let Some(dir) = child_dir() else { return };
    let stores = open_in(&dir);
    for index in 0..6 {
        stores.state.apply(vec![put(index)]).unwrap();
        if index == 2 {
            stores.state.build_snapshot().unwrap();
            note(&dir, "flushed");
        }
    }
    std::process::abort(); // an orderly close would flush the state
}

#[test]
fn crash_leaves_state_at_batch_boundary() {
    let check = |dir: &Path| {
        let stores = open_in(dir);
        let Applied { position, log_id, .. } = stores.state.applied();
        let flushed = noted(dir).contains(&"flushed".to_owned());
        assert!(!flushed || position.index >= 2, "{position:?}");
        let next = log_id.map_or(0, |_| position.index + 1);
        stores.state.verify_digest().unwrap();
        let view = stores.state.view();
        let rows = holdfast_machine::View::scan(&view, &SystemKey::nodes_prefix(), &[], 99);
        let rows = rows.unwrap().len() as u64;
        assert_eq!(rows, position.index, "rows match the position");
        stores.state.apply((next..9).map(put).collect()).unwrap();
        stores.state.verify_digest().unwrap();
    };
    // The child always aborts at the end, so the steps to crash at are listed here.
    for at in [20, 24, 26, 28, 30, 32, 34, STEPS_MAX] {
        let dir = tempfile::tempdir().unwrap();
        let output = Process::new(std::env::current_exe().unwrap())
            .args(["crash::state_child", "--exact", "--ignored"])
            .env(CRASH_AT, at.to_string())
            .env(DIR, dir.path())
            .output()
            .unwrap();
        assert!(!output.status.success());
        check(dir.path());
        let end = noted(dir.path()).contains(&"flushed".to_owned());
        assert!(at != STEPS_MAX || end, "without a crash the child reaches the flush");
    }
}

/// A snapshot as a list of chunks, so that the child only performs the steps of receiving it.
type Package = (SnapshotHeader, Vec<SnapshotChunk>);

fn package() -> Package {
    let dir = tempfile::tempdir().unwrap();
    let source = open_in(dir.path());
    source.state.apply((0..40).map(put).collect()).unwrap();
    let built = source.state.build_snapshot().unwrap();
    let mut reader = built.read_from(crate::SnapshotCursor::default()).unwrap();
    let chunks = std::iter::from_fn(|| reader.next_chunk().unwrap()).collect();
    (built.header().clone(), chunks)
}

fn receive_and_install(stores: &Stores, (header, chunks): &Package) {
    let mut writer = stores.state.receive(header.clone()).unwrap();
    let from = writer.cursor();
    for chunk in chunks.iter().filter(|chunk| chunk.at.file >= from.file) {
        writer.write(chunk).unwrap();
    }
    let received = writer.finish().unwrap();
    stores.state.install(&received).unwrap();
}

#[test]
#[ignore = "run as a child process by the test below"]
fn install_child() {
    let Some(dir) = child_dir() else { return };
    let sent = fs::read(dir.join("package")).unwrap();
    let stores = open_in(&dir);
    receive_and_install(&stores, &postcard::from_bytes(&sent).unwrap());
    note(&dir, "installed");
}

#[test]
fn crash_during_install_leaves_old_or_new_state() {
    let package = package();
    let sent = postcard::to_vec(&package).unwrap();
    let prepare = |dir: &Path| {
        fs::write(dir.join("package"), &sent).unwrap();
        let stores = open_in(dir);
        stores.state.apply((0..5).map(put).collect()).unwrap();
    };
    let check = |dir: &Path| {
        let stores = open_in(dir);
        let index = stores.state.applied().position.index;
        let installed = noted(dir).contains(&"installed".to_owned());
        assert!(index == 39 || (index == 4 && !installed), "at {index}");
        stores.state.verify_digest().unwrap();
        let generations = fs::read_dir(dir.join("data/state"))
            .unwrap()
            .filter(|entry| entry.as_ref().unwrap().path().is_dir());
        assert_eq!(generations.count(), 1, "the other generation was removed");
        receive_and_install(&stores, &package);
        assert_eq!(stores.state.applied().position.index, 39);
        stores.state.verify_digest().unwrap();
    };
    let steps = crash_everywhere("crash::install_child", prepare, check);
    assert!(steps > 20, "only {steps} steps: the workload misses crash points");
}
