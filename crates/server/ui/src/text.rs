//! Times, durations and sizes for people.

use crate::browser::now_s;
use askama::filters::HtmlSafe;
use serde_json::Value as Json;
use std::fmt::{Display, Formatter, Result};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A duration in words: the largest unit, and no more precision than helps.
pub(crate) fn span(seconds: u64) -> String {
    let (count, unit) = match seconds {
        0..MINUTE => (seconds, "s"),
        MINUTE..HOUR => (seconds / MINUTE, "min"),
        HOUR..DAY => (seconds / HOUR, "h"),
        _ if seconds < 2 * DAY => (1, "day"),
        _ if seconds < 730 * DAY => (seconds / DAY, "days"),
        _ => (seconds / (365 * DAY), "years"),
    };
    format!("{count} {unit}")
}

/// A size in decimal units.
pub(crate) fn size(bytes: u64) -> String {
    let units =
        [(1_000_000_000_000, "TB"), (1_000_000_000, "GB"), (1_000_000, "MB"), (1_000, "kB")];
    let unit = units.into_iter().find(|(unit, _)| bytes >= *unit);
    match unit {
        None => format!("{bytes} B"),
        Some((unit, name)) if bytes / unit >= 100 => format!("{} {name}", bytes / unit),
        Some((unit, name)) => format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit),
    }
}

/// A value of the API as text: nothing for null, a list with one entry on each line, and JSON for the rest.
pub(crate) fn plain(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        Json::Array(items) if !items.iter().any(|item| item.is_object() || item.is_array()) => {
            items.iter().map(plain).collect::<Vec<_>>().join("\n")
        }
        Json::Object(members) if members.is_empty() => String::new(),
        _ => format!("{value:#}"),
    }
}

/// The elements of an array; none if the value is something else.
pub(crate) fn elements(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// The members of an object; none if the value is something else.
pub(crate) fn members_of(object: &Json) -> impl Iterator<Item = (&String, &Json)> + Clone {
    object.as_object().into_iter().flatten()
}

/// A duration as the API takes it. Exact, unlike [`span`].
pub(crate) fn exact_span(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0) => "0".to_owned(),
        (hours, 0, 0) => format!("{hours}h"),
        (_, _, 0) => format!("{}m", seconds / 60),
        _ => format!("{seconds}s"),
    }
}

/// A path as one word of a shell command. Names can contain characters that would start other commands.
pub(crate) fn shell_word(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./@".contains(&byte);
    if path.bytes().all(is_plain) {
        return path.to_owned();
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// A point in time, shown relative to now. The exact time is in a tooltip.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct When(OffsetDateTime);

impl When {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        OffsetDateTime::parse(text, &Rfc3339).ok().map(Self)
    }

    pub(crate) fn from_unix(seconds: i64) -> Option<Self> {
        OffsetDateTime::from_unix_timestamp(seconds).ok().map(Self)
    }

    /// Seconds from now; negative in the past.
    pub(crate) fn seconds_left(self) -> i64 {
        self.0.unix_timestamp() - i64::try_from(now_s()).unwrap_or(i64::MAX)
    }
}

impl Display for When {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let exact = self.0.replace_nanosecond(0).unwrap_or(self.0);
        let exact = exact.format(&Rfc3339).unwrap_or_default();
        let shown = exact.replace('T', " ").replace('Z', " UTC");
        let left = self.seconds_left();
        let words = match left {
            -9..=0 => "just now".to_owned(),
            1.. => format!("in {}", span(left.unsigned_abs())),
            _ => format!("{} ago", span(left.unsigned_abs())),
        };
        write!(f, "<time datetime=\"{exact}\" title=\"{shown}\">{words}</time>")
    }
}

/// Contains only what is written above.
impl HtmlSafe for When {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_are_short() {
        for (seconds, shown) in [
            (5, "5 s"),
            (90, "1 min"),
            (7200, "2 h"),
            (DAY, "1 day"),
            (40 * DAY, "40 days"),
            (800 * DAY, "2 years"),
        ] {
            assert_eq!(span(seconds), shown);
        }
        for (bytes, shown) in [
            (12, "12 B"),
            (1_500, "1.5 kB"),
            (39_535_968_256, "39.5 GB"),
            (270_553_174_016, "270 GB"),
        ] {
            assert_eq!(size(bytes), shown);
        }
    }

    #[test]
    fn time_is_shown_relative_to_now() {
        let at = |offset: i64| {
            When::from_unix(i64::try_from(now_s()).unwrap() + offset).unwrap().to_string()
        };
        assert!(at(-7300).ends_with(">2 h ago</time>"), "{}", at(-7300));
        assert!(at(7300).ends_with(">in 2 h</time>"), "{}", at(7300));
        assert!(When::parse("soon").is_none());
    }
}
