//! Times in the layouts of Go, which are written as the time `Mon Jan 2 15:04:05 MST 2006`.

use time::OffsetDateTime;

/// Parts of a layout, longer ones before their beginnings.
const PARTS: &str = "January Monday Jan Mon MST 2006 _2006 __2 _2 002 01 02 03 04 05 06 15 1 2 3 4 5 \
    PM pm -070000 -07:00:00 -0700 -07:00 -07 Z070000 Z07:00:00 Z0700 Z07:00 Z07";

/// Formats a time in UTC. The result is at most twice as long as the layout.
#[must_use]
pub fn format_time(time: OffsetDateTime, layout: &str) -> String {
    let parts: Vec<&str> = PARTS.split(' ').collect();
    let mut out = String::new();
    let mut rest = layout;
    while let Some(next) = rest.chars().next() {
        let is_next = |part: &&&str| {
            let is_word = |after: &str| {
                matches!(**part, "Jan" | "Mon")
                    && after.starts_with(|c: char| c.is_ascii_lowercase())
            };
            rest.strip_prefix(**part).is_some_and(|after| !is_word(after))
        };
        let part = parts.iter().find(is_next);
        let part =
            part.map(|part| (part_of(time, part), part.len())).or_else(|| fraction(time, rest));
        let (text, length) = part.unwrap_or_else(|| (next.to_string(), next.len_utf8()));
        out.push_str(&text);
        rest = &rest[length..];
    }
    out
}

/// `.000` has a fixed number of digits, and `.999` drops trailing zeros.
fn fraction(time: OffsetDateTime, layout: &str) -> Option<(String, usize)> {
    let after = layout.strip_prefix(['.', ','])?;
    let digit = after.chars().next().filter(|digit| "09".contains(*digit))?;
    let rest = after.trim_start_matches(digit);
    if rest.starts_with(|next: char| next.is_ascii_digit()) {
        return None;
    }
    let count = after.len() - rest.len();
    let nanoseconds = format!("{:09}", time.nanosecond());
    let mut text = format!("{}{}", &layout[..1], &nanoseconds[..count.min(9)]);
    if digit == '9' {
        text.truncate(text.trim_end_matches('0').trim_end_matches(['.', ',']).len());
    }
    Some((text, count + 1))
}

fn part_of(time: OffsetDateTime, part: &str) -> String {
    let hour = (time.hour() + 11) % 12 + 1;
    let half = if time.hour() < 12 { "AM" } else { "PM" };
    match part {
        "January" => time.month().to_string(),
        "Jan" => time.month().to_string()[..3].to_owned(),
        "Monday" => time.weekday().to_string(),
        "Mon" => time.weekday().to_string()[..3].to_owned(),
        "2006" => format!("{:04}", time.year()),
        "_2006" => format!("_{:04}", time.year()),
        "06" => format!("{:02}", time.year() % 100),
        "MST" => "UTC".to_owned(),
        "002" => format!("{:03}", time.ordinal()),
        "__2" => format!("{:3}", time.ordinal()),
        "01" => format!("{:02}", u8::from(time.month())),
        "1" => u8::from(time.month()).to_string(),
        "02" => format!("{:02}", time.day()),
        "_2" => format!("{:2}", time.day()),
        "2" => time.day().to_string(),
        "15" => format!("{:02}", time.hour()),
        "03" => format!("{hour:02}"),
        "3" => hour.to_string(),
        "04" => format!("{:02}", time.minute()),
        "4" => time.minute().to_string(),
        "05" => format!("{:02}", time.second()),
        "5" => time.second().to_string(),
        "PM" => half.to_owned(),
        "pm" => half.to_lowercase(),
        zone if zone.starts_with('Z') => "Z".to_owned(),
        zone => zone.replace("-07", "+00"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use time::macros::datetime;

    #[test]
    fn layouts_are_gos() {
        let time = datetime!(2026-03-04 17:08:09.120 UTC);
        for (layout, expected) in [
            ("2006-01-02T15:04:05Z07:00", "2026-03-04T17:08:09Z"),
            ("Mon, 02 Jan 2006 MST", "Wed, 04 Mar 2026 UTC"),
            ("Monday, January _2, 3:04 PM", "Wednesday, March  4, 5:08 PM"),
            ("1/2/06 .000 -0700", "3/4/26 .120 +0000"),
            ("Month_2006 05.999 01.02 -07:00", "Month_2026 09.12 03.04 +00:00"),
        ] {
            assert_eq!(format_time(time, layout), expected);
        }
    }
}
