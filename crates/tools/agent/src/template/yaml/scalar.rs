//! The types that scalars without quotes have in YAML 1.1.

use crate::template::text;
use holdfast_template::Value;
use regex::Regex;
use std::sync::LazyLock;
use time::{Date, Month};

static TIMESTAMP: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let clock = "([01]?[0-9]|2[0-3])(:[0-5]?[0-9]){2}([.,][0-9]+)?";
    let zone = "(Z|[+-][0-2][0-9]:[0-6][0-9])";
    let date = "([0-9]{4})-([0-9]{1,2})-([0-9]{1,2})";
    Regex::new(&format!("^{date}([Tt]{clock}{zone}| +{clock})?$")).ok()
});
static BASE_60: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^[-+]?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?$").ok());

/// The value of a scalar; `None` if it is a string.
pub(super) fn resolve(text: &str) -> Option<Value> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Some(true.into())
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Some(false.into())
        }
        "" | "~" | "null" | "Null" | "NULL" => Some(Value::Nil),
        ".nan" | ".NaN" | ".NAN" => Some(f64::NAN.into()),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(f64::INFINITY.into()),
        "-.inf" | "-.Inf" | "-.INF" => Some(f64::NEG_INFINITY.into()),
        _ if text.starts_with('.') => text::float(text).map(Value::Float),
        _ if text.starts_with(|first: char| first.is_ascii_digit() || "+-".contains(first)) => {
            let plain = text.replace('_', "");
            let integer = text::integer(&plain).and_then(|integer| {
                let signed = i64::try_from(integer).map(Value::Int);
                signed.or(u64::try_from(integer).map(Value::Uint)).ok()
            });
            let float = || text::float(&plain).filter(|float| float.is_finite());
            integer.or_else(|| float().map(Value::Float))
        }
        _ => None,
    }
}

/// Whether a reader could take this string for another type.
pub(super) fn is_ambiguous(text: &str) -> bool {
    let date = || {
        let parts = TIMESTAMP.as_ref()?.captures(text)?;
        let month = Month::try_from(parts[2].parse::<u8>().ok()?).ok()?;
        Date::from_calendar_date(parts[1].parse().ok()?, month, parts[3].parse().ok()?).ok()
    };
    let is_base_60 = BASE_60.as_ref().is_some_and(|form| form.is_match(text));
    resolve(text).is_some() || is_base_60 || date().is_some()
}
