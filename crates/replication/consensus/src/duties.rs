//! Periodic work of the leader: tick the clock, correct its offset, set checkpoints, keep node records up to date, finish an interrupted
//! membership change or recovery, raise the format of the state, and hand over to a voter that suits better
//! (`leader_rank.rs`).

use crate::cluster_time;
use crate::format;
use crate::inner::{Inner, Phase, leadership};
use crate::leader_rank::{self, Outranked};
use crate::lease;
use crate::members;
use crate::propose_batch::{Attempt, propose_here};
use crate::raft_types::Raft;
use crate::records;
use crate::recovery;
use crate::step_down;
use holdfast_machine::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval at which this task looks for work.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of clock ticks while something can expire.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which node records are checked.
const RECORDS_INTERVAL: Duration = Duration::from_millis(500);
/// Number of entries after which a checkpoint is set before its time.
const CHECKPOINT_ENTRIES: u64 = 10_000;
/// Longest wait for one of these proposals.
const PROPOSE_WAIT: Duration = Duration::from_secs(5);

/// When each kind of work was last done.
struct LastDone {
    tick: Instant,
    checkpoint: Instant,
    checkpoint_index: u64,
    /// `None` until it is done in this leadership.
    records: Option<Instant>,
    outranked: Outranked,
}

/// Runs until aborted.
pub(crate) async fn run(inner: Arc<Inner>) {
    let now = Instant::now();
    let mut last = LastDone {
        tick: now,
        checkpoint: now,
        checkpoint_index: inner.state.checkpoints().last().map_or(0, |mark| mark.index),
        records: None,
        outranked: Outranked::default(),
    };
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Phase::Running(raft) = inner.phase.borrow().clone() else {
            continue;
        };
        let needs_offset = cluster_time::observe(&inner, &raft);
        if leadership(&raft).leads && !inner.log.is_saving_vote() {
            if needs_offset && let Err(error) = cluster_time::correct_offset(&inner, &raft).await {
                tracing::error!(%error, "cannot correct the cluster's dates");
            }
            lead(&inner, &raft, &mut last).await;
        } else {
            last.records = None;
            last.outranked = Outranked::default();
        }
    }
}

async fn lead(inner: &Inner, raft: &Raft, last: &mut LastDone) {
    if inner.clock_check.lock().must_hand_over() {
        // Such a leader cannot write, so it does not wait for a better one.
        hand_over(inner, raft, None).await;
        return;
    }
    let successor = leader_rank::higher_ranked(inner, raft);
    let wait = successor.map(|(_, wait)| wait);
    if last.outranked.is_due(wait, Instant::now()) {
        hand_over(inner, raft, successor.map(|(id, _)| id)).await;
        return;
    }
    if last.records.is_none_or(|at| at.elapsed() >= RECORDS_INTERVAL) {
        finish_change(inner, raft).await;
        records::update_all(inner, raft).await;
        recovery::give_votes(inner, raft).await;
        format::raise(inner).await;
        lease::store(inner).await;
        last.records = Some(Instant::now());
    }
    let now = Instant::now();
    let is_awaited = cluster_time::must_resume(inner)
        || (cluster_time::reported_ms(inner) > 0 && cluster_time::lag_ms(inner) > 0);
    if (is_awaited || now - last.tick >= TICK_INTERVAL) && (inner.needs_tick)() {
        last.tick = now;
        let tick = Command::Tick { proposed_at_ms: 0 };
        propose_here(inner, &tick, PROPOSE_WAIT).await;
    }
    let new = inner.applied.now().saturating_sub(last.checkpoint_index);
    if new >= CHECKPOINT_ENTRIES || (new > 0 && now - last.checkpoint >= inner.checkpoint_every) {
        let checkpoint = Command::Checkpoint { proposed_at_ms: 0 };
        if let Attempt::Applied(answer) = propose_here(inner, &checkpoint, PROPOSE_WAIT).await {
            last.checkpoint = now;
            last.checkpoint_index = answer.index;
        }
    }
}

pub(crate) async fn hand_over(inner: &Inner, raft: &Raft, to: Option<u64>) {
    let until = Instant::now() + inner.timing.failover();
    if let Err(error) = step_down::hand_over(inner, raft, to, until).await {
        tracing::warn!(%error, "cannot transfer leadership to a preferred node");
    }
}

/// Finishes a membership change that a former leader left in its joint configuration, without waiting for the next
/// change.
async fn finish_change(inner: &Inner, raft: &Raft) {
    let Ok(_guard) = inner.membership_lock.try_lock() else {
        return;
    };
    match tokio::time::timeout(PROPOSE_WAIT, members::finish(raft)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "membership change is still in joint consensus"),
        Err(_) => tracing::debug!("still in joint consensus: no quorum in time"),
    }
}
