//! Numbers, times and operations as text.

use std::fmt::Display;

use holdfast_check::{Action, Consistency, Operation, Outcome, Seen, SingleUse};

/// Maximum number of listed keys.
const KEYS_MAX: usize = 8;

/// Counts.
pub(crate) trait Number: Display {
    /// With grouped digits.
    fn grouped(&self) -> String {
        let digits = self.to_string();
        let mut grouped = String::new();
        for (place, digit) in digits.chars().enumerate() {
            if place > 0 && (digits.len() - place).is_multiple_of(3) {
                grouped.push('\u{202f}');
            }
            grouped.push(digit);
        }
        grouped
    }

    /// With a noun, in the plural if needed.
    fn of(&self, noun: &str) -> String {
        let number = self.grouped();
        let ending = match noun {
            _ if number == "1" => "",
            noun if noun.ends_with('s') => "es",
            _ => "s",
        };
        format!("{number}\u{a0}{noun}{ending}")
    }
}

impl Number for u64 {}
impl Number for usize {}

/// Times in nanoseconds.
pub(crate) trait Time {
    /// With about three significant digits and a non-breaking space before the unit. A dash if there is none.
    fn time(&self) -> String;
}

impl Time for u64 {
    fn time(&self) -> String {
        let ns = *self as f64;
        let s = self / 1_000_000_000;
        match self {
            0 => "0\u{a0}ms".to_owned(),
            1..10_000 => format!("{:.1}\u{a0}µs", ns / 1e3),
            10_000..1_000_000 => format!("{:.0}\u{a0}µs", ns / 1e3),
            1_000_000..9_950_000 => format!("{:.1}\u{a0}ms", ns / 1e6),
            9_950_000..999_500_000 => format!("{:.0}\u{a0}ms", ns / 1e6),
            999_500_000..59_995_000_000 => format!("{:.2}\u{a0}s", ns / 1e9),
            _ if s < 3600 => format!("{}\u{a0}min {:02}\u{a0}s", s / 60, s % 60),
            _ => format!("{}\u{a0}h {:02}\u{a0}min", s / 3600, s % 3600 / 60),
        }
    }
}

impl Time for Option<u64> {
    fn time(&self) -> String {
        self.map_or_else(|| "–".to_owned(), |ns| ns.time())
    }
}

/// Text of a run, whose length is unknown.
pub(crate) trait Text {
    /// Cut to a number of characters, with an ellipsis.
    fn short(&self, chars_max: usize) -> String;
}

impl Text for str {
    fn short(&self, chars_max: usize) -> String {
        if self.chars().count() <= chars_max {
            return self.to_owned();
        }
        let kept: String = self.chars().take(chars_max - 1).collect();
        format!("{}…", kept.trim_end())
    }
}

/// Describes a request.
pub(crate) fn request(operation: &Operation) -> String {
    let single_use = |kind| match kind {
        SingleUse::SecretId => "secret ID",
        SingleUse::WrappingToken => "wrapping token",
    };
    let what = match operation.action {
        Action::Put { key, value, cas } => {
            let condition = cas.map(|version| format!(" if at version {version}"));
            format!("put k{key} = {value}{}", condition.unwrap_or_default())
        }
        Action::Get { key, .. } => format!("get k{key}"),
        Action::GetVersion { key, version, .. } => format!("get k{key} version {version}"),
        Action::Delete { key } => format!("delete k{key}"),
        Action::List { .. } => "list".to_owned(),
        Action::CreateToken { token, parent } => {
            let parent = parent.map(|parent| format!(" under t{parent}"));
            format!("create token t{token}{}", parent.unwrap_or_default())
        }
        Action::UseToken { token, .. } => format!("use token t{token}"),
        Action::RevokeToken { token } => format!("revoke token t{token}"),
        Action::Issue { credential, kind } => format!("create {} c{credential}", single_use(kind)),
        Action::Redeem { credential, kind } => format!("use {} c{credential}", single_use(kind)),
        Action::Seal => "seal".to_owned(),
        Action::Unseal => "unseal".to_owned(),
    };
    match operation.consistency() {
        None => what,
        Some(Consistency::Linearizable) => what + ", linearizable",
        Some(Consistency::AtLeast { index }) => format!("{what}, at least index {index}"),
        Some(Consistency::Bounded { millis }) => format!("{what}, at most {millis} ms old"),
        Some(Consistency::Stale) => what + ", stale",
    }
}

/// Describes a response.
pub(crate) fn response(operation: &Operation) -> String {
    let refused = match &operation.outcome {
        Outcome::Ok(seen) => return content(seen),
        Outcome::Unknown => return "unknown".to_owned(),
        Outcome::CasMismatch => "version mismatch",
        Outcome::Denied => "invalid token",
        Outcome::Sealed => "sealed",
        Outcome::Unavailable => "unavailable",
    };
    format!("refused: {refused}")
}

fn content(seen: &Seen) -> String {
    let mut keys = String::new();
    for key in seen.keys.iter().take(KEYS_MAX) {
        keys += &format!(" k{key}");
    }
    if seen.keys.len() > KEYS_MAX {
        keys += " …";
    }
    let parts = [
        Some("ok".to_owned()),
        seen.value.map(|value| format!("value {value}")),
        seen.version.map(|version| format!("version {version}")),
        (!keys.is_empty()).then(|| format!("keys{keys}")),
        seen.index.map(|index| format!("index {index}")),
        seen.age_ms.map(|age| format!("{age} ms old")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_times_are_short() {
        for (ns, shown) in [
            (0_u64, "0 ms"),
            (1_500, "1.5 µs"),
            (420_000, "420 µs"),
            (4_210_000, "4.2 ms"),
            (9_960_000, "10 ms"),
            (412_400_000, "412 ms"),
            (1_240_000_000, "1.24 s"),
            (65_000_000_000, "1 min 05 s"),
            (3_780_000_000_000, "1 h 03 min"),
        ] {
            assert_eq!(ns.time().replace('\u{a0}', " "), shown);
        }
        assert_eq!(None::<u64>.time(), "–");
        assert_eq!(1_234_567_u64.grouped(), "1\u{202f}234\u{202f}567");
        assert_eq!(1_usize.of("fault"), "1\u{a0}fault");
        assert_eq!(0_usize.of("leader loss"), "0\u{a0}leader losses");
        assert_eq!(["äöüäöü".short(4), "äöü".short(3)], ["äöü…", "äöü"]);
    }
}
