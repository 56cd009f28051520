//! Removes log entries at start that contradict the applied state.
//!
//! An entry is applied once a quorum has it on disk, and this node need not be part of that quorum. So after a crash
//! the state can be ahead of the log, and the log can still hold a former leader's entry at an index where the state
//! has applied another one. openraft takes such a log for corrupt, and the node could never start again. The applied
//! entry was committed, so the logged one and all entries after it were not, and never will be.

use crate::codec;
use crate::raft_types::LogId;
use holdfast_store::{LogStore, StateStore};

/// Removes the entries at the end of the log that an applied entry has replaced, if there are any.
///
/// # Errors
/// When the log holds a *later* entry in place of an applied one, which no crash explains, or when the log cannot be
/// read or written. The text is for operators.
pub(crate) fn reconcile(log: &LogStore, state: &StateStore) -> Result<(), String> {
    let Some(applied) = state.applied().log_id else {
        return Ok(());
    };
    let applied = codec::to_log_id_bytes(&applied).map_err(|error| error.to_string())?;
    let Some(logged) = entry_at(log, applied.index)? else {
        return Ok(());
    };
    if logged == applied {
        return Ok(());
    }
    if logged > applied {
        return Err(format!(
            "entry {applied} was applied, but the log holds {logged} at its index: one of them is corrupt"
        ));
    }
    tracing::warn!(%applied, %logged, "removing uncommitted entries from the end of the log");
    log.truncate_after(applied.index.checked_sub(1)).map_err(|fault| fault.to_string())
}

fn entry_at(log: &LogStore, index: u64) -> Result<Option<LogId>, String> {
    let found = log
        .read(index, index.saturating_add(1), usize::MAX)
        .map_err(|fault| fault.to_string())?
        .pop();
    let id = found.map(|(_, bytes)| codec::to_entry_bytes(bytes).map(|entry| entry.log_id));
    id.transpose().map_err(|error| error.to_string())
}
