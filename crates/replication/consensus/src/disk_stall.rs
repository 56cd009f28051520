//! Notices a disk that does not complete its operations, and moves leadership away from it.
//!
//! Heartbeats need no disk, so Raft itself would keep such a leader forever. This task reads no rows and proposes
//! nothing, because either could hang.

use crate::duties;
use crate::inner::{Inner, Warning, leadership};
use crate::leader_rank;
use std::sync::Arc;
use std::time::Duration;

/// Maximum duration of a disk operation. Beyond it, the node reports itself unhealthy and transfers leadership.
const DISK_DELAY_MAX: Duration = Duration::from_secs(3);
/// Maximum duration of a sync that elections and replication wait for.
pub(crate) const SYNC_TIME_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The duration of this node's slowest disk operation that is in progress or has just finished.
pub(crate) fn own_delay(inner: &Inner) -> Duration {
    inner.log.delay().max(inner.state.delay())
}

pub(crate) fn is_stall(delay: Duration) -> bool {
    delay >= DISK_DELAY_MAX
}

/// Whether a peer's disk is far enough from a stall to get leadership. The margin exceeds the age of its last ping, so
/// leadership stays where it is when all disks are equally slow.
pub(crate) fn is_responsive(delay: Duration) -> bool {
    delay < DISK_DELAY_MAX / 2
}

/// How much longer a peer with this delay may take to answer: for the sync in progress, and for the next one.
pub(crate) fn allowance(delay: Duration) -> Duration {
    delay.min(SYNC_TIME_MAX) * 2
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (delay, part) = (inner.log.delay(), "Raft log").max((inner.state.delay(), "state"));
        let details = is_stall(delay).then(|| {
            let seconds = delay.as_secs();
            format!("this node's disk is stalled: an operation on the {part} has taken {seconds} s")
        });
        inner.set_warning(Warning::DiskStall, details);
        if is_stall(delay)
            && let Ok(raft) = inner.raft()
            && leadership(&raft).leads
            // Raft does not report that it has stepped down until it has saved its vote.
            && !inner.log.is_saving_vote()
            && let Some((successor, _)) = leader_rank::higher_ranked(&inner, &raft)
        {
            duties::hand_over(&inner, &raft, Some(successor)).await;
        }
    }
}
