//! Compares this node's wall clock with its peers'.
//!
//! Invariants:
//! - A wall clock that jumped is not used until it was compared with answers that peers gave after the jump.
//! - A leader whose wall clock is too far from the time on which a majority of the members agrees stamps nothing,
//!   unless no voter has a better one. It then goes by the majority's time, or nothing would expire.

use crate::timing::millis;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// A wall clock. Tests replace it.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;
}

/// The clock of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}

#[derive(Clone, Copy, Debug)]
struct Stamped {
    ms: u64,
    at: Instant,
}

/// The last time that was found correct, extrapolated with the monotonic clock. It is stamped while the wall clock
/// differs from it and could not be compared with other clocks yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrustedTime {
    last: Option<Stamped>,
    /// A majority agreed with it. Otherwise it is the lowest clock that was seen.
    by_majority: bool,
    /// Since when the wall clock has differed from it.
    differs_since: Option<Instant>,
}

impl TrustedTime {
    /// A majority agrees with the wall clock, which shows `ms`.
    fn confirm(&mut self, at: Instant, ms: u64) {
        *self = Self { last: Some(Stamped { ms, at }), by_majority: true, differs_since: None };
    }

    /// A majority disagrees with the wall clock: the time is `ms`. The oldest of its readings was taken at `oldest`.
    fn correct(&mut self, at: Instant, ms: u64, oldest: Instant) {
        *self = Self {
            last: Some(Stamped { ms, at }),
            by_majority: true,
            differs_since: Some(self.differs_since.unwrap_or(oldest)),
        };
    }

    /// There is no majority, and the lowest clock shows `ms`. It is taken if it agrees with the trusted time, or if it
    /// is lower and no majority ever agreed with the trusted time.
    fn set_lowest(&mut self, at: Instant, ms: u64, tolerance: Duration) {
        let trusted = self.time_ms(at, ms, tolerance);
        if ms == trusted || (ms < trusted && !self.by_majority) {
            self.last = Some(Stamped { ms, at });
        }
    }

    /// Compares the wall clock, which shows `ms`, with the trusted time. Returns since when they differ, if they do.
    fn compare(&mut self, now: Instant, ms: u64, tolerance: Duration) -> Option<Instant> {
        let differs = self.time_ms(now, ms, tolerance) != ms;
        self.differs_since = differs.then(|| self.differs_since.unwrap_or(now));
        self.differs_since
    }

    /// The time to stamp at `now`, when the wall clock shows `wall_ms`: the wall clock if it agrees with the trusted
    /// time.
    pub(crate) fn time_ms(&self, now: Instant, wall_ms: u64, tolerance: Duration) -> u64 {
        let Some(last) = self.last else {
            return wall_ms;
        };
        let expected = last.ms.saturating_add(millis(now.saturating_duration_since(last.at)));
        if wall_ms.abs_diff(expected) > millis(tolerance) { expected } else { wall_ms }
    }
}

/// The result of comparing this node's clock with its peers'.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockCheck {
    /// This node's clock is too far from the time on which a majority agrees.
    pub(crate) is_wrong: bool,
    /// By how many milliseconds it is ahead then; otherwise 0.
    pub(crate) error_ms: i64,
    /// It is wrong, and so are those of all other voters that answer: non-voters are the majority.
    pub(crate) has_no_better_voter: bool,
    /// A majority agreed on the time at least once.
    had_majority: bool,
    /// When the first peer's clock was compared.
    pub(crate) first_at: Option<Instant>,
    /// The time to stamp.
    pub(crate) trusted: TrustedTime,
}

/// What is wrong with the clocks, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClockError {
    /// This node's clock is wrong, by so many milliseconds; positive if it is ahead.
    #[error("this node's clock differs from the majority's by {0} ms: correct it")]
    Wrong(i64),
    /// A peer's clock differs from this node's by so many milliseconds, and there is no majority.
    #[error(
        "a peer's clock differs from this node's by {0} ms, and too few nodes agree to tell which one is wrong"
    )]
    Disputed(u64),
}

/// A peer's clock: when it was read, and its lead over this node's clock in milliseconds.
pub(crate) type Reading = (Instant, i64);

impl ClockCheck {
    /// How long to wait for a majority after the first peer has answered. The other peers may be down.
    const MAJORITY_WAIT: Duration = Duration::from_millis(500);

    pub(crate) const fn must_hand_over(&self) -> bool {
        self.is_wrong && !self.has_no_better_voter
    }

    pub(crate) fn may_stamp(&self, sole_voter: bool) -> bool {
        let waited = self.first_at.is_some_and(|at| at.elapsed() >= Self::MAJORITY_WAIT);
        !self.must_hand_over() && (sole_voter || self.had_majority || waited)
    }

    /// Compares the wall clock, which shows `wall_ms`, with the peers' clocks. Returns what is wrong, if anything.
    ///
    /// After a jump of the wall clock, only readings taken since the jump was seen are used. An older reading may come
    /// from a peer whose clock was wrong then and is right now. Two clocks that are wrong one after the other would
    /// confirm each other.
    pub(crate) fn update(
        &mut self,
        (now, wall_ms): (Instant, u64),
        readings: &[Reading],
        members: usize,
        tolerance: Duration,
    ) -> Option<ClockError> {
        let limit = i64::try_from(tolerance.as_millis()).unwrap_or(i64::MAX);
        let differs_since = self.trusted.compare(now, wall_ms, tolerance);
        let (read_at, skews): (Vec<Instant>, Vec<i64>) = readings
            .iter()
            .filter(|(read_at, _)| differs_since.is_none_or(|since| *read_at >= since))
            .copied()
            .unzip();
        let oldest = read_at.into_iter().min().unwrap_or(now);
        let skew = skew_from_median(&skews, members, limit);
        let wrong_by = skew.filter(|skew| skew.abs() > limit);
        self.is_wrong = wrong_by.is_some();
        self.error_ms = wrong_by.unwrap_or(0);
        self.first_at.get_or_insert(now);
        if skew.is_some() {
            self.had_majority = true;
            if let Some(wrong_by) = wrong_by {
                let correct_ms = wall_ms.saturating_add_signed(wrong_by.saturating_neg());
                self.trusted.correct(now, correct_ms, oldest);
            } else {
                self.trusted.confirm(now, wall_ms);
            }
            wrong_by.map(ClockError::Wrong)
        } else {
            // No majority shows which clock is wrong. If time runs late, things expire late; if it runs ahead, they are
            // gone for good. So the trusted time goes on, or else the lowest clock counts.
            let lowest = skews.iter().copied().min().filter(|skew| *skew < -limit);
            let lowest_ms = wall_ms.saturating_add_signed(lowest.unwrap_or(0));
            self.trusted.set_lowest(now, lowest_ms, tolerance);
            if lowest.is_some() && !self.trusted.by_majority {
                // The wall clock has not jumped, it was never confirmed: the present readings stay valid.
                self.trusted.differs_since.get_or_insert(oldest);
            }
            let farthest = skews.iter().map(|skew| skew.unsigned_abs()).max();
            farthest.filter(|apart| *apart > limit.unsigned_abs()).map(ClockError::Disputed)
        }
    }
}

/// How far this node's clock is ahead of the median of all known clocks, including its own.
///
/// `None` unless a majority of the *members* agrees within `limit` milliseconds of the median. A majority of the clocks
/// that were read would not do: two wrong clocks could outvote the right one, or one of them could be the median.
fn skew_from_median(peers: &[i64], members: usize, limit: i64) -> Option<i64> {
    let mut all: Vec<i64> = peers.iter().copied().chain([0]).collect();
    all.sort_unstable();
    // Of the two medians of an even number, the one nearer to this node's clock is used.
    let (low, high) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
    let median = if low.abs() <= high.abs() { low } else { high };
    let agree = all.iter().filter(|skew| skew.abs_diff(median) <= limit.unsigned_abs());
    (!peers.is_empty() && agree.count() * 2 > members).then_some(-median)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_jump_is_ignored_until_confirmed() {
        let (start, tolerance) = (Instant::now(), Duration::from_secs(5));
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut trusted = TrustedTime::default();
        assert_eq!(trusted.time_ms(start, 7, tolerance), 7, "no trusted time yet");
        trusted.confirm(start, 1_000_000);
        assert_eq!(trusted.time_ms(after(2), 1_003_000, tolerance), 1_003_000);
        for jumped in [9_000_000, 0] {
            assert_eq!(trusted.time_ms(after(2), jumped, tolerance), 1_002_000);
            trusted.set_lowest(after(2), jumped, tolerance);
            assert_eq!(trusted.time_ms(after(3), jumped, tolerance), 1_003_000);
        }
        trusted.confirm(after(4), 9_000_000);
        assert_eq!(trusted.time_ms(after(5), 9_001_000, tolerance), 9_001_000);
    }

    /// Three members. This node is disconnected while a peer's clock is wrong. Its own clock jumps after the peer's was
    /// corrected.
    #[test]
    fn readings_from_before_a_jump_do_not_confirm_it() {
        let (start, tolerance) = (Instant::now(), Duration::from_secs(5));
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut check = ClockCheck::default();
        let mut update = |ms, wall_ms, readings: &[(u64, i64)]| {
            let readings: Vec<Reading> =
                readings.iter().map(|(ms, skew)| (at(*ms), *skew)).collect();
            let error = check.update((at(ms), wall_ms), &readings, 3, tolerance);
            let stamped = check.trusted.time_ms(at(ms), wall_ms, tolerance);
            (error, stamped)
        };
        assert_eq!(update(0, 1_000_000, &[(0, 9_000_000), (0, 1)]), (None, 1_000_000));
        // Ahead by 5 000 s: between the peer that was 9 000 s ahead and the correct one.
        let old = (0, 4_000_000);
        let disputed = Some(ClockError::Disputed(5_000_000));
        assert_eq!(update(1_000, 6_001_000, &[old, (1_000, -5_000_000)]), (disputed, 1_001_000));
        let right = (1_500, -5_000_000);
        assert_eq!(update(1_600, 6_001_600, &[old, right]), (disputed, 1_001_600));
        let both = [(1_900, -5_000_001), right];
        let wrong = Some(ClockError::Wrong(5_000_000));
        assert_eq!(update(2_000, 6_002_000, &both), (wrong, 1_002_000));
        // The other clocks follow, so the jump was right.
        let both = [(2_500, 2), (2_600, 3)];
        assert_eq!(update(3_000, 6_003_000, &both), (None, 6_003_000));
    }

    /// Five members, two of them disconnected. Of the other three clocks, two are wrong in different ways, and this
    /// node's is the median.
    #[test]
    fn median_of_a_minority_does_not_confirm_a_jump() {
        let (start, tolerance) = (Instant::now(), Duration::from_secs(5));
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut check = ClockCheck::default();
        let all = [(start, 1), (start, 0), (start, 2), (start, -1)];
        assert_eq!(check.update((start, 1_000_000), &all, 5, tolerance), None);
        let others = [(at(1_000), 260_000), (at(1_000), -6_365_000)];
        let error = check.update((at(1_000), 7_366_000), &others, 5, tolerance);
        assert_eq!(error, Some(ClockError::Disputed(6_365_000)), "no majority");
        let stamped = check.trusted.time_ms(at(2_000), 7_367_000, tolerance);
        assert_eq!(stamped, 1_002_000);
    }

    /// Three members, one of them down. The other peer's clock is behind, and there is no majority. Then it is
    /// corrected, and this node's clock jumps to where the peer's was.
    #[test]
    fn disputed_reading_does_not_confirm_a_later_jump() {
        let (start, tolerance) = (Instant::now(), Duration::from_secs(5));
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut check = ClockCheck::default();
        let all = [(start, 0), (start, 0)];
        assert_eq!(check.update((start, 9_000_000), &all, 3, tolerance), None);
        let behind = [(at(1_000), -7_200_000)];
        let error = check.update((at(1_000), 9_001_000), &behind, 3, tolerance);
        assert_eq!(error, Some(ClockError::Disputed(7_200_000)));
        // The same reading again, which now agrees with this node's clock.
        let old = [(at(1_000), 0)];
        check.update((at(1_500), 1_801_500), &old, 3, tolerance);
        let stamped = check.trusted.time_ms(at(1_500), 1_801_500, tolerance);
        assert_eq!(stamped, 9_001_500);
    }

    /// Five members have just started, and two of them do not answer. This node and one other are ahead. The lowest
    /// clock counts, in whatever order the answers arrive. Then all answer, and after that most are disconnected again.
    #[test]
    fn lowest_clock_counts_without_a_majority() {
        let (start, tolerance) = (Instant::now(), Duration::from_secs(5));
        let at = |ms: u64| start + Duration::from_millis(ms);
        let (ahead, right) = ((at(0), 3_600_000), (at(0), -7_200_000));
        for first in [ahead, right] {
            let mut check = ClockCheck::default();
            let mut update = |ms, readings: &[Reading]| {
                let wall_ms = 20_000_000 + ms;
                let error = check.update((at(ms), wall_ms), readings, 5, tolerance);
                let stamped = check.trusted.time_ms(at(ms), wall_ms, tolerance);
                (error, stamped)
            };
            update(0, &[first]);
            let disputed = Some(ClockError::Disputed(7_200_000));
            assert_eq!(update(100, &[ahead, right]), (disputed, 12_800_100));
            let wrong = Some(ClockError::Wrong(7_200_000));
            let later = (at(300), -7_200_000);
            let all = [later, later, later, (at(300), 3_600_000)];
            assert_eq!(update(300, &all), (wrong, 12_800_300));
            assert_eq!(update(400, &all), (wrong, 12_800_400), "unchanged");
            assert_eq!(update(500, &all[3..]).1, 12_800_500);
        }
    }

    #[test]
    fn skew_needs_a_majority_of_members() {
        let skew = |peers: &[i64], members| skew_from_median(peers, members, 5_000);
        assert_eq!(skew(&[], 1), None);
        assert_eq!(skew(&[-9_000], 2), None);
        assert_eq!(skew(&[10], 3), Some(0), "two of three agree");
        assert_eq!(skew(&[-9_000, -9_010], 3), Some(9_000));
        assert_eq!(skew(&[0, 90_000], 3), Some(0));
        assert_eq!(skew(&[9_000, 90_000], 3), None, "no two agree");
        assert_eq!(skew(&[-9_000, -9_010], 5), None, "two of five agree");
        assert_eq!(skew(&[-9_000, -9_010, -9_020], 5), Some(9_000));
        assert_eq!(skew(&[60_000, 60_000, 60_000, 0], 5), Some(-60_000));
        assert_eq!(skew(&[60_000, 60_000, 1], 4), None, "two against two");
    }
}
