//! Formats dates as RFC 3339 in UTC. Times after the year 9999, which
//! RFC 3339 cannot express, are formatted as its end.

use crate::Date;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::formatting::Formattable;
use time::macros::format_description;

/// With as many decimal places as needed, like Go's `time.RFC3339Nano`.
#[must_use]
pub fn rfc3339(date: Date) -> String {
    format(date, &Rfc3339)
}

/// With nine decimal places, so that timestamps can be sorted as strings.
#[must_use]
pub fn rfc3339_sortable(date: Date) -> String {
    format(
        date,
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:9]Z"),
    )
}

fn format(date: Date, form: &(impl Formattable + ?Sized)) -> String {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(date.unix_ms()) * 1_000_000)
        .ok()
        .and_then(|time| time.format(form).ok())
        .unwrap_or_else(|| "9999-12-31T23:59:59.999999999Z".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_utc_and_saturate() {
        assert_eq!(rfc3339(Date::from_unix_ms(0)), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(Date::from_unix_ms(1_521_685_446_940)), "2018-03-22T02:24:06.94Z");
        assert_eq!(rfc3339_sortable(Date::from_unix_ms(1_000)), "1970-01-01T00:00:01.000000000Z");
        for format in [rfc3339, rfc3339_sortable] {
            assert_eq!(format(Date::from_unix_ms(u64::MAX)), "9999-12-31T23:59:59.999999999Z");
        }
    }
}
