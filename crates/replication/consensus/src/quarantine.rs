//! Taking this node out of service because its data cannot be trusted.

use crate::host;
use crate::inner::{Inner, Phase, leadership};
use crate::step_down;
use std::sync::Arc;
use tokio::time::Instant;

/// Reason for a node that lacks data that it had reported as durable.
pub(crate) const LOST_ENTRIES: &str =
    "this node's data directory has lost entries that it had acknowledged";

/// Reason for a node whose id is bound to another data directory.
pub(crate) const OTHER_STORE: &str = "this node's id belongs to another data directory";

/// Reason for a node that a recovery of the cluster left behind.
pub(crate) const LEFT_BEHIND: &str = "the cluster was recovered without this node";

/// The reason, and how to replace this node.
pub(crate) fn with_remedy(reason: &str, node: u64) -> String {
    let command = if reason.contains(LEFT_BEHIND) {
        // It is not a member any more, so no member is replaced.
        "cluster invite".to_owned()
    } else {
        format!("operator members replace {node}")
    };
    format!(
        "{reason}; keep its data directory unless the other nodes have a quorum. If they have, replace it: save its audit logs \
         and backups, empty its data directory, run `holdfast {command}` against another node, and start this one with the \
         command that it prints. Otherwise see docs/operations/disaster-recovery.md"
    )
}

/// Quarantines the data directory permanently: after a restart, the peers that know the reason may not be reachable.
pub(crate) fn enter(inner: &Arc<Inner>, reason: &str) {
    // A directory that was only given to the wrong node is intact.
    let is_permanent = reason != OTHER_STORE && inner.is_in_service();
    enter_until_restart(inner, reason);
    if !is_permanent {
        return;
    }
    let (state, reason) = (Arc::clone(&inner.state), reason.to_owned());
    host::spawn(async move {
        match host::blocking(move || state.retire(&reason)).await {
            Ok(Ok(())) => {}
            Ok(Err(fault)) => tracing::error!(%fault, "cannot retire the data directory"),
            Err(lost) => tracing::error!(%lost, "cannot retire the data directory"),
        }
    });
}

/// Stops serving at once, hands over leadership if this node is the leader, and stops Raft. A node that is still
/// joining will not join.
pub(crate) fn enter_until_restart(inner: &Arc<Inner>, reason: &str) {
    let phase = inner.phase.borrow().clone();
    if matches!(phase, Phase::Quarantined(_) | Phase::Stopped(_)) {
        return;
    }
    let text = with_remedy(reason, inner.node());
    tracing::error!(reason = %text, "node quarantined");
    *inner.last_members.lock() = inner.members();
    inner.set_phase(Phase::Quarantined(text));
    let Phase::Running(raft) = phase else {
        return;
    };
    let inner = Arc::clone(inner);
    host::spawn(async move {
        if leadership(&raft).leads {
            let until = Instant::now() + inner.timing.election_max;
            // If this fails, the others elect a leader once the heartbeats stop.
            let _ = step_down::hand_over(&inner, &raft, None, until).await;
        }
        if raft.shutdown().await.is_err() {
            tracing::warn!("raft did not stop cleanly");
        }
    });
}
