//! Withholds the answer to a heartbeat while the log's disk hangs.
//!
//! openraft answers as soon as the vote and the entry that the heartbeat names are durable. So a leader keeps its quorum
//! during slow syncs, but would also keep one that can commit nothing.

use crate::disk_stall::SYNC_TIME_MAX;
use crate::inner::Inner;
use crate::raft_types::{AppendResult, Raft, TypeConfig, Vote};
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, FlushPoint};

/// Passes a request without entries to Raft. An answer that is [of no use](is_useful) waits until the log is durable.
pub(crate) async fn answer(
    inner: &Inner,
    raft: &Raft,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendResult, RaftError<TypeConfig>> {
    let vote = request.vote;
    let result = raft.append_entries(request).await?;
    if result.is_ok() && !is_useful(inner, vote) {
        let last = raft.with_raft_state(|state| state.log_ids.last().copied()).await?;
        // Raft may never report another leader's entry as durable under this vote.
        let last = last.filter(|id| id.leader_id == vote.leader_id);
        raft.watch_log_progress()
            .wait_until_ge(&Some(FlushPoint::new(vote, last)))
            .await
            .map_err(|_closed| RaftError::Fatal(Fatal::Stopped))?;
    }
    Ok(result)
}

/// The leader must not keep accepting writes that it cannot commit: because this disk hangs, or because it runs an
/// older version, whose append requests time out before a slow sync ends.
fn is_useful(inner: &Inner, vote: Vote) -> bool {
    inner.peers.disk_delay(vote.leader_id.node_id).is_some() && inner.log.delay() < SYNC_TIME_MAX
}
