//! Bounds what this node stores besides the state, and watches how full the voters' disks are.
//!
//! Raft makes a snapshot and purges the log after a number of entries (`timing.rs`). That is not enough:
//! - Entries can be large, so the log is also purged by its size.
//! - The files of the last snapshot stay on disk until the next one, even if their rows were deleted. So there is a
//!   snapshot every hour, and every minute while the disk is filling up. At the same intervals, the state is compacted if
//!   many rows were deleted.
//!
//! The limits are in [`holdfast_machine::DiskRoom`]. A follower with an exhausted disk refuses log entries. It stays a
//! member, and catches up when there is room again.

use crate::host;
use crate::inner::{Inner, Phase, Warning, metrics};
use crate::raft_types::Raft;
use holdfast_machine::{DiskRoom, DiskSpace, StoredBytes, VoterDisk, full_disks};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of the Raft log in bytes before it is compacted to about half. Followers that are
/// further behind receive a snapshot.
pub(crate) const LOG_BYTES_MAX: u64 = 256 << 20;
/// Maximum size of the Raft log in bytes while disk space is low.
const LOG_BYTES_MAX_LOW: u64 = 16 << 20;
const SNAPSHOT_EVERY: Duration = Duration::from_secs(60 * 60);
const SNAPSHOT_EVERY_LOW: Duration = Duration::from_secs(60);
/// Maximum time since a voter's last response for it to count in the disk space check.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(5);

/// Returns the space of the disk with the data directory; `None` if it is not known.
pub type SpaceQuery = Arc<dyn Fn() -> Option<DiskSpace> + Send + Sync>;

/// What this node knows about disks.
#[derive(Default)]
pub(crate) struct Disks {
    /// This node's own.
    pub(crate) own: Option<DiskSpace>,
    /// See [`full_disks`].
    pub(crate) full: Vec<NodeId>,
    pub(crate) stored: StoredBytes,
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    let mut snapshot = LastSnapshot { index: 0, at: Instant::now() };
    loop {
        measure(&inner).await;
        if let Ok(raft) = inner.raft() {
            compact(&inner, &raft, &mut snapshot).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the space of deleted rows. Runs until aborted.
pub(crate) async fn reclaim(inner: Arc<Inner>) {
    let (mut last, mut was_low) = (Instant::now(), false);
    loop {
        tokio::time::sleep(SNAPSHOT_EVERY_LOW).await;
        let own = inner.disks.lock().own;
        let (Some(space), Ok(raft)) = (own, inner.raft()) else {
            continue;
        };
        let is_low = space.room() >= DiskRoom::Low;
        if !is_low && !was_low && last.elapsed() < SNAPSHOT_EVERY {
            continue;
        }
        (last, was_low) = (Instant::now(), is_low);
        let state = Arc::clone(&inner.state);
        // A storage fault stops the node.
        if let Ok(Ok(true)) = host::blocking(move || state.reclaim(space)).await
            && let Err(error) = raft.trigger().snapshot().await
        {
            tracing::debug!(%error, "raft is stopping");
        }
    }
}

fn room(space: Option<DiskSpace>) -> DiskRoom {
    space.map_or(DiskRoom::Enough, DiskSpace::room)
}

/// Whether a leader with this disk can go on.
pub(crate) fn has_room(space: Option<DiskSpace>) -> bool {
    room(space) < DiskRoom::Full
}

/// Whether this node must not store log entries.
pub(crate) fn is_exhausted(inner: &Inner) -> bool {
    room(inner.disks.lock().own) == DiskRoom::Exhausted
}

/// Whether a snapshot of this size can be received.
pub(crate) fn fits(inner: &Inner, bytes: u64) -> bool {
    let own = inner.disks.lock().own;
    let after = own.map(|space| DiskSpace { free: space.free.saturating_sub(bytes), ..space });
    room(after) < DiskRoom::Exhausted
}

async fn measure(inner: &Inner) {
    let query = Arc::clone(&inner.disk_space);
    let (log, state) = (Arc::clone(&inner.log), Arc::clone(&inner.state));
    let measured = host::blocking(move || {
        let stored = StoredBytes { log: log.disk_bytes(), state: state.disk_bytes() };
        (query(), stored)
    });
    let (own, stored) = measured.await.unwrap_or_default();
    let full = full_disks(&voters(inner, own));
    inner.set_warning(Warning::Disk, own.and_then(describe));
    let refused = (!full.is_empty()).then(|| {
        let ids: Vec<String> = full.iter().map(ToString::to_string).collect();
        let ids = ids.join(", ");
        format!("full disks (nodes: {ids}): secrets engines store nothing new until there is room")
    });
    inner.set_warning(Warning::FullDisks, refused);
    *inner.disks.lock() = Disks { own, full, stored };
}

fn describe(space: DiskSpace) -> Option<String> {
    let consequence = match space.room() {
        DiskRoom::Enough => return None,
        DiskRoom::Low => "delete data or enlarge it",
        DiskRoom::Full => "the rest is reserved for deletions and compaction",
        DiskRoom::Exhausted => "this node stores nothing until there is more",
    };
    let (free, total) = (space.free >> 20, space.total >> 20);
    Some(format!("this node's disk has {free} of {total} MiB left: {consequence}"))
}

fn voters(inner: &Inner, own: Option<DiskSpace>) -> Vec<VoterDisk> {
    let Phase::Running(raft) = inner.phase.borrow().clone() else {
        return Vec::new();
    };
    let voter = |id: u64| {
        if id == inner.node() {
            return (true, own);
        }
        let view = inner.peers.get(id);
        let view =
            view.filter(|view| view.in_service && view.answered_at.elapsed() < ANSWER_AGE_MAX);
        (view.is_some(), view.and_then(|view| view.disk))
    };
    let metrics = metrics(&raft);
    let voters = metrics.membership_config.membership().voter_ids().map(|id| {
        let (answers, space) = voter(id);
        VoterDisk { id: NodeId(id), answers, room: room(space) }
    });
    voters.collect()
}

struct LastSnapshot {
    index: u64,
    at: Instant,
}

/// Makes a snapshot or purges the log, if one of them is due.
async fn compact(inner: &Inner, raft: &Raft, last: &mut LastSnapshot) {
    let metrics = metrics(raft);
    let index = metrics.snapshot.map_or(0, |id| id.index);
    if index != last.index {
        *last = LastSnapshot { index, at: Instant::now() };
    }
    let is_low = room(inner.disks.lock().own) >= DiskRoom::Low;
    let (bytes_max, every) = if is_low {
        (LOG_BYTES_MAX_LOW.min(inner.log_bytes_max), SNAPSHOT_EVERY_LOW)
    } else {
        (inner.log_bytes_max, SNAPSHOT_EVERY)
    };
    let bounds = inner.log.bounds();
    let first = bounds.purged.map_or(0, |purged| purged.index + 1);
    let middle = first + bounds.last.unwrap_or(first).saturating_sub(first) / 2;
    let is_large = inner.disks.lock().stored.log > bytes_max;
    let applied = inner.applied.now();
    let done = if is_large && index >= middle {
        raft.trigger().purge_log(middle).await
    } else if applied > index && (is_large || last.at.elapsed() >= every) {
        // One that fails is repeated after this time, or at once if the log is too large.
        last.at = Instant::now();
        raft.trigger().snapshot().await
    } else {
        Ok(())
    };
    if let Err(error) = done {
        tracing::debug!(%error, "raft is stopping");
    }
}
