//! When credentials are changed: after a period, or at scheduled times.

use super::cron::Cron;
use crate::support::fields::{duration, text};
use chrono::{DateTime, Utc};
use holdfast_contract::{Calendar, Context, Field, Fields, FormatGate, Object, Refusal, TxnError};
use holdfast_types::Date;
use serde::{Deserialize, Serialize};

/// Minimum `rotation_period` in seconds.
const PERIOD_S_MIN: u64 = 5;
/// Minimum `rotation_window` in seconds.
const WINDOW_S_MIN: u64 = 60 * 60;
/// Maximum size of a `rotation_schedule` in bytes.
const CRON_BYTES_MAX: usize = 256;
/// Precedes a stored schedule that earlier releases would read differently, to tell it from one that they stored.
const AS_VAULT: &str = "vault:";
/// Stands for schedules without a next time, such as the 30th of February, which earlier releases stored.
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1000;

pub(crate) const SCHEDULE: [Field; 3] = [
    duration("rotation_period", "Time between rotations; at least 5 seconds."),
    text("rotation_schedule", "Cron schedule of rotations in UTC, instead of a period."),
    duration(
        "rotation_window",
        "How long after a scheduled time a rotation may begin; at least an hour.",
    ),
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    period_s: u64,
    /// Scheduled times in the form of cron, perhaps after [`AS_VAULT`]; empty if the period applies.
    cron: String,
    /// How long after a scheduled time a change can begin; 0 = until the next time.
    window_s: u64,
}

impl Schedule {
    /// Changes what the fields contain.
    pub(super) fn update(&mut self, fields: &Fields) -> Result<(), Refusal> {
        let period = fields.seconds("rotation_period");
        let cron = fields.text("rotation_schedule").filter(|text| !text.is_empty());
        let window = fields.seconds("rotation_window");
        if period.is_some_and(|period| period > 0) && cron.is_some() {
            let text = "cannot be combined with rotation_period (mutually exclusive fields rotation_period and rotation_schedule were both specified)";
            return Err(Refusal::field("rotation_schedule", text));
        }
        if let Some(cron) = cron {
            let stored =
                stored_form(cron).map_err(|why| Refusal::field("rotation_schedule", why))?;
            (self.cron, self.period_s) = (stored, 0);
        } else if let Some(period) = period.filter(|period| *period > 0) {
            (self.cron, self.period_s, self.window_s) = (String::new(), period, 0);
        }
        if self.cron.is_empty() && self.period_s < PERIOD_S_MIN {
            let in_vault = match self.period_s {
                0 => "one of rotation_schedule or rotation_period must be provided",
                _ => "rotation_period must be 5 seconds or more",
            };
            let text = format!(
                "must be at least 5 seconds, unless there is a rotation_schedule ({in_vault})"
            );
            return Err(Refusal::field("rotation_period", &text));
        }
        if let Some(window) = window.filter(|window| *window > 0) {
            if self.cron.is_empty() {
                let text = "needs a rotation_schedule (rotation_window is invalid with use of rotation_period; rotation_window does not apply to period)";
                return Err(Refusal::field("rotation_window", text));
            }
            if window < WINDOW_S_MIN {
                let text = "must be at least an hour, and needs a rotation_schedule";
                return Err(Refusal::field("rotation_window", text));
            }
            self.window_s = window;
        }
        Ok(())
    }

    /// Like [`Self::update`], where a schedule is optional. Zero or an empty text removes a setting.
    pub(crate) fn update_optional(
        known: Option<Self>,
        fields: &Fields,
    ) -> Result<Option<Self>, Refusal> {
        let mut schedule = known.unwrap_or_default();
        let period = fields.seconds("rotation_period");
        let window = fields.seconds("rotation_window");
        let cron = fields.text("rotation_schedule");
        if period == Some(0) {
            schedule.period_s = 0;
        }
        if cron == Some("") {
            schedule.cron.clear();
        }
        if cron == Some("") || window == Some(0) {
            schedule.window_s = 0;
        }
        let sets_any = period > Some(0) || window > Some(0) || cron > Some("");
        if !sets_any && schedule == Self::default() {
            return Ok(None);
        }
        schedule.update(fields)?;
        Ok(Some(schedule))
    }

    fn text(&self) -> &str {
        self.cron.strip_prefix(AS_VAULT).unwrap_or(&self.cron)
    }

    /// Refuses to store a schedule that some members would misread.
    pub(crate) fn check_format(&self, ctx: &Context<'_>) -> Result<(), Refusal> {
        if self.cron.starts_with(AS_VAULT) && !ctx.txn.supports(FormatGate::VAULT_CRON)? {
            return Err(TxnError::NeedsUpgrade("rotation_schedule").into());
        }
        Ok(())
    }

    /// Says if the schedule no longer does what it did when an earlier release stored it, or never did what it says.
    pub(super) fn warning(&self) -> Option<String> {
        if self.cron.is_empty() || self.cron.starts_with(AS_VAULT) {
            return None;
        }
        let what = match Cron::parse(&self.cron) {
            Ok(cron) if cron.is_possible() && !cron.differs_from_earlier(&self.cron) => {
                return None;
            }
            Ok(cron) if cron.is_possible() => {
                "now has the meaning that it has in Vault, which gives other times than before the upgrade"
            }
            Err(_) => "is malformed, so the secret is rotated once a year",
            Ok(_) => "names no date that exists, so the secret is rotated once a year",
        };
        Some(format!("{:?} {what}", self.cron))
    }

    /// The first time for a change after the last change and not before now. Cluster time, like all times here.
    pub(super) fn next_ms(&self, calendar: &Calendar, rotated_ms: u64, now_ms: u64) -> u64 {
        if self.cron.is_empty() {
            let next_ms = rotated_ms.saturating_add(self.period_s.saturating_mul(1000));
            return next_ms.max(now_ms);
        }
        let cron = Cron::parse(self.text()).ok();
        let now = i64::try_from(calendar.date(now_ms).unix_ms())
            .ok()
            .and_then(DateTime::<Utc>::from_timestamp_millis);
        let next = cron.zip(now).and_then(|(cron, now)| {
            let next = cron.next(now)?;
            Some(
                calendar.indicated_ms(Date::from_unix_ms(next.timestamp_millis().try_into().ok()?)),
            )
        });
        next.unwrap_or_else(|| now_ms.saturating_add(YEAR_MS))
    }

    /// A planned time, or its replacement if a correction of the clocks has moved it off the cron schedule.
    pub(super) fn corrected_ms(&self, calendar: &Calendar, due_ms: u64) -> u64 {
        let changed_ms = calendar.changed_ms();
        if self.cron.is_empty()
            || !(1..due_ms).contains(&changed_ms)
            || self.next_ms(calendar, 0, due_ms.saturating_sub(1000)).abs_diff(due_ms) < 1000
        {
            return due_ms;
        }
        self.next_ms(calendar, 0, changed_ms)
    }

    /// Whether the window of a scheduled time has passed.
    pub(super) const fn is_missed(&self, due_ms: u64, now_ms: u64) -> bool {
        let window_ms = self.window_s.saturating_mul(1000);
        self.window_s > 0 && now_ms > due_ms.saturating_add(window_ms)
    }

    pub(crate) fn show(&self, data: &mut Object) {
        if self.cron.is_empty() {
            data.insert("rotation_period".to_owned(), self.period_s.into());
            return;
        }
        let cron = self.text().into();
        data.insert("rotation_schedule".to_owned(), cron);
        if self.window_s > 0 {
            data.insert("rotation_window".to_owned(), self.window_s.into());
        }
    }
}

fn stored_form(text: &str) -> Result<String, &'static str> {
    if text.len() > CRON_BYTES_MAX {
        return Err("is longer than 256 bytes");
    }
    let cron = Cron::parse(text)?;
    if !cron.is_possible() {
        return Err(
            "names no date that exists; unlike Vault, Holdfast refuses a schedule that would never rotate: correct the day or the month",
        );
    }
    let mark = if cron.differs_from_earlier(text) { AS_VAULT } else { "" };
    Ok(format!("{mark}{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_schedules_of_earlier_releases_get_a_warning() {
        let stored = |cron: String| Schedule { cron, ..Schedule::default() };
        let weekly = "0 3 */1 * SAT";
        assert!(stored(weekly.to_owned()).warning().unwrap().contains("Vault"));
        assert!(stored("0 0 30 2 *".to_owned()).warning().unwrap().contains("no date"));
        assert_eq!(stored("0 3 * * SAT".to_owned()).warning(), None);
        let rewritten = stored(stored_form(weekly).unwrap());
        assert_eq!((rewritten.warning(), rewritten.text()), (None, weekly));
        assert_eq!(stored_form("0 3 * * SAT").unwrap(), "0 3 * * SAT");
        assert!(stored_form("0 0 30 2 *").is_err() && stored_form(&rewritten.cron).is_err());
    }

    #[test]
    fn next_time_follows_period_or_cron() {
        let mut calendar = Calendar::default();
        let every = Schedule { period_s: 60, ..Schedule::default() };
        assert_eq!(every.next_ms(&calendar, 1_000, 2_000), 61_000);
        assert_eq!(every.next_ms(&calendar, 1_000, 90_000), 90_000);
        let saturday =
            Schedule { cron: "30 3 * * SAT".to_owned(), window_s: 3600, ..Schedule::default() };
        // 1970-01-03 was a Saturday.
        let first_ms = (2 * 24 * 60 + 3 * 60 + 30) * 60_000;
        assert_eq!(saturday.next_ms(&calendar, 0, 0), first_ms);
        assert_eq!(saturday.next_ms(&calendar, 0, first_ms), first_ms + 7 * 24 * 60 * 60_000);
        assert!(!saturday.is_missed(first_ms, first_ms + 3_600_000));
        assert!(saturday.is_missed(first_ms, first_ms + 3_600_001));
        calendar.correct(9_000_000, Date::from_unix_ms(0));
        for planned_ms in [first_ms, first_ms + 9_000_000] {
            assert_eq!(saturday.corrected_ms(&calendar, planned_ms), first_ms + 9_000_000);
        }
    }
}
