//! Node records in the replicated state: which data directory each node id belongs to, and that the id of a removed
//! node stays used.
//!
//! The leader writes them, by what the nodes answer to pings. Every node reads them as applied.

use crate::format::CREATED_AT;
use crate::host;
use crate::inner::{Inner, Phase, leadership, metrics};
use crate::member::{NodeRecord, NodeRecordError};
use crate::members::is_settled;
use crate::propose_batch;
use crate::raft_types::Raft;
use holdfast_machine::{Command, Put, SystemKey, Transaction, Unavailable, View as _, Write};
use holdfast_types::limits::NODES_MAX;
use holdfast_types::{StoreId, TxnId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Longest wait for a record to be written.
const PROPOSE_WAIT: Duration = Duration::from_secs(5);
/// Pause before a record is read again after a write.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The record of a node as applied here.
pub(crate) fn get(inner: &Inner, id: u64) -> Result<Option<NodeRecord>, Unavailable> {
    read(inner, id)?.transpose().map_err(|error| Unavailable::Stopped(error.to_string()))
}

/// The same; a record that cannot be decoded is not an error here.
fn read(
    inner: &Inner,
    id: u64,
) -> Result<Option<Result<NodeRecord, NodeRecordError>>, Unavailable> {
    let row = inner
        .state
        .view()
        .get(&SystemKey::Node(id).to_bytes())
        .map_err(|error| Unavailable::Stopped(error.to_string()))?;
    Ok(row.map(|row| NodeRecord::from_bytes(&row.value)))
}

/// All node records as applied here, by node id, each with the index at which it was written. The record is `None` if
/// it cannot be decoded: a newer version wrote it, and this one must not replace it.
pub(crate) fn all(inner: &Inner) -> Result<BTreeMap<u64, (u64, Option<NodeRecord>)>, Unavailable> {
    let prefix = SystemKey::nodes_prefix();
    // Removed nodes keep their records. The limit is far above the number of nodes that one cluster ever has.
    let rows = inner.state.view().scan(&prefix, &prefix, NODES_MAX * 64);
    let mut records = BTreeMap::new();
    for (key, row) in rows.map_err(|error| Unavailable::Stopped(error.to_string()))? {
        let id = key.get(prefix.len()..).and_then(|id| <[u8; 8]>::try_from(id).ok());
        if let Some(id) = id {
            let record = NodeRecord::from_bytes(&row.value).ok();
            records.insert(u64::from_be_bytes(id), (row.written_at, record));
        }
    }
    Ok(records)
}

/// The data directory of each node id as applied here, and whether all records could be decoded.
pub(crate) fn stores(inner: &Inner) -> Result<(BTreeMap<u64, StoreId>, bool), Unavailable> {
    let records = all(inner)?;
    let complete = records.values().all(|(_, record)| record.is_some());
    let bound =
        records.into_iter().filter_map(|(id, (_, record))| Some((id, record?.bound_store()?)));
    Ok((bound.collect(), complete))
}

/// Whether this node has applied all records that are in its log. Records must be read after this. After a crash the
/// state is behind the log and catches up while Raft starts; on a quarantined node it never does.
pub(crate) fn are_all_applied(inner: &Inner) -> bool {
    let bounds = inner.log.bounds();
    let purged = bounds.purged.map(|purged| purged.index);
    let last = bounds.last.max(purged).unwrap_or(0);
    let in_service = matches!(&*inner.phase.borrow(), Phase::Joining(_) | Phase::Running(_));
    in_service && has_all(inner.state.applied().position.index, last)
}

/// The entries that create a cluster contain no records. They are not applied before there is a leader, which needs the nodes
/// that wait for this answer.
fn has_all(applied: u64, last: u64) -> bool {
    last <= CREATED_AT || applied >= last
}

/// Writes the records that are missing or out of date, one transaction each. After a conflict the next call tries
/// again.
pub(crate) async fn update_all(inner: &Inner, raft: &Raft) {
    let Ok(records) = all(inner) else {
        return;
    };
    // Read after the records, so that a node that became a member in between does not count as removed.
    let metrics = metrics(raft);
    let settled = is_settled(&metrics);
    let membership = metrics.membership_config.membership();
    for (id, _) in membership.nodes() {
        let Some(record) = current_record(inner, *id) else {
            continue;
        };
        match records.get(id) {
            None => put(inner, *id, 0, &record).await,
            Some((_, Some(old))) if *old == record || old.removed => {}
            Some((written_at, Some(old)))
                if old.bound_store().is_none_or(|store| store == record.store_id) =>
            {
                put(inner, *id, *written_at, &record).await;
            }
            // Another data directory, or a record of a newer version: it stays as it is.
            Some(_) => {}
        }
    }
    for (id, (written_at, record)) in records {
        if let Some(record) = record.filter(|record| !record.removed)
            && settled
            && membership.get_node(&id).is_none()
        {
            let removed = NodeRecord { removed: true, ..record };
            put(inner, id, written_at, &removed).await;
        }
    }
}

/// Makes sure that a node id is bound to a data directory before the node gets a vote. Otherwise a node that voted and
/// then lost its disk could not be told from a new one.
///
/// # Errors
/// When this node is not the leader or has stopped, or the record cannot be decoded: it may be a placeholder.
pub(crate) async fn ensure_bound(inner: &Inner, raft: &Raft, id: u64) -> Result<(), Unavailable> {
    while get(inner, id)?.is_none_or(|record| record.bound_store().is_none()) {
        if !leadership(raft).leads {
            return Err(Unavailable::NoLeader);
        }
        update_all(inner, raft).await;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// Makes sure that a member has a record before it is removed. Afterwards no leader would write one, and the id could
/// be used again. A node that does not answer within `timeout` gets a placeholder.
///
/// # Errors
/// When this node is not the leader or has stopped.
pub(crate) async fn ensure_exists(
    inner: &Inner,
    raft: &Raft,
    id: u64,
    timeout: Duration,
) -> Result<(), Unavailable> {
    let until = Instant::now() + timeout;
    // A record of a newer version will do.
    while read(inner, id)?.is_none() {
        if !leadership(raft).leads {
            return Err(Unavailable::NoLeader);
        }
        let placeholder = || (Instant::now() >= until).then(NodeRecord::placeholder);
        if let Some(record) = current_record(inner, id).or_else(placeholder) {
            put(inner, id, 0, &record).await;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

/// A member's record by its last answer; `None` if it has not answered.
fn current_record(inner: &Inner, id: u64) -> Option<NodeRecord> {
    if id == inner.node() {
        return Some(NodeRecord {
            store_id: inner.link.store_id,
            info: inner.own_info.clone(),
            version: inner.version.clone(),
            removed: false,
        });
    }
    let view = inner.peers.get(id)?;
    Some(NodeRecord {
        store_id: view.store_id,
        info: view.info,
        version: view.version,
        removed: false,
    })
}

pub(crate) async fn put(inner: &Inner, id: u64, replaces: u64, record: &NodeRecord) {
    put_bytes(inner, id, replaces, record.to_bytes()).await;
}

pub(crate) async fn put_bytes(inner: &Inner, id: u64, replaces: u64, value: Vec<u8>) {
    put_row(inner, SystemKey::Node(id), replaces, value).await;
}

/// Replaces the system row that was written at `replaces`. Does nothing if it has changed since.
pub(crate) async fn put_row(inner: &Inner, key: SystemKey, replaces: u64, value: Vec<u8>) {
    let command = row_command(inner.state.applied().position.index, key, replaces, value);
    propose_batch::propose_here(inner, &command, PROPOSE_WAIT).await;
}

/// The command that replaces a system row, evaluated at `index`.
pub(crate) fn row_command(index: u64, key: SystemKey, replaces: u64, value: Vec<u8>) -> Command {
    let mut random = [0; 8];
    host::fill(&mut random);
    Command::Transaction(Transaction {
        txn_id: TxnId::new(index, random),
        proposed_at_ms: 0,
        asserts: Vec::new(),
        writes: vec![Write::Put(Put { key: key.to_bytes(), replaces, value })],
    })
}

#[cfg(test)]
mod tests {
    use super::has_all;

    #[test]
    fn new_cluster_answers_before_it_has_a_leader() {
        assert!(has_all(0, 0) && has_all(0, 1));
        assert!(!has_all(0, 2) && has_all(2, 2));
    }
}
