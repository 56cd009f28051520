//! Consul Template's functions for strings, lists and formats.

use super::json::{self, Style};
use super::library::{Pure, count, done};
use super::{text, toml, yaml};
use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Value};
use md5::Md5;
use sha2::{Digest as _, Sha256};
use std::cell::RefCell;
use std::rc::Rc;

pub(super) const ALL: &[Pure] = &[
    ("base64Encode", "s", |c| done(STANDARD.encode(c.bytes(0)))),
    ("base64URLEncode", "s", |c| done(URL_SAFE.encode(c.bytes(0)))),
    ("base64Decode", "s", |c| text::from_base64(c, &alphabet::STANDARD)),
    ("base64URLDecode", "s", |c| text::from_base64(c, &alphabet::URL_SAFE)),
    ("md5sum", "s", |c| done(hex::encode(Md5::digest(c.bytes(0))))),
    ("sha256Hex", "s", |c| done(hex::encode(Sha256::digest(c.bytes(0))))),
    ("hmacSHA256Hex", "ss", hmac),
    ("trim", "ss", text::trim),
    ("trimPrefix", "ss", text::trim_prefix),
    ("trimSuffix", "ss", text::trim_suffix),
    ("trimSpace", "s", |c| done(c.text(0)?.trim())),
    ("toLower", "s", |c| text::map_chars(c, text::lower)),
    ("toUpper", "s", |c| text::map_chars(c, text::upper)),
    ("toTitle", "s", title),
    ("indent", "is", indent),
    ("replaceAll", "sss", text::replace),
    ("split", "ss", |c| Ok(Value::list(ListKind::Texts, parts(c, 1)?))),
    ("splitToMap", "sss", split_to_map),
    ("join", "st", |c| {
        let items: Vec<&[u8]> = c.list(1)?.iter().filter_map(Value::bytes).collect();
        done(items.join(c.bytes(0)))
    }),
    ("in", "aa", |c| done(contains(&c.value(0), &c.value(1))?)),
    ("contains", "aa", |c| done(contains(&c.value(1), &c.value(0))?)),
    ("containsAll", "la", |c| done(!found(c)?.contains(&false))),
    ("containsAny", "la", |c| done(found(c)?.contains(&true))),
    ("containsNone", "la", |c| done(!found(c)?.contains(&true))),
    ("containsNotAll", "la", |c| done(found(c)?.contains(&false))),
    ("loop", "aa*", numbers),
    ("executeTemplate", "sa*", |c| match c.rest(1) {
        [] | [Value::Nil] => done(c.render(c.text(0)?, &Value::Missing)?),
        [dot] => done(c.render(c.text(0)?, dot)?),
        _ => Err("the function takes 1 or 2 arguments".into()),
    }),
    ("parseBool", "s", |c| match c.text(0)? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => done(true),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => done(false),
        _ => Err("the text is not a boolean".into()),
    }),
    ("parseFloat", "s", |c| done(parsed(c.text(0)?, text::float)?)),
    ("parseInt", "s", |c| Ok(Value::Int64(parsed(c.text(0)?, |text| text.parse().ok())?))),
    ("parseUint", "s", |c| {
        let parse = |text: &str| text.parse().ok().filter(|_| !text.starts_with('+'));
        Ok(Value::Uint(parsed(c.text(0)?, parse)?))
    }),
    ("parseJSON", "s", |c| document(c, json::read)),
    ("parseYAML", "s", |c| document(c, yaml::read)),
    ("toJSON", "a", |c| json::write(c, Style::Compact, true)),
    ("toJSONPretty", "a", |c| json::write(c, Style::Pretty, true)),
    ("toUnescapedJSON", "a", |c| json::write(c, Style::Compact, false)),
    ("toUnescapedJSONPretty", "a", |c| json::write(c, Style::Pretty, false)),
    ("toYAML", "a", |c| yaml::write(&c.value(0))),
    ("toTOML", "a", |c| toml::write(&c.value(0))),
];

fn hmac(call: &Call<'_>) -> Outcome {
    let mac =
        Hmac::<Sha256>::new_from_slice(call.bytes(1)).map_err(|_| "the key cannot be used")?;
    done(hex::encode(mac.chain_update(call.bytes(0)).finalize().into_bytes()))
}

/// Words are those of Unicode: digits, `_` and a single `'`, `.` or `:` do not end one.
fn title(call: &Call<'_>) -> Outcome {
    let is_joiner = |char: char| "'.:\u{b7}\u{2018}\u{2019}".contains(char);
    let (mut is_in_word, mut before) = (false, ' ');
    text::map_chars(call, |char| {
        let is_cased = char.is_lowercase() || char.is_uppercase();
        let mapped = if is_in_word { char } else { text::upper(char) };
        let continues = char.is_numeric() || char == '_' || is_joiner(char) && !is_joiner(before);
        (is_in_word, before) = (is_cased || is_in_word && continues, char);
        mapped
    })
}

/// Empty lines stay empty.
fn indent(call: &Call<'_>) -> Outcome {
    let spaces = count(call, 0)?;
    let mut out = Vec::new();
    for line in call.bytes(1).split_inclusive(|byte| *byte == b'\n') {
        if line != b"\n" {
            call.budget().charge(spaces)?;
            out.resize(out.len() + spaces, b' ');
        }
        out.extend(line);
    }
    done(out)
}

/// The parts of an argument between the separator in the first one.
fn parts<'a>(call: &'a Call<'_>, at: usize) -> Result<Vec<&'a str>, &'static str> {
    Ok(match call.text(at)?.trim() {
        "" => Vec::new(),
        text => text::split(text, call.text(0)?, usize::MAX),
    })
}

fn split_to_map(call: &Call<'_>) -> Outcome {
    let separator = call.text(1)?;
    let pairs = parts(call, 2)?.into_iter().filter_map(|part| part.split_once(separator));
    let members = pairs.map(|(key, value)| (key.as_bytes().into(), value.into()));
    done(Map::new(MapKind::Texts, members))
}

/// Only integers, floats and strings of the same type can be found.
fn contains(all: &Value, wanted: &Value) -> Result<bool, &'static str> {
    let is_wanted = |item: &Value| match (item, wanted) {
        (Value::Int(a) | Value::Int64(a), Value::Int(b) | Value::Int64(b)) => a == b,
        (Value::Float(a), Value::Float(b)) => a == b,
        (Value::Text(a), Value::Text(b)) | (Value::Number(a), Value::Number(b)) => a == b,
        _ => false,
    };
    let is_text = |item: &Value| item.bytes().is_some();
    match (all, wanted) {
        (Value::List(list), Value::Nil) if list.items.iter().any(is_text) => {
            Err("the value to look for does not exist")
        }
        (Value::Text(_) | Value::Number(_), Value::Nil) => {
            Err("the value to look for does not exist")
        }
        (Value::List(list), _) => Ok(list.items.iter().any(is_wanted)),
        (Value::Text(text), Value::Text(part)) | (Value::Number(text), Value::Number(part)) => {
            Ok(part.is_empty() || text.windows(part.len()).any(|one| one == &**part))
        }
        _ => Ok(false),
    }
}

fn found(call: &Call<'_>) -> Result<Vec<bool>, &'static str> {
    call.list(0)?.iter().map(|one| contains(&call.value(1), one)).collect()
}

fn numbers(call: &Call<'_>) -> Outcome {
    let bound = |value: &Value| match value.bytes() {
        Some(text) => parsed(&String::from_utf8_lossy(text), |text| text.parse().ok()),
        None => {
            let integer = value.integer().and_then(|one| i64::try_from(one).ok());
            integer.ok_or("an argument is not an integer")
        }
    };
    let numbers = match call.rest(0) {
        [end] => 0..bound(end)?,
        [start, end] => bound(start)?..bound(end)?,
        _ => return Err("the function takes 1 or 2 arguments".into()),
    };
    Ok(Value::Channel(Rc::new(RefCell::new(numbers))))
}

fn parsed<T: Default>(text: &str, parse: fn(&str) -> Option<T>) -> Result<T, &'static str> {
    match text {
        "" => Ok(T::default()),
        text => parse(text).ok_or("the text is not a number of this type"),
    }
}

fn document(call: &Call<'_>, read: fn(&str) -> Outcome) -> Outcome {
    match call.text(0)? {
        "" => done(Map::new(MapKind::Any, [])),
        text => read(text),
    }
}
