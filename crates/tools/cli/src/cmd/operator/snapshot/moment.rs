//! Reads the argument of `--at`: `latest`, a log index, or a time in any spelling that has only one meaning.

use holdfast_barrier::snapshot::continuous::RestorePoint;
use holdfast_types::Date;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const EXPECTED: &str =
    "expected `latest`, a log index, or a time with a zone, such as 2027-01-05T14:02:00Z";
const NO_ZONE: &str = "the time has no zone; append Z for UTC, or an offset such as +01:00";
const ZONE_NAME: &str = "names of zones other than UTC are ambiguous; use an offset such as +01:00";
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: [&str; 7] = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

pub(super) fn parse(text: &str) -> Result<RestorePoint, &'static str> {
    let text = text.trim().to_ascii_uppercase();
    if text == "LATEST" {
        return Ok(RestorePoint::Latest);
    }
    match text.parse() {
        Ok(index) => Ok(RestorePoint::Index(index)),
        Err(_) => date(&text).map(RestorePoint::Date),
    }
}

/// The text is in upper case.
pub(super) fn date(text: &str) -> Result<Date, &'static str> {
    if let Some(unix) = text.strip_prefix('@') {
        let (seconds, fraction) = unix.split_once('.').unwrap_or((unix, ""));
        // More digits are milliseconds, or a time that no archive has.
        let is_valid =
            (1..=10).contains(&seconds.len()) && is_number(seconds) && is_number(fraction);
        let ms = is_valid.then(|| format!("{seconds}{fraction:0<3.3}").parse().ok());
        return ms
            .flatten()
            .map(Date::from_unix_ms)
            .ok_or("@ must be followed by Unix time in seconds");
    }
    let numeric = with_month_number(text).unwrap_or_else(|| text.to_owned());
    let (day, rest) = numeric.split_once(['T', ' ', '_']).ok_or(EXPECTED)?;
    let rest = rest.trim_start();
    let zone = rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":.,".contains(c));
    let clock = &rest[..rest.len() - zone.len()];
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let (day, clock) =
        (digits(day, &['-', '/'], 4).ok_or(EXPECTED)?, digits(clock, &[':'], 2).ok_or(EXPECTED)?);
    // A fraction of a minute is not one of a second.
    if day.len() != 8 || !matches!((clock.len(), fraction), (6, _) | (4, "0")) {
        return Err(EXPECTED);
    }
    let (clock, zone) = in_24_hours(format!("{clock:0<6}"), zone.trim()).ok_or(EXPECTED)?;
    let offset = offset(zone.trim())?;
    let [year, month, day, hour, minute, second] =
        [&day[..4], &day[4..6], &day[6..], &clock[..2], &clock[2..4], &clock[4..]];
    let rfc3339 = format!("{year}-{month}-{day}T{hour}:{minute}:{second}.{fraction}{offset}");
    let time =
        OffsetDateTime::parse(&rfc3339, &Rfc3339).or(Err("there is no such date or time"))?;
    (time.unix_timestamp_nanos() / 1_000_000).try_into().map(Date::from_unix_ms).or(Err(EXPECTED))
}

/// Applies `AM` or `PM`, if the zone begins with it.
fn in_24_hours(clock: String, zone: &str) -> Option<(String, &str)> {
    let (added, zone) = match zone.split_once(' ').unwrap_or((zone, "")) {
        ("AM", zone) => (0, zone),
        ("PM", zone) => (12, zone),
        _ if zone.ends_with(" PM") || zone.ends_with(" AM") => return None,
        _ => return Some((clock, zone)),
    };
    let hour = clock[..2].parse::<u8>().ok().filter(|hour| (1..=12).contains(hour))?;
    Some((format!("{:02}{}", hour % 12 + added, &clock[2..]), zone))
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Joins numbers, of which the first has this many digits and the others two. `01/04/2027` is refused, because it is two dates.
fn digits(text: &str, separators: &[char], first_width: usize) -> Option<String> {
    let parts = Vec::from_iter(text.split(separators));
    let joined = match parts[..] {
        [whole] => whole.to_owned(),
        [first, ref rest @ ..]
            if first.len() == first_width || first_width == 2 && first.len() == 1 =>
        {
            let padded = rest
                .iter()
                .map(|part| (1..=2).contains(&part.len()).then(|| format!("{part:0>2}")));
            format!("{first:0>2}{}", padded.collect::<Option<String>>()?)
        }
        _ => return None,
    };
    is_number(&joined).then_some(joined)
}

/// The zone as RFC 3339 spells it. A name after an offset, as Go and Java print it, adds nothing.
fn offset(zone: &str) -> Result<String, &'static str> {
    let rest = ["UTC", "GMT", "Z"].iter().find_map(|name| zone.strip_prefix(name));
    let signed = rest.unwrap_or(zone).trim_start().split([' ', '[', '(']).next();
    match (signed.unwrap_or_default(), rest) {
        ("", Some(_)) => Ok("Z".to_owned()),
        ("", None) => Err(NO_ZONE),
        (signed, _) if signed.starts_with(['+', '-']) => {
            let number =
                digits(&signed[1..], &[':'], 2).filter(|number| matches!(number.len(), 1 | 2 | 4));
            let number = format!("{:0<4}", format!("{:0>2}", number.ok_or(EXPECTED)?));
            Ok(format!("{}{}:{}", &signed[..1], &number[..2], &number[2..]))
        }
        _ => Err(ZONE_NAME),
    }
}

/// Rewrites the forms of HTTP, `date` and Git, which name the month.
fn with_month_number(text: &str) -> Option<String> {
    let (mut year, mut month, mut day, mut rest) = (None, None, None, Vec::new());
    for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
        let is_name = |name: &&str| {
            word.starts_with(name) && word.bytes().all(|byte| byte.is_ascii_alphabetic())
        };
        let (slot, number) = match (MONTHS.iter().position(is_name), word.parse::<usize>()) {
            (Some(at), _) => (&mut month, at + 1),
            (None, Ok(number)) if is_number(word) && word.len() == 4 => (&mut year, number),
            (None, Ok(number)) if is_number(word) => (&mut day, number),
            _ => {
                rest.extend((!WEEKDAYS.iter().any(is_name)).then_some(word));
                continue;
            }
        };
        slot.replace(number).is_none().then_some(())?;
    }
    Some(format!("{}-{}-{} {}", year?, month?, day?, rest.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unambiguous_spelling_is_the_same_time() {
        const MS: u64 = 1_799_078_340_000;
        let same = "2027-01-04T15:59:00Z|2027-01-04t15:59:00z|2027-01-04T21:29:00+0530|2027-01-04 15:59:00 UTC|2027-01-04 15:59:00+00|\
            2027-01-04T15:59Z|20270104T155900Z|2027-01-04 10:59:00 -0500 EST|2027/01/04 15:59 GMT|2027-01-04T16:59:00+01:00[Europe/Berlin]|\
            Mon, 04 Jan 2027 15:59:00 GMT|Mon Jan  4 15:59:00 UTC 2027|Mon Jan 4 7:59:00 2027 -0800|4 January 2027 16:59 UTC+1|@1799078340|\
            Mon Jan  4 03:59:00 PM UTC 2027";
        for text in same.split('|') {
            assert_eq!(parse(text), Ok(RestorePoint::Date(Date::from_unix_ms(MS))), "{text}");
        }
        for text in
            ["2027-01-04T15:59:00.25Z", "2027-01-04 15:59:00,250999 +0000", "@1799078340.25"]
        {
            assert_eq!(parse(text), Ok(RestorePoint::Date(Date::from_unix_ms(MS + 250))), "{text}");
        }
        assert_eq!(parse("17"), Ok(RestorePoint::Index(17)));
    }

    #[test]
    fn ambiguous_times_are_refused_with_the_reason() {
        for (text, reason) in [
            ("2027-01-04T15:59:00", "no zone"),
            ("Mon Jan 4 15:59:00 2027", "no zone"),
            ("2027-01-04 15:59 CST", "names of zones"),
            ("2027-01-04 15:59 PM UTC", "expected"),
            ("2027-01-04 3:59 UTC PM", "expected"),
            ("2027-02-30T15:59Z", "no such date"),
            ("@1799078340000", "seconds"),
            ("2027-01-04", "expected"),
            ("01/04/2027 15:59 UTC", "expected"),
            ("2027-01-04T15:59.5Z", "expected"),
            ("2027-01-04T15:59+530", "expected"),
            ("2027-01-04Té", "expected"),
        ] {
            assert!(parse(text).is_err_and(|why| why.contains(reason)), "{text}");
        }
    }
}
