//! Evidence from stopped nodes: logs, rows and files. All of it is searched for secrets.

use crate::runner::Testbed;
use anyhow::Context;
use bytes::Bytes;
use holdfast_check::{
    Canaries, LogRecord, NodeLog, NodeSample, PATTERN_BYTES_MIN, Payload, Ruling, Verdict,
};
use holdfast_consensus::{EntryPayload, LogEntry, read_entry, read_log_id};
use holdfast_machine::{Command, Space, View, Write};
use holdfast_store::{Options, Stores};
use holdfast_types::RecordHeader;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Bytes of a file read at a time.
const PIECE_BYTES: usize = 1 << 20;
/// Bytes of log entries read at a time.
const BATCH_BYTES: usize = 8 << 20;
/// Rows read at a time.
const BATCH_ROWS: usize = 4096;

/// Everything that was read.
pub(crate) struct Evidence {
    /// Data of each node that can be read.
    pub(crate) nodes: BTreeMap<u64, NodeData>,
    /// The result of the search for secrets.
    pub(crate) canaries: Verdict,
    /// Records from disks before they were damaged or replaced.
    pub(crate) earlier_records: Vec<RecordSeen>,
    /// One message for each node that panicked.
    pub(crate) panics: Vec<String>,
    /// One message for each node whose data cannot be read although no fault damaged it.
    pub(crate) unreadable: Vec<String>,
}

/// Data of a stopped node.
pub(crate) struct NodeData {
    pub(crate) log: NodeLog,
    /// State digests at the checkpoints and at the last applied transaction. Other entries do not change the state.
    pub(crate) digests: Vec<(u64, String)>,
    /// Whether a full scan of the state matches the stored digest.
    pub(crate) digest_holds: bool,
    /// Every encrypted record in log and state.
    pub(crate) records: Vec<RecordSeen>,
    /// Why the node is quarantined, if it is.
    pub(crate) quarantine: Option<String>,
}

/// An encrypted record in the log or state of a node.
#[derive(Clone, Copy)]
pub(crate) struct RecordSeen {
    /// Namespace; each has its own key.
    pub(crate) namespace: [u8; 16],
    /// Term of the encryption key.
    pub(crate) key_term: u32,
    pub(crate) nonce: [u8; 24],
    /// Hash of the record. Records with equal nonces must be equal.
    pub(crate) hash: [u8; 32],
}

impl Evidence {
    /// Reads everything. Only nodes in `damaged` may be unreadable.
    pub(crate) fn gather(
        testbed: &mut Testbed,
        damaged: &BTreeSet<u64>,
        secrets: &[Vec<u8>],
    ) -> anyhow::Result<Self> {
        // Shorter ones occur by chance.
        let is_long = |secret: &&Vec<u8>| secret.len() >= PATTERN_BYTES_MIN;
        let mut canaries = Canaries::new(&secrets.iter().filter(is_long).collect::<Vec<_>>())?;
        let (mut nodes, mut panics, mut unreadable) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (id, node) in testbed.cluster.nodes() {
            scan_files(&mut canaries, &node.disk)?;
            scan_files(&mut canaries, &node.log)?;
            let printed = std::fs::read(&node.log).context("reading the log of a node")?;
            let printed = String::from_utf8_lossy(&printed);
            // Count panics without quoting them: a panic message may contain secrets.
            let times = printed.lines().filter(|line| line.contains("panicked")).count();
            if times > 0 {
                panics.push(format!("node {id} panicked {times} times; see its log"));
            }
            let data = read(id, &node.data, &mut |place, bytes| {
                canaries.scan(place, bytes);
                canaries.end_place();
            });
            match data {
                Err(_) if damaged.contains(&id) => {}
                Err(why) => {
                    unreadable.push(format!("the data of node {id} is unreadable: {why:#}"))
                }
                Ok(data) => _ = nodes.insert(id, data),
            }
        }
        let (packets, missed) = testbed.relay.recorded()?;
        scan_files(&mut canaries, &packets)?;
        if let Some(archive) = &testbed.archive {
            scan_files(&mut canaries, archive)?;
        }
        let mut canaries = canaries.verdict();
        if missed > 0 && canaries.ruling == Ruling::Ok {
            canaries.ruling = Ruling::Inconclusive;
            canaries.summary =
                format!("{missed} packets exceeded the size limit and were not searched");
        }
        if !unreadable.is_empty() && canaries.ruling == Ruling::Ok {
            canaries.ruling = Ruling::Inconclusive;
            "the rows of unreadable nodes were not searched".clone_into(&mut canaries.summary);
        }
        Ok(Self {
            nodes,
            canaries,
            earlier_records: std::mem::take(&mut testbed.earlier_records),
            panics,
            unreadable,
        })
    }

    /// The logs of all readable nodes.
    pub(crate) fn logs(&self) -> Vec<NodeLog> {
        self.nodes.values().map(|data| data.log.clone()).collect()
    }

    /// Adds the state digests of the stopped nodes to the last sample of each node. Nodes that were damaged on purpose
    /// are left out: their state may be wrong as long as they do not serve it.
    pub(crate) fn add_digests(&self, samples: &mut [NodeSample], damaged: &BTreeSet<u64>) {
        for (node, data) in self.nodes.iter().filter(|(node, _)| !damaged.contains(node)) {
            let last = samples.iter_mut().rev().find(|sample| sample.node == *node);
            if let Some(last) = last {
                last.digests.extend(data.digests.iter().cloned());
            }
        }
    }
}

/// Searches a file, or all files in a directory. If something cannot be read, the search would be incomplete.
fn scan_files(canaries: &mut Canaries, path: &Path) -> anyhow::Result<()> {
    let shown = path.display().to_string();
    let reading = || format!("reading {shown}");
    let meta = std::fs::symlink_metadata(path).with_context(reading)?;
    if meta.is_dir() {
        for entry in std::fs::read_dir(path).with_context(reading)? {
            scan_files(canaries, &entry?.path())?;
        }
    } else if meta.is_file() {
        let mut file = File::open(path).with_context(reading)?;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            match file.read(&mut piece).with_context(reading)? {
                0 => break,
                length => canaries.scan(&shown, &piece[..length]),
            }
        }
        canaries.end_place();
    }
    Ok(())
}

/// Receives a place and the bytes that are there.
type Scan<'a> = &'a mut dyn FnMut(&str, &[u8]);

/// Reads a data directory. Passes on every key and value, because the files may be compressed. A node that was damaged on
/// purpose may be unreadable.
pub(crate) fn read(node: u64, dir: &Path, scan: Scan<'_>) -> anyhow::Result<NodeData> {
    let stores = holdfast_store::open(dir, &Options::default())
        .with_context(|| format!("opening the data of node {node}"))?;
    let mut records = Vec::new();
    let mut log = read_log(node, &stores, &mut records, scan)?;
    read_state(node, &stores, &mut records, scan)?;
    let applied = stores.state.applied().position.index;
    log.committed = log.committed.max(applied);
    let checkpoints = stores.state.checkpoints();
    let checkpoints = checkpoints.iter().map(|mark| (mark.index, hex::encode(mark.summary)));
    let mut digests: Vec<(u64, String)> = checkpoints.collect();
    let changes_state = |record: &&LogRecord| {
        record.index <= applied && matches!(record.payload, Payload::Transaction { .. })
    };
    if let Some(last) = log.records.iter().rev().find(changes_state) {
        digests.push((last.index, hex::encode(stores.state.digest().hash())));
    }
    let data = NodeData {
        log,
        digests,
        digest_holds: stores.state.verify_digest().is_ok(),
        records,
        quarantine: stores.quarantine.as_ref().map(|why| why.what.clone()),
    };
    stores.log.close();
    Ok(data)
}

fn read_log(
    node: u64,
    stores: &Stores,
    records: &mut Vec<RecordSeen>,
    scan: Scan<'_>,
) -> anyhow::Result<NodeLog> {
    let bounds = stores.log.bounds();
    let purged = bounds.purged.as_ref().map(|purged| purged.index);
    let committed = stores.log.committed().map(|mark| read_log_id(&mark)).transpose()?;
    let mut log = NodeLog {
        node,
        purged: purged.unwrap_or(0),
        committed: committed.map_or(0, |(index, _, _)| index),
        records: Vec::new(),
    };
    let end = bounds.last.map_or(0, |last| last + 1);
    let mut next = purged.map_or(0, |purged| purged + 1);
    while next < end {
        let batch = stores.log.read(next, end, BATCH_BYTES)?;
        if batch.is_empty() {
            break;
        }
        for (index, stored) in batch {
            scan(&format!("log of node {node}, entry {index}"), &stored);
            log.records.push(record(stored, records)?);
            next = index + 1;
        }
    }
    Ok(log)
}

/// Converts an entry for the checkers.
fn record(stored: Bytes, records: &mut Vec<RecordSeen>) -> anyhow::Result<LogRecord> {
    let hash = blake3::hash(&stored).to_hex().to_string();
    let LogEntry { index, term, leader, payload } = read_entry(stored)?;
    let payload = match payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Membership => Payload::Membership,
        EntryPayload::Command(Command::Tick { .. }) => Payload::Tick,
        EntryPayload::Command(Command::Checkpoint { .. }) => Payload::Checkpoint,
        EntryPayload::Command(Command::Transaction(transaction)) => {
            for write in &transaction.writes {
                if let Write::Put(put) = write {
                    add_record(&put.key, &put.value, records);
                }
            }
            Payload::Transaction {
                id: hex::encode(transaction.txn_id.0),
                writes: transaction.writes.len() as u64,
            }
        }
    };
    Ok(LogRecord { index, term, leader, hash, payload })
}

fn read_state(
    node: u64,
    stores: &Stores,
    records: &mut Vec<RecordSeen>,
    scan: Scan<'_>,
) -> anyhow::Result<()> {
    let view = stores.state.view();
    let place = format!("a row in the state of node {node}");
    for space in [Space::Record, Space::System] {
        let prefix = [space as u8];
        let mut from = prefix.to_vec();
        loop {
            let rows = view.scan(&prefix, &from, BATCH_ROWS)?;
            let Some((last, _)) = rows.last() else {
                break;
            };
            from.clone_from(last);
            from.push(0);
            for (key, row) in &rows {
                scan(&place, key);
                scan(&place, &row.value);
                add_record(key, &row.value, records);
            }
        }
    }
    Ok(())
}

/// Adds a row to `records` if it is an encrypted record.
fn add_record(key: &[u8], value: &[u8], records: &mut Vec<RecordSeen>) {
    if key.first() != Some(&(Space::Record as u8)) {
        return;
    }
    let namespace = key.get(1..17).and_then(|id| id.try_into().ok());
    if let Ok(header) = RecordHeader::parse(value) {
        records.push(RecordSeen {
            namespace: namespace.unwrap_or_default(),
            key_term: header.term,
            nonce: header.nonce,
            hash: *blake3::hash(value).as_bytes(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_in_files_and_across_pieces() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("a")).unwrap();
        let mut long = vec![0_u8; PIECE_BYTES - 5];
        long.extend_from_slice(b"canary-one y");
        std::fs::write(folder.path().join("a/long"), long).unwrap();
        std::fs::write(folder.path().join("clean"), b"nothing").unwrap();
        let mut canaries = Canaries::new(&["canary-one", "canary-two"]).unwrap();
        scan_files(&mut canaries, folder.path()).unwrap();
        let verdict = canaries.verdict();
        assert_eq!(verdict.ruling, Ruling::Violation);
        let [found] = verdict.violations.as_slice() else {
            panic!("{verdict:?}");
        };
        assert!(found.what.ends_with("a/long") && !found.what.contains("canary-"));
    }
}
