//! Writes log entries while Raft is not running: the first one of a new cluster, and those of a recovery.
//!
//! The entries are in the log as if this node had led their term, as the only voter of its cluster. So the caller must
//! know that no other node is writing to this cluster.

use crate::codec;
use crate::raft_types::{Entry, LeaderId, LogId, Payload, Vote};
use holdfast_machine::{Command, Position, StorageFault};
use holdfast_store::LogStore;
use openraft::entry::RaftEntry as _;
use tokio::sync::oneshot;

/// Appends entries of a leader after the last one. Returns when they are durable. After a crash, either all of them are
/// in the log or none.
///
/// # Errors
/// When the disk fails. The text is for operators.
pub(crate) async fn append(
    log: &LogStore,
    leader: LeaderId,
    payloads: Vec<Payload>,
) -> Result<(), String> {
    let vote = Vote { leader_id: leader, committed: true };
    let first = last(log)?.map_or(0, |id| id.index + 1);
    let entry = |(index, payload)| {
        let id = LogId { leader_id: leader, index };
        (index, codec::entry_bytes(&Entry::new(id, payload)))
    };
    let entries = (first..).zip(payloads).map(entry).collect();
    let fault = |fault: StorageFault| fault.to_string();
    // Entries must not be newer than the vote, so it is written first; the log keeps the order. The first entry of a
    // cluster is not: with a vote alone, a node would no longer count as new, and nobody would create the cluster.
    if leader.term > 0 {
        log.save_vote(codec::vote_bytes(&vote), Box::new(|_| {})).map_err(fault)?;
    }
    let (done, appended) = oneshot::channel();
    let on_durable = Box::new(move |result| {
        // The receiver is dropped only while the node stops.
        let _ = done.send(result);
    });
    log.append(entries, on_durable).map_err(fault)?;
    match appended.await {
        Ok(result) => result.map_err(fault),
        Err(_) => Err("the log was closed".to_owned()),
    }
}

/// The id of the last entry, purged or not.
///
/// # Errors
/// When the log cannot be read. The text is for operators.
pub(crate) fn last(log: &LogStore) -> Result<Option<LogId>, String> {
    let bounds = log.bounds();
    let Some(index) = bounds.last else {
        let purged = bounds.purged;
        let id = purged.map(|purged| codec::to_log_id_bytes(&purged.log_id));
        return id.transpose().map_err(|error| error.to_string());
    };
    let found = log.read(index, index + 1, usize::MAX).map_err(|fault| fault.to_string())?.pop();
    let entry = found
        .map(|(_, bytes)| codec::to_entry_bytes(bytes))
        .transpose()
        .map_err(|error| error.to_string())?;
    Ok(entry.map(|entry| entry.log_id))
}

/// The cluster time at the end of the log, if it is `applied.time_ms` at `applied.index`.
///
/// # Errors
/// When the log cannot be read. The text is for operators.
pub(crate) fn last_time_ms(log: &LogStore, applied: Position) -> Result<u64, String> {
    let mut time_ms = applied.time_ms;
    for index in applied.index + 1..=log.bounds().last.unwrap_or(0) {
        for (_, bytes) in
            log.read(index, index + 1, usize::MAX).map_err(|fault| fault.to_string())?
        {
            let entry = codec::to_entry_bytes(bytes).map_err(|error| error.to_string())?;
            if let Payload::Normal(bytes) = &entry.payload
                && let Some(command) = Command::borrow_from(&bytes.0)
            {
                time_ms = time_ms.max(command.proposed_at_ms());
            }
        }
    }
    Ok(time_ms)
}
