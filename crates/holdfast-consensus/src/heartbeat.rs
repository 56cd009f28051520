//! Answers heartbeats while the log is being synced.
//!
//! openraft answers an append request when everything that it has accepted is durable, even if the request has no
//! entries. With syncs longer than the election timeout, a leader would lose its quorum whenever it writes. But such an
//! answer only claims that this node still follows the leader and has the log up to `prev_log_id`.

use crate::disk_stall::SYNC_TIME_MAX;
use crate::inner::Inner;
use crate::raft_types::{LogId, Raft, TypeConfig, Vote};
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

/// Passes a request without entries to Raft, and returns the answer without waiting for later entries to be synced.
pub(crate) async fn answer(
    inner: &Inner,
    raft: &Raft,
    request: AppendEntriesRequest<TypeConfig>,
) -> Result<AppendEntriesResponse<TypeConfig>, RaftError<TypeConfig>> {
    assert!(request.entries.is_empty(), "entries must be synced first");
    let (vote, prev) = (request.vote, request.prev_log_id);
    let early = async {
        tokio::time::sleep(inner.timing.heartbeat / 2).await;
        is_useful(inner, vote) && is_confirmed(raft, vote, prev).await
    };
    tokio::select! {
        biased;
        response = raft.append_entries(request) => response,
        true = early => Ok(AppendEntriesResponse::Success),
    }
}

/// The leader must not keep accepting writes that it cannot commit: because this disk hangs, or because it runs an
/// older version, whose append requests time out before a slow sync ends.
fn is_useful(inner: &Inner, vote: Vote) -> bool {
    inner.peers.disk_delay(vote.leader_id.node_id).is_some() && inner.log.delay() < SYNC_TIME_MAX
}

/// Whether the vote and this leader's log up to `prev` are durable, and Raft has accepted no later vote.
async fn is_confirmed(raft: &Raft, vote: Vote, prev: Option<LogId>) -> bool {
    let durable = raft.watch_log_progress().get();
    durable.is_some_and(|durable| durable.vote == vote && durable.last_log_id >= prev)
        && raft
            .with_raft_state(move |state| *state.vote_ref() == vote)
            .await
            .unwrap_or(false)
}
