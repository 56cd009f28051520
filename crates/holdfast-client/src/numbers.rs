//! Parses JSON without rounding a number. The features of `serde_json` that do so change how the whole program parses
//! JSON, so the application decides on them.

use crate::error::CallError;
use serde::de::IgnoredAny;
use serde_json::{Number, Value as Json};
use std::sync::LazyLock;
use zeroize::Zeroizing;

pub(crate) const ROUNDED: &str = "a number would be rounded; enable the Cargo feature `arbitrary_precision` of holdfast-client, or store it as a string";

/// `None` if the text is not JSON.
pub(crate) fn parse_json(text: &[u8]) -> Result<Option<Json>, CallError> {
    static IS_EXACT: LazyLock<bool> = LazyLock::new(|| "1e999".parse::<Number>().is_ok());
    if *IS_EXACT || serde_json::from_slice::<IgnoredAny>(text).is_err() {
        return Ok(serde_json::from_slice(text).ok());
    }
    parse_with_exact_floats(text)
}

/// `serde_json` can be wrong in the last bit of a float. So std parses the floats, and `serde_json` gets their indexes.
fn parse_with_exact_floats(mut rest: &[u8]) -> Result<Option<Json>, CallError> {
    let mut indexed = Zeroizing::new(Vec::with_capacity(rest.len()));
    let (mut floats, mut in_string) = (Vec::new(), false);
    while let Some(&byte) = rest.first() {
        in_string ^= byte == b'"';
        let is_number = !in_string && matches!(byte, b'-' | b'0'..=b'9');
        let length = match is_number {
            true => rest.iter().take_while(|byte| b"0123456789+-.eE".contains(byte)).count(),
            false => 1 + usize::from(byte == b'\\'),
        };
        let token = rest.split_off(..length).expect("the JSON is valid");
        if is_number && let Some(float) = float(&String::from_utf8_lossy(token))? {
            indexed.extend(format!("{}.0", floats.len()).bytes());
            floats.push(float);
        } else {
            indexed.extend(token);
        }
    }
    let mut json: Option<Json> = serde_json::from_slice(&indexed).ok();
    let mut pending: Vec<&mut Json> = json.iter_mut().filter(|_| !floats.is_empty()).collect();
    while let Some(value) = pending.pop() {
        match value {
            Json::Array(items) => pending.extend(items),
            Json::Object(members) => pending.extend(members.values_mut()),
            Json::Number(number) if number.is_f64() => {
                let index: usize =
                    number.to_string().replace(".0", "").parse().expect("each float is an index");
                number.clone_from(&floats[index]);
            }
            _ => {}
        }
    }
    Ok(json)
}

/// `None` for an integer of 64 bits.
fn float(text: &str) -> Result<Option<Number>, CallError> {
    if text != "-0" && !text.contains(['.', 'e', 'E']) {
        let fits = text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
        return fits.then_some(None).ok_or(CallError::Malformed(ROUNDED));
    }
    // Rounding cannot change the exponent alone.
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let number = text.parse().ok().and_then(Number::from_f64);
    let exact = number.filter(|number| digits(&number.to_string()) == digits(text));
    exact.map(Some).ok_or(CallError::Malformed(ROUNDED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn numbers_are_exact_or_refused() {
        let kept = br#"[1.50, -0, 1E3, {"b": 94.52706955539223, "a": 0.1}, 9007199254740993, "\"1e999\\", "1e999", true]"#;
        let expected = json!([1.5, -0.0, 1e3, { "b": 94.52706955539223, "a": 0.1 }, 9007199254740993_u64, "\"1e999\\", "1e999", true]);
        assert_eq!(parse_with_exact_floats(kept).unwrap().unwrap(), expected);
        for number in ["100000000000000000000", "0.12345678901234567890", "1e999", "1e-999"] {
            assert!(
                parse_with_exact_floats(format!(r#"{{"\\":{number}}}"#).as_bytes()).is_err(),
                "{number}"
            );
        }
    }
}
