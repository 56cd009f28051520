//! Deleted keys disappear from the files of the data directory.

use super::cluster::{Cluster, SOON, eventually, key};
use holdfast_machine::{Command, Delete, Outcome, Put, Replica as _, Space, Transaction, Write};
use holdfast_types::{Class, NamespaceId, RecordHeader, Suite, TxnId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn files_in(dir: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&entry.path())?);
        } else {
            files.insert(entry.path());
        }
    }
    Ok(files)
}

/// The files that contain one of these values. Random bytes survive compression unchanged.
fn files_with(dir: &Path, values: &[[u8; 32]]) -> Vec<PathBuf> {
    // A compaction can move a value into a new file during the search, so only an unchanged listing counts.
    let read_all = || {
        let files = files_in(dir).ok()?;
        let read = |file: &PathBuf| Some((file.clone(), std::fs::read(file).ok()?));
        let contents: Vec<_> = files.iter().map(read).collect::<Option<_>>()?;
        (files_in(dir).ok()? == files).then_some(contents)
    };
    let contents = std::iter::repeat_with(read_all).take(10_000).flatten().next();
    let is_value = |part: &[u8]| values.iter().any(|value| value == part);
    contents
        .expect("the directory can be read")
        .into_iter()
        .filter(|(_, content)| content.windows(32).any(is_value))
        .map(|(file, _)| file)
        .collect()
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).unwrap();
    bytes
}

/// Commits one write, and returns its index. A value gets the header of a record.
async fn commit(cluster: &Cluster, via: u64, write: Write) -> u64 {
    let mut transaction = Transaction {
        txn_id: TxnId::new(0, random()),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![write],
    };
    let header = RecordHeader {
        suite: Suite::XChaCha20Poly1305,
        term: 1,
        txn: transaction.hash(),
        nonce: [0; 24],
    };
    if let Write::Put(put) = &mut transaction.writes[0] {
        // With random bytes around it, no match of the compression reaches into the value.
        let padding: [[u8; 8]; 2] = [random(), random()];
        put.value = [&header.to_bytes()[..], &padding[0], &put.value[..], &padding[1]].concat();
    }
    match cluster.node(via).propose(Command::Transaction(transaction), SOON).await {
        Ok(Outcome::Applied { index }) => index,
        failed => panic!("write failed: {failed:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_and_replaced_keys_are_erased_from_all_files() {
    let mut cluster = Cluster::rocksdb(3)
        .with_options(|options| options.erase_every = Duration::from_millis(700))
        .up()
        .await;
    let class = (Class::Namespace as u16).to_be_bytes();
    let namespace = [&[Space::Record as u8][..], &NamespaceId::ROOT.0, &class, b"team"].concat();
    let keyring = key("keyring");
    let [deleted, replaced, current]: [[u8; 32]; 3] = [random(), random(), random()];
    let put = |key: &[u8], replaces, value: &[u8]| {
        Write::Put(Put { key: key.to_vec(), replaces, value: value.to_vec() })
    };
    let created = commit(&cluster, 1, put(&namespace, 0, &deleted)).await;
    let first = commit(&cluster, 1, put(&keyring, 0, &replaced)).await;
    // Then the rows are in tables of the state and of a snapshot.
    eventually("the entries are purged", async || {
        let purged = |id| cluster.node(id).inner.log.bounds().purged;
        (1..=3).all(|id| purged(id).is_some_and(|purged| purged.index >= first))
    })
    .await;
    let away = 1 + cluster.leader().await % 3;
    cluster.stop(away).await;
    assert!(!files_with(cluster.dir(away), &[deleted]).is_empty());

    let leader = cluster.leader().await;
    let delete = Write::Delete(Delete { key: namespace, replaces: created });
    commit(&cluster, leader, delete).await;
    commit(&cluster, leader, put(&keyring, first, &current)).await;
    let is_erased = |dir: &Path| files_with(dir, &[deleted, replaced]).is_empty();
    eventually("a stopped follower does not prevent erasure", async || {
        let log_is_empty = cluster.node(leader).inner.log.bounds().last.is_none();
        log_is_empty && is_erased(cluster.dir(leader))
    })
    .await;
    cluster.start(away).await;
    eventually("all nodes have erased the keys", async || {
        (1..=3).all(|id| is_erased(cluster.dir(id)))
    })
    .await;

    for id in 1..=3 {
        cluster.stop(id).await;
        let left = files_with(cluster.dir(id), &[deleted, replaced]);
        assert!(left.is_empty(), "node {id}: {left:?}");
        assert!(!files_with(cluster.dir(id), &[current]).is_empty(), "node {id}");
    }
    let cluster = cluster.up().await;
    cluster.put(away, "after", 1).await;
    let row = cluster.node(away).view().unwrap().get(&keyring).unwrap();
    assert!(row.unwrap().value.windows(32).any(|part| part == current));
    cluster.down().await;
}
