//! A host with a node's certificate and no keys cannot restore old records.

use crate::fixture::{SOON, begin, bytes, opened};
use holdfast_barrier::Name;
use holdfast_machine::testing::MemoryReplica;
use holdfast_machine::{Command, Key, Put, Row, Space, Transaction, Write};
use holdfast_types::{Class, NamespaceId, TxnId};

/// The last written record, as anyone who reads a disk or the log sees it.
fn stored_record(replica: &MemoryReplica) -> (Key, Row) {
    let table = replica.table();
    let records = table
        .rows()
        .filter(|(key, _)| key[0] == Space::Record as u8)
        .map(|(key, row)| (key.to_vec(), Row::decode(row).unwrap()));
    records.max_by_key(|(_, row)| row.written_at).unwrap()
}

#[tokio::test]
async fn revoked_token_cannot_be_restored_without_keys() {
    let (replica, barrier, _) = opened().await;
    let token = Name::new(NamespaceId::ROOT, Class::Token).with_all(["token"]);
    let mut txn = begin(&barrier).await;
    txn.put(&token, bytes("root")).unwrap();
    barrier.commit(txn, SOON).await.unwrap();
    let (key, row) = stored_record(&replica);

    let mut txn = begin(&barrier).await;
    txn.delete(&token).unwrap();
    barrier.commit(txn, SOON).await.unwrap();

    replica.commit_elsewhere(Command::Transaction(Transaction {
        txn_id: TxnId([0; 16]),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put { key, replaces: 0, value: row.value })],
    }));
    assert!(!begin(&barrier).await.contains(&token).unwrap());
}
