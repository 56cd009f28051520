//! Converts between cluster time and dates, and remembers large jumps of either.
//!
//! Cluster time never goes back, so that nothing that has expired returns. Wall clocks do when they
//! are corrected. The difference is the *offset*: a date is cluster time minus the offset that was in
//! force at that time.

use crate::replica::{StorageFault, View};
use crate::row::SystemKey;
use holdfast_types::Date;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// Maximum number of clock corrections that the cluster remembers. Beyond it, the one that was in
/// force for the shortest time is forgotten, and dates of that time are shown without it.
const OFFSETS_MAX: usize = 32;
/// Largest jump of time in milliseconds that needs no confirmation.
const JUMP_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Running time in milliseconds after which a jump counts as confirmed.
const UNCONFIRMED_MS: u64 = 7 * JUMP_MS_MAX;
/// A longer time in milliseconds between two log entries is not running time.
pub(crate) const PAUSE_MS: u64 = 60_000;
/// A restore adds no offset for a smaller difference in milliseconds, which the leader slews away.
const SLEWED_MS: u64 = 2_000;

/// The row [`SystemKey::Calendar`]. Without it, dates equal cluster time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    /// Each offset in milliseconds with the cluster time from which it applies, oldest first.
    offsets: Vec<(u64, i64)>,
    jump: Option<TimeJump>,
    /// Writing the row moves cluster time forward to this.
    pub(crate) not_before_ms: u64,
}

/// Jumps of over a day that nobody has confirmed. They may come from wrong clocks, so nothing is
/// deleted for its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeJump {
    /// Size of the last one in milliseconds; negative if dates went back.
    pub by_ms: i64,
    /// Cluster time before the first one.
    pub from_ms: u64,
    /// Cluster time at which they count as confirmed.
    pub until_ms: u64,
}

impl Calendar {
    /// The default.
    pub const EMPTY: Self = Self { offsets: Vec::new(), jump: None, not_before_ms: 0 };

    /// The calendar of a view.
    pub fn of(view: &(impl View + ?Sized)) -> Result<Self, StorageFault> {
        let row = view.get(&SystemKey::Calendar.to_bytes())?;
        row.map_or_else(|| Ok(Self::default()), |row| Ok(Self::decode(&row.value)?.0))
    }

    /// Decodes a calendar, and returns the bytes after it.
    pub fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), StorageFault> {
        let rest = bytes.strip_prefix(&[VERSION]).unwrap_or_default();
        postcard::take_from_bytes(rest)
            .map_err(|why| StorageFault(format!("the calendar does not decode: {why}")))
    }

    /// The value of the row.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![VERSION])
            .expect("plain data that postcard can encode")
    }

    /// The current offset: cluster time minus the date, in milliseconds.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        self.offsets.last().map_or(0, |(_, offset_ms)| *offset_ms)
    }

    /// The cluster time of the last change of the offset; 0 if there was none.
    #[must_use]
    pub fn changed_ms(&self) -> u64 {
        self.offsets.last().map_or(0, |(from_ms, _)| *from_ms)
    }

    /// The date of a timestamp or a deadline.
    #[must_use]
    pub fn date(&self, time_ms: u64) -> Date {
        let in_force = self.offsets.iter().rfind(|(from_ms, _)| *from_ms <= time_ms);
        Date::from_unix_ms(
            time_ms.saturating_sub_signed(in_force.map_or(0, |(_, offset_ms)| *offset_ms)),
        )
    }

    /// The latest cluster time with this date. For a date that a correction skipped, the time of
    /// that correction.
    #[must_use]
    pub fn time_ms(&self, date: Date) -> u64 {
        let (mut until_ms, mut skipped_at) = (u64::MAX, None);
        for (from_ms, offset_ms) in self.offsets.iter().rev().chain(&[(0, 0)]) {
            match date.unix_ms().saturating_add_signed(*offset_ms) {
                time_ms if time_ms >= until_ms => skipped_at = skipped_at.or(Some(until_ms)),
                time_ms if time_ms >= *from_ms => return time_ms,
                _ => {}
            }
            until_ms = *from_ms;
        }
        skipped_at.expect("the first span begins at 0")
    }

    /// The cluster time that a wall clock indicates now.
    #[must_use]
    pub fn indicated_ms(&self, wall: Date) -> u64 {
        wall.unix_ms().saturating_add_signed(self.offset_ms())
    }

    /// The jumps that are unconfirmed at this cluster time.
    #[must_use]
    pub fn unconfirmed_jump(&self, now_ms: u64) -> Option<TimeJump> {
        self.jump.filter(|jump| now_ms < jump.until_ms)
    }

    /// Confirms all jumps.
    pub const fn confirm(&mut self) {
        self.jump = None;
    }

    /// Records that the wall clocks show `date` at `now_ms`.
    pub fn correct(&mut self, now_ms: u64, date: Date) {
        self.note_jump((now_ms, now_ms), date.ms_after(self.date(now_ms)));
        self.add_offset(now_ms, date);
    }

    /// Makes a snapshot's calendar that of the cluster that restores it at `date`. Cluster time moves
    /// to `earliest_ms`, or further so that the snapshot's age counts toward its deadlines. That
    /// age is a jump, unless the cluster has run until `known`.
    pub fn continue_at(
        &mut self,
        snapshot_ms: u64,
        earliest_ms: u64,
        date: Date,
        known: Option<Date>,
    ) {
        let indicated_ms = self.indicated_ms(date);
        self.not_before_ms = indicated_ms.max(snapshot_ms).max(earliest_ms);
        self.note_jump(
            (snapshot_ms, self.not_before_ms),
            date.ms_after(known.unwrap_or_else(|| self.date(snapshot_ms))),
        );
        if self.not_before_ms - indicated_ms > SLEWED_MS {
            self.add_offset(self.not_before_ms, date);
        }
    }

    /// Keeps the unconfirmed jump of the calendar that this one replaces at `now_ms`.
    pub fn keep_jump_of(&mut self, replaced: &Self, now_ms: u64) {
        let mut replaced = replaced.clone();
        replaced.note_jump((now_ms, self.not_before_ms.max(now_ms)), 0);
        self.jump = self.jump.or(replaced.jump);
    }

    /// Records that cluster time skips a span in which the cluster did not run, and that dates move by `by_ms`.
    pub(crate) fn note_jump(&mut self, (from_ms, to_ms): (u64, u64), by_ms: i64) {
        let earlier = self.unconfirmed_jump(from_ms);
        self.jump = if by_ms.unsigned_abs() > JUMP_MS_MAX {
            Some(TimeJump {
                by_ms,
                from_ms: earlier.map_or(from_ms.saturating_sub(1), |jump| jump.from_ms),
                until_ms: to_ms.saturating_add(UNCONFIRMED_MS),
            })
        } else {
            earlier.map(|jump| TimeJump {
                until_ms: jump.until_ms.saturating_add(to_ms - from_ms),
                ..jump
            })
        };
    }

    fn add_offset(&mut self, now_ms: u64, date: Date) {
        self.offsets.retain(|(from_ms, _)| *from_ms < now_ms);
        self.offsets.push((now_ms, now_ms.wrapping_sub(date.unix_ms()).cast_signed()));
        self.not_before_ms = now_ms;
        if self.offsets.len() > OFFSETS_MAX {
            let span = |at: &usize| self.offsets[at + 1].0.saturating_sub(self.offsets[*at].0);
            let shortest = (0..OFFSETS_MAX).min_by_key(span).expect("the range is not empty");
            self.offsets.remove(shortest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = JUMP_MS_MAX;

    fn day(number: u64) -> Date {
        Date::from_unix_ms(number * DAY)
    }

    #[test]
    fn corrections_move_later_dates_but_not_earlier_ones() {
        let mut calendar = Calendar::default();
        calendar.correct(130 * DAY, day(100));
        calendar.correct(140 * DAY, day(200));
        for (time, date) in [(0, 0), (90, 90), (131, 101), (145, 205)] {
            assert_eq!(calendar.date(time * DAY), day(date));
            assert_eq!(calendar.time_ms(day(date)), time * DAY);
        }
        assert_eq!(calendar.time_ms(day(150)), 140 * DAY, "a skipped date");
        assert_eq!(calendar.time_ms(day(120)), 120 * DAY, "it was not always skipped");
        for flap in 0..100 {
            calendar.correct(150 * DAY + flap, day(300 + flap));
        }
        assert_eq!(calendar.offsets.len(), OFFSETS_MAX);
        assert_eq!(calendar.date(131 * DAY), day(101));
        assert_eq!(calendar.date(150 * DAY + 99), day(399));
    }

    #[test]
    fn jump_is_unconfirmed_for_seven_running_days() {
        let mut calendar = Calendar::default();
        let mut skip = |from: u64, to: u64| {
            calendar.note_jump((from * DAY, to * DAY), day(to).ms_after(day(from)));
            calendar
                .unconfirmed_jump(to * DAY)
                .map(|jump| (jump.from_ms.div_ceil(DAY), jump.until_ms / DAY))
        };
        assert_eq!(skip(1, 2), None);
        assert_eq!(skip(10, 40), Some((10, 47)));
        assert_eq!(skip(41, 42), Some((10, 48)));
        assert_eq!(skip(43, 90), Some((10, 97)));
        assert_eq!(skip(97, 98), None);
    }

    #[test]
    fn restore_continues_at_the_latest_time_with_the_right_date() {
        for (own, today, expected) in [(0, 105, 135), (500, 105, 500), (0, 50, 131)] {
            let mut calendar = Calendar::default();
            calendar.correct(130 * DAY, day(100));
            calendar.confirm();
            calendar.continue_at(131 * DAY, own * DAY, day(today), (own > 0).then(|| day(today)));
            assert_eq!(calendar.unconfirmed_jump(expected * DAY).is_some(), own == 0);
            assert_eq!(calendar.not_before_ms, expected * DAY);
            assert_eq!(calendar.date(expected * DAY), day(today));
        }
    }

    #[test]
    fn encoding_is_stable() {
        let mut calendar = Calendar::default();
        calendar.correct(5, day(2));
        let bytes = hex::decode("010105f5dfe5a40101f6dfe5a401048588b2a00205").unwrap();
        assert_eq!(hex::encode(calendar.encode()), hex::encode(&bytes));
        assert_eq!(Calendar::decode(&bytes).unwrap().0, calendar);
    }
}
