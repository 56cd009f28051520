//! Go's literals. Each function reads one from the start of a text and also returns its length.

use crate::value::Value;

const BAD_ESCAPE: &str = "a string has an invalid escape sequence";
const BAD_NUMBER: &str = "a number is not valid, or too large";

type Read<T> = Result<(T, usize), &'static str>;

/// A string between `"` or backquotes, or a character between `'`.
pub(super) fn quoted(text: &str, allows_line_breaks: bool) -> Read<Value> {
    const OPEN: &str = "a string has no closing quote";
    if let Some(raw) = text.strip_prefix('`') {
        let (raw, _) = raw.split_once('`').ok_or(OPEN)?;
        return Ok((raw.replace('\r', "").into(), raw.len() + 2));
    }
    let mut chars = text.chars();
    let quote = chars.next();
    let mut bytes = Vec::new();
    loop {
        match chars.next().ok_or(OPEN)? {
            next if Some(next) == quote => break,
            '\n' if !allows_line_breaks => return Err(OPEN),
            '\\' => escape(&mut chars, quote, &mut bytes)?,
            next => bytes.extend(next.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    let length = text.len() - chars.as_str().len();
    if quote == Some('"') {
        return Ok((bytes.into(), length));
    }
    let mut chars = str::from_utf8(&bytes).unwrap_or_default().chars();
    let code = match (bytes.as_slice(), chars.next(), chars.next()) {
        ([byte], ..) => u32::from(*byte),
        (_, Some(only), None) => u32::from(only),
        _ => {
            return Err("single quotes must contain one character; use double quotes for a string");
        }
    };
    Ok((Value::Int(code.into()), length))
}

fn escape(
    chars: &mut std::str::Chars<'_>,
    quote: Option<char>,
    bytes: &mut Vec<u8>,
) -> Result<(), &'static str> {
    let rest = chars.as_str();
    let letter = chars.next().ok_or(BAD_ESCAPE)?;
    let (digits, radix) = match letter {
        'x' => (1..3, 16),
        'u' => (1..5, 16),
        'U' => (1..9, 16),
        '0'..='7' => (0..3, 8),
        _ => {
            bytes.push(match "abtnvfr".find(letter) {
                Some(at) => b"\x07\x08\t\n\x0b\x0c\r"[at],
                None if letter == '\\' || Some(letter) == quote => rest.as_bytes()[0],
                None => return Err(BAD_ESCAPE),
            });
            return Ok(());
        }
    };
    let end = digits.end;
    let digits = rest.get(digits).filter(|digits| !digits.starts_with('+'));
    let code =
        digits.and_then(|digits| u32::from_str_radix(digits, radix).ok()).ok_or(BAD_ESCAPE)?;
    *chars = rest[end..].chars();
    if matches!(letter, 'u' | 'U') {
        let char = char::from_u32(code).ok_or(BAD_ESCAPE)?;
        bytes.extend(char.encode_utf8(&mut [0; 4]).bytes());
    } else {
        bytes.push(u8::try_from(code).map_err(|_| BAD_ESCAPE)?);
    }
    Ok(())
}

/// An integer in any of Go's bases, or a decimal float.
pub(super) fn number(text: &str, keeps_digits: bool) -> Read<Value> {
    let is_hex = ["0x", "0X"].map(|prefix| text.trim_start_matches(['+', '-']).starts_with(prefix));
    let is_hex = is_hex.contains(&true);
    let mut before = None;
    let end = text.find(|next: char| {
        let takes_sign = before.is_none_or(|before| !is_hex && matches!(before, 'e' | 'E'));
        before = Some(next);
        !(next.is_alphanumeric() || "._".contains(next) || takes_sign && "+-".contains(next))
    });
    let written = &text[..end.unwrap_or(text.len())];
    let is_digits = written.bytes().all(|byte| byte.is_ascii_digit());
    let is_decimal = || written.parse::<i64>().is_ok_and(|n| n.to_string() == written);
    if keeps_digits && is_digits && !is_decimal() {
        return Ok((written.into(), written.len()));
    }
    if written.ends_with('_') || written.contains("__") {
        return Err(BAD_NUMBER);
    }
    let plain = written.replace('_', "").to_ascii_lowercase();
    let value = if !is_hex && plain.contains(['.', 'e']) {
        plain.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float)
    } else {
        let (sign, digits) = plain.split_at(usize::from(plain.starts_with(['+', '-'])));
        let (radix, digits) = match digits.split_at_checked(2) {
            Some(("0x", digits)) => (16, digits),
            Some(("0o", digits)) => (8, digits),
            Some(("0b", digits)) => (2, digits),
            _ if digits.starts_with('0') => (8, digits),
            _ => (10, digits),
        };
        i64::from_str_radix(&format!("{sign}{digits}"), radix).ok().map(Value::Int)
    };
    Ok((value.ok_or(BAD_NUMBER)?, written.len()))
}
