//! The meaning of a `rotation_schedule`, in UTC.
//!
//! A text that Vault accepts means what it means there. The other texts that `croner` accepts, such as those with `L` or
//! `#`, keep that library's meaning, which earlier releases gave to all texts.

use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime, Utc};
use std::str::FromStr as _;

/// The longest time between two matching days is that between the leap years around 2100.
const SEARCHED_DAYS: usize = 9 * 366;
/// In this time, each day of the month falls on each day of the week.
const COMPARED_DAYS: usize = 3 * 366;
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const FORM: &str = "must have the form of cron with five fields, such as \"0 3 * * SAT\"";
const VALUES: &str = "has a value, range or step that cron does not allow: the fields are minute (0-59), hour (0-23), day (1-31), month (1-12) and weekday (0-7), and a range must ascend";

pub(super) enum Cron {
    Vault(VaultCron),
    Extended(Box<croner::Cron>),
}

impl Cron {
    /// The error completes a sentence about the field.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut fields: Vec<&str> = text.split_whitespace().collect();
        let first = fields.first().copied().unwrap_or_default();
        if let Some(zone) = first.strip_prefix("CRON_TZ=").or(first.strip_prefix("TZ=")) {
            if !["", "UTC", "GMT"].contains(&zone.trim_start_matches("Etc/")) {
                return Err(
                    "has a time zone; unlike Vault, Holdfast has schedules only in UTC: remove the zone, and convert the hours",
                );
            }
            fields.remove(0);
        }
        let fields: [&str; 5] = fields.try_into().map_err(|_| FORM)?;
        if let Some(cron) = VaultCron::parse(fields) {
            return Ok(Self::Vault(cron));
        }
        let extended = croner::Cron::from_str(text).map_err(|_| VALUES)?;
        Ok(Self::Extended(Box::new(extended)))
    }

    /// The first scheduled time after this one.
    pub(super) fn next(&self, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
        match self {
            Self::Vault(cron) => cron.next(after),
            Self::Extended(cron) => cron.find_next_occurrence(&after, false).ok(),
        }
    }

    /// Whether it names a date that exists.
    pub(super) fn is_possible(&self) -> bool {
        self.next(DateTime::UNIX_EPOCH).is_some()
    }

    /// Whether earlier releases refuse the text of this schedule, or give it other times.
    pub(super) fn differs_from_earlier(&self, text: &str) -> bool {
        let Self::Vault(own) = self else {
            return false;
        };
        let (Ok(earlier), 5) = (croner::Cron::from_str(text), text.split_whitespace().count())
        else {
            return true;
        };
        let (pattern, time) = (&earlier.pattern, own.times().next().unwrap_or_default());
        let mut days = DateTime::UNIX_EPOCH.date_naive().iter_days().take(COMPARED_DAYS);
        let had_day = |day: NaiveDate| earlier.is_time_matching(&day.and_time(time).and_utc()).ok();
        (0..60).any(|minute| pattern.minute_match(minute).ok() != Some(own.minutes.has(minute)))
            || (0..24).any(|hour| pattern.hour_match(hour).ok() != Some(own.hours.has(hour)))
            || days.any(|day| had_day(day) != Some(own.has_day(day)))
    }
}

/// A schedule as Vault's library, `robfig/cron`, reads it.
pub(super) struct VaultCron {
    minutes: CronValues,
    hours: CronValues,
    days: CronValues,
    months: CronValues,
    weekdays: CronValues,
}

impl VaultCron {
    fn parse([minutes, hours, days, months, weekdays]: [&str; 5]) -> Option<Self> {
        Some(Self {
            minutes: CronValues::parse(minutes, 0, 59, &[])?,
            hours: CronValues::parse(hours, 0, 23, &[])?,
            days: CronValues::parse(days, 1, 31, &[])?,
            months: CronValues::parse(months, 1, 12, &MONTHS)?,
            weekdays: CronValues::parse(weekdays, 0, 6, &WEEKDAYS)?,
        })
    }

    /// If both fields for the day restrict it, one of them is enough.
    fn has_day(&self, date: NaiveDate) -> bool {
        let by_number = self.days.has(date.day());
        let by_name = self.weekdays.has(date.weekday().num_days_from_sunday());
        let needs_both = self.days.is_wildcard || self.weekdays.is_wildcard;
        self.months.has(date.month())
            && if needs_both { by_number && by_name } else { by_number || by_name }
    }

    /// The times of a day, in order.
    fn times(&self) -> impl Iterator<Item = NaiveTime> {
        let all = (0..24 * 60_u32).map(|minutes| (minutes / 60, minutes % 60));
        all.filter(|(hour, minute)| self.hours.has(*hour) && self.minutes.has(*minute))
            .filter_map(|(hour, minute)| NaiveTime::from_hms_opt(hour, minute, 0))
    }

    fn next(&self, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let days = after.date_naive().iter_days().take(SEARCHED_DAYS);
        days.filter(|day| self.has_day(*day))
            .flat_map(|day| self.times().map(move |time| day.and_time(time).and_utc()))
            .find(|time| *time > after)
    }
}

/// The values that one field allows.
#[derive(Default)]
struct CronValues {
    bits: u64,
    /// It has `*` or `?` without a step above 1.
    is_wildcard: bool,
}

impl CronValues {
    /// `names` stand for the values from `min` on.
    fn parse(field: &str, min: usize, max: usize, names: &[&str]) -> Option<Self> {
        let value = |text: &str| {
            let named = names.iter().position(|name| name.eq_ignore_ascii_case(text));
            named.map(|at| min + at).or_else(|| text.parse().ok())
        };
        let mut values = Self::default();
        for part in field.split(',').filter(|part| !part.is_empty()) {
            let (range, step) = match part.split_once('/') {
                Some((range, step)) => (range, Some(step.parse::<usize>().ok()?)),
                None => (part, None),
            };
            let is_all = matches!(range.split('-').next(), Some("*" | "?"));
            let (first, last) = match range.split_once('-') {
                _ if is_all => (min, max),
                Some((first, last)) => (value(first)?, value(last)?),
                None if step.is_some() => (value(range)?, max),
                None => (value(range)?, value(range)?),
            };
            let step = step.unwrap_or(1);
            if first < min || last > max || first > last || step == 0 {
                return None;
            }
            values.is_wildcard |= is_all && step == 1;
            for one in (first..=last).step_by(step) {
                values.bits |= 1 << one;
            }
        }
        (values.bits != 0).then_some(values)
    }

    const fn has(&self, value: u32) -> bool {
        self.bits & (1 << value) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a schedule, and what `robfig/cron` 3.0.1 gives with Vault's options: the minutes between the next ten
    /// times, from 2027-12-30 22:47 on.
    const OF_VAULT: &str = include_str!("cron_times.txt");

    #[test]
    fn next_times_are_those_of_vault() {
        for line in OF_VAULT.lines() {
            let (text, expected) = line.split_once(" => ").unwrap();
            let cron = Cron::parse(text).unwrap();
            let mut time: DateTime<Utc> = "2027-12-30T22:47:00Z".parse().unwrap();
            for minutes in expected.split(' ') {
                let next = cron.next(time).unwrap();
                assert_eq!((next - time).num_minutes().to_string(), minutes, "{text}");
                time = next;
            }
        }
    }

    #[test]
    fn texts_that_earlier_releases_read_differently_are_known() {
        for (text, differs) in [
            ("0 3 */1 * SAT", true),
            ("0 3 1 * */1", true),
            ("0 0/6 * * *", true),
            ("TZ=UTC 0 3 * * *", true),
            ("0 3 * * SAT", false),
            ("*/15 1-5 1,15 * MON", false),
            ("0 3 */2 * SAT", false),
            ("0 3 L * *", false),
            ("0 3 * * 7", false),
        ] {
            let cron = Cron::parse(text).unwrap();
            assert!(cron.is_possible(), "{text}");
            assert_eq!(cron.differs_from_earlier(text), differs, "{text}");
        }
    }

    #[test]
    fn malformed_and_impossible_schedules_are_recognized() {
        for text in [
            "",
            "@daily",
            "0 0 * * * *",
            "60 * * * *",
            "*/0 * * * *",
            "0 0 0 * *",
            "TZ=Asia/Tokyo 0 3 * * *",
        ] {
            assert!(Cron::parse(text).is_err(), "{text}");
        }
        for text in ["61 * * * *", "0 0 * * FRI-MON", "0 0 * * 1#6"] {
            assert_eq!(Cron::parse(text).err(), Some(VALUES), "{text}");
        }
        for text in ["0 0 30 2 *", "0 0 31 4,6,9,11 ?", "0 0 30-31 feb */1"] {
            assert!(!Cron::parse(text).unwrap().is_possible(), "{text}");
        }
    }
}
