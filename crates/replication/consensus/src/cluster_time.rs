//! Cluster time: what the leader stamps on proposals, and its offset from the wall clocks.
//!
//! Invariants:
//! - A stamp is never lower than an applied one.
//! - Stamps advance with the monotonic clock. They follow the wall clock plus the offset only while
//!   that is near; a lasting difference changes the offset instead.
//! - Time jumps only to count a shutdown of all nodes, when the first one is unsealed. A process
//!   that knows the time since then has *resumed*, and passes it on in its answers to pings.

use crate::clock::ClockCheck;
use crate::gossip::ANSWER_AGE_MAX;
use crate::inner::{Inner, leadership};
use crate::raft_types::Raft;
use crate::timing::millis;
use crate::{records, status};
use holdfast_machine::{Calendar, FormatGate, StorageFault, SystemKey, View as _};
use holdfast_types::Date;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How long the wall clocks must keep one distance from cluster time before dates follow them.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// While no offset can be stored, stamps catch up with the wall clock at this multiple of real speed.
const CATCH_UP_FACTOR: u32 = 10;
/// Stamps that wait for the wall clock lose one part in this many.
const SLEW_PARTS: u32 = 10;

/// Cluster time as this process knows it between log entries. Each `now` is a reading of
/// [`crate::Host::lease_clock`], so a suspended machine counts as running.
#[derive(Debug, Default)]
pub(crate) struct RunningClock {
    /// A cluster time, and when it was.
    last: Option<(Duration, Duration)>,
    has_resumed: bool,
    /// The lead of the wall clock in milliseconds while it is too large, and since when.
    apart: Option<(i64, Duration)>,
}

impl RunningClock {
    fn set(&mut self, now: Duration, time_ms: u64) {
        self.last = Some((Duration::from_millis(time_ms), now));
    }

    /// The last known time and the time since then, unless the applied time is further.
    fn last_known(&self, now: Duration, applied_ms: u64) -> (Duration, Duration) {
        let applied = Duration::from_millis(applied_ms);
        self.last
            .map(|(time, at)| (time, now.saturating_sub(at)))
            .filter(|(time, elapsed)| *time + *elapsed >= applied)
            .unwrap_or((applied, Duration::ZERO))
    }

    fn time_ms(&self, now: Duration, applied_ms: u64) -> u64 {
        let (time, elapsed) = self.last_known(now, applied_ms);
        millis(time + elapsed)
    }

    fn stamp(&mut self, sample: &TimeSample, tolerance: Duration) -> u64 {
        let (time, elapsed) = self.last_known(sample.now, sample.applied_ms);
        let indicated = Duration::from_millis(sample.indicated_ms());
        let slowest = time + elapsed - elapsed / SLEW_PARTS;
        let next = if indicated.abs_diff(time + elapsed) <= tolerance {
            indicated.max(slowest)
        } else if sample.has_offsets || !self.has_resumed {
            time + elapsed
        } else {
            indicated.clamp(slowest, time + elapsed * CATCH_UP_FACTOR)
        };
        self.last = Some((next, sample.now));
        millis(next).max(sample.applied_ms)
    }

    /// Whether the wall clock has kept its distance for [`SETTLE_TIME`].
    fn stays_apart(&mut self, sample: &TimeSample, tolerance: Duration) -> bool {
        let time_ms = self.time_ms(sample.now, sample.applied_ms);
        let lead_ms = sample.wall.ms_after(sample.calendar.date(time_ms));
        let is_near = |other_ms: i64| lead_ms.abs_diff(other_ms) <= millis(tolerance);
        let same = self.apart.filter(|(known_ms, _)| is_near(*known_ms));
        self.apart = (!is_near(0)).then(|| same.unwrap_or((lead_ms, sample.now)));
        self.apart.is_some_and(|(_, since)| sample.now >= since + SETTLE_TIME)
    }
}

/// This node's clocks and applied state at one moment.
struct TimeSample {
    now: Duration,
    wall: Date,
    applied_ms: u64,
    calendar: Calendar,
    has_offsets: bool,
}

impl TimeSample {
    fn take(inner: &Inner) -> Result<Self, StorageFault> {
        let view = inner.state.view();
        Ok(Self {
            applied_ms: view.position().time_ms,
            calendar: Calendar::of(&view)?,
            has_offsets: FormatGate::CALENDAR.is_open_at(view.format()?),
            now: inner.link.leases.now(),
            wall: trusted_wall(inner),
        })
    }

    fn indicated_ms(&self) -> u64 {
        self.calendar.indicated_ms(self.wall)
    }
}

/// The wall clock, without the steps that no majority has made.
pub(crate) fn trusted_wall(inner: &Inner) -> Date {
    let trusted = inner.clock_check.lock().trusted;
    Date::from_unix_ms(trusted.time_ms(Instant::now(), inner.clock.now_ms(), inner.clock_skew_max))
}

/// An older version neither waits for the jump nor reports the time.
fn has_older_peer(inner: &Inner) -> bool {
    let mut views = inner.members().into_keys().filter_map(|id| inner.peers.get(id));
    views.any(|view| !FormatGate::CALENDAR.is_open_at(view.newest_format))
}

/// Whether the leader's next stamp counts the time for which the cluster was shut down.
pub(crate) fn must_resume(inner: &Inner) -> bool {
    if inner.running_clock.lock().has_resumed {
        return false;
    }
    let mut views = inner.members().into_keys().filter_map(|id| inner.peers.get(id));
    inner.unsealed.load(Ordering::Relaxed)
        || views.any(|view| view.unsealed)
        || has_older_peer(inner)
}

/// Until then, a leader may lack the latest time and offset.
fn has_applied_own_term(raft: &Raft) -> bool {
    let watched = raft.metrics();
    let metrics = watched.borrow_watched();
    metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term)
}

/// The leader's next stamp; `None` if it cannot tell yet.
pub(crate) fn stamp(inner: &Inner, raft: &Raft) -> Option<u64> {
    let resumes = must_resume(inner);
    let may_jump = resumes || inner.state.applied().position.time_ms == 0;
    if may_jump && !has_applied_own_term(raft) {
        return None;
    }
    // The store stops the node after a fault.
    let sample = TimeSample::take(inner).ok()?;
    let mut clock = inner.running_clock.lock();
    if (resumes || sample.applied_ms == 0) && !clock.has_resumed {
        let time_ms = clock.time_ms(sample.now, sample.applied_ms);
        clock.set(sample.now, time_ms.max(sample.indicated_ms()));
        clock.has_resumed = resumes;
    }
    Some(clock.stamp(&sample, inner.clock_skew_max))
}

/// The time for an answer to a ping; 0 unless this process has resumed.
pub(crate) fn reported_ms(inner: &Inner) -> u64 {
    let applied_ms = inner.state.applied().position.time_ms;
    let clock = inner.running_clock.lock();
    if clock.has_resumed { clock.time_ms(inner.link.leases.now(), applied_ms) } else { 0 }
}

/// Takes the time that the leader has reported, or any member if this process has not resumed.
pub(crate) fn adopt(inner: &Inner, time_ms: u64, is_leader: bool, round_trip: Duration) {
    let tolerance = inner.clock_skew_max;
    // A machine that was frozen has missed time.
    let is_current =
        time_ms.saturating_add(millis(tolerance)) >= inner.state.applied().position.time_ms;
    let mut clock = inner.running_clock.lock();
    if time_ms > 0 && is_current && round_trip < tolerance / 2 && (is_leader || !clock.has_resumed)
    {
        clock.set(inner.link.leases.now(), time_ms);
        clock.has_resumed = true;
    }
}

/// See [`holdfast_machine::Replica::time_lag_ms`].
pub(crate) fn lag_ms(inner: &Inner) -> u64 {
    if inner.has_current_time.load(Ordering::Acquire) {
        return 0;
    }
    let Ok(sample) = TimeSample::take(inner) else {
        return u64::MAX;
    };
    let resumed_ms = Some(reported_ms(inner)).filter(|time_ms| *time_ms > 0);
    let lag_ms =
        resumed_ms.unwrap_or_else(|| sample.indicated_ms()).saturating_sub(sample.applied_ms);
    if lag_ms <= millis(inner.clock_skew_max) {
        inner.has_current_time.store(resumed_ms.is_some(), Ordering::Release);
        return 0;
    }
    if has_older_peer(inner) { 0 } else { lag_ms }
}

/// Whether this node is the only voter, and no peer could confirm a step of its clock.
fn is_alone(inner: &Inner, raft: &Raft) -> bool {
    let now = leadership(raft);
    now.leads
        && now.sole_voter
        && inner.peers.all().values().all(|view| view.answered_at.elapsed() >= ANSWER_AGE_MAX)
}

/// Compares the clocks, on every node. Returns whether a leader should [`correct_offset`].
pub(crate) fn observe(inner: &Inner, raft: &Raft) -> bool {
    if is_alone(inner, raft) {
        *inner.clock_check.lock() = ClockCheck::default();
    }
    // Time passes without a quorum, but no entry records it.
    if status::staleness(inner).is_none_or(|age| age > inner.clock_skew_max / 2) {
        inner.has_current_time.store(false, Ordering::Release);
    }
    TimeSample::take(inner).is_ok_and(|sample| {
        let mut clock = inner.running_clock.lock();
        clock.stays_apart(&sample, inner.clock_skew_max) && clock.has_resumed && sample.has_offsets
    })
}

/// Makes dates follow the wall clocks, if those agree with each other.
pub(crate) async fn correct_offset(inner: &Inner, raft: &Raft) -> Result<(), StorageFault> {
    let is_outvoted = inner.clock_check.lock().has_no_better_voter;
    if !(is_outvoted || inner.clock_agrees() == Some(true) || is_alone(inner, raft))
        || !has_applied_own_term(raft)
    {
        return Ok(());
    }
    let replaces = inner.state.view().written_at(&SystemKey::Calendar.to_bytes())?;
    let TimeSample { mut calendar, wall, .. } = TimeSample::take(inner)?;
    let now_ms = reported_ms(inner);
    let by_ms = wall.ms_after(calendar.date(now_ms));
    tracing::warn!(by_ms, "the clocks were changed; correcting the cluster's dates");
    calendar.correct(now_ms, wall);
    records::put_row(inner, SystemKey::Calendar, replaces, calendar.encode()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_000_000_000;

    /// Steps the wall clock, and stamps for 20 s. Returns how far stamps advance, and when the offset is due.
    fn after_step(step_ms: i64, has_offsets: bool) -> (u64, Option<u64>) {
        let mut clock = RunningClock { has_resumed: true, ..RunningClock::default() };
        clock.set(Duration::ZERO, START_MS);
        let (mut applied_ms, mut due, tolerance) = (START_MS, None, Duration::from_secs(5));
        for now in (0..=80_000).map(|count| Duration::from_micros(count * 250)) {
            let wall = Date::from_unix_ms((START_MS + millis(now)).saturating_add_signed(step_ms));
            let sample =
                TimeSample { now, wall, applied_ms, calendar: Calendar::default(), has_offsets };
            applied_ms = clock.stamp(&sample, tolerance);
            due = due.or(clock.stays_apart(&sample, tolerance).then_some(now.as_secs()));
        }
        (applied_ms - START_MS, due)
    }

    #[test]
    fn stamps_follow_small_steps_and_leave_large_ones_to_the_offset() {
        assert_eq!(after_step(4_000, true), (24_000, None));
        assert_eq!(after_step(-1_000, true), (19_000, None));
        assert_eq!(after_step(-4_000, true), (18_000, None));
        assert_eq!(after_step(9_000_000, true), (20_000, Some(10)));
        assert_eq!(after_step(-9_000_000, true), (20_000, Some(10)));
    }

    #[test]
    fn stamps_approach_the_wall_clock_during_a_rolling_upgrade() {
        assert_eq!(after_step(9_000_000, false).0, 200_000);
        assert_eq!(after_step(-9_000_000, false).0, 18_000);
    }
}
