//! Operations on strings as Go's standard library defines them, for Consul Template and Sprig.

use super::library::done;
use base64::Engine as _;
use base64::alphabet::Alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use holdfast_template::{Call, Outcome};

/// Go maps one character to one: `ß` has no upper case.
pub(super) fn upper(char: char) -> char {
    let mut mapped = char.to_uppercase();
    mapped.next().filter(|_| mapped.len() == 0).unwrap_or(char)
}

pub(super) fn lower(char: char) -> char {
    char.to_lowercase().next().unwrap_or(char)
}

pub(super) fn map_chars(call: &Call<'_>, map: impl FnMut(char) -> char) -> Outcome {
    done(call.text(0)?.chars().map(map).collect::<String>())
}

/// `trim CUTSET TEXT`.
pub(super) fn trim(call: &Call<'_>) -> Outcome {
    let set = call.text(0)?;
    done(call.text(1)?.trim_matches(|char: char| set.contains(char)))
}

pub(super) fn trim_prefix(call: &Call<'_>) -> Outcome {
    let text = call.bytes(1);
    done(text.strip_prefix(call.bytes(0)).unwrap_or(text))
}

pub(super) fn trim_suffix(call: &Call<'_>) -> Outcome {
    let text = call.bytes(1);
    done(text.strip_suffix(call.bytes(0)).unwrap_or(text))
}

/// `replaceAll OLD NEW TEXT`.
pub(super) fn replace(call: &Call<'_>) -> Outcome {
    let (old, new, text) = (call.text(0)?, call.text(1)?, call.text(2)?);
    let added = text.matches(old).count().saturating_mul(new.len());
    call.budget().charge(added)?;
    done(text.replace(old, new))
}

/// At most `count` parts. An empty separator splits between characters.
pub(super) fn split<'a>(text: &'a str, separator: &str, count: usize) -> Vec<&'a str> {
    if !separator.is_empty() {
        return text.splitn(count, separator).collect();
    }
    let starts: Vec<usize> = text.char_indices().map(|(at, _)| at).take(count).collect();
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    starts.iter().zip(ends).map(|(start, end)| &text[*start..end]).collect()
}

/// The first argument without line breaks, which Go's decoders skip.
pub(super) fn in_one_line(call: &Call<'_>) -> Vec<u8> {
    let mut text = call.bytes(0).to_vec();
    text.retain(|byte| !b"\r\n".contains(byte));
    text
}

pub(super) fn from_base64(call: &Call<'_>, alphabet: &Alphabet) -> Outcome {
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let decoded = GeneralPurpose::new(alphabet, config).decode(in_one_line(call));
    done(decoded.map_err(|_| "the text is not base64")?)
}

/// An integer in any base, as `strconv.ParseInt` with base 0 reads it.
pub(super) fn integer(text: &str) -> Option<i128> {
    let lower = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let (radix, digits) = match lower.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if lower.starts_with('0') => (8, lower.as_str()),
        _ => (10, lower.as_str()),
    };
    let is_misplaced = lower.starts_with('_') || lower.ends_with('_') || lower.contains("__");
    if is_misplaced || digits.contains(['+', '-']) {
        return None;
    }
    let magnitude = i128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// A float. One that is too large is an error, not infinity.
pub(super) fn float(text: &str) -> Option<f64> {
    let is_digit = |char: char| char.is_ascii_digit();
    let is_named = !text.contains(is_digit);
    let mut separators = text.match_indices('_');
    if !separators
        .all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
    {
        return None;
    }
    let float = text.replace('_', "").parse().ok();
    float.filter(|float: &f64| float.is_finite() || is_named)
}
