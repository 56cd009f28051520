//! JSON as Go's `encoding/json` reads and writes it.

use super::library::done;
use super::text;
use holdfast_template::{Call, ListKind, Map, MapKind, Outcome, Text, Value, runes};
use serde_json::Value as Json;

pub(super) const UNSUPPORTED: &str = "the value has a type that this format cannot represent";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Compact,
    Pretty,
}

/// The data of a secret, whose numbers keep their digits.
pub(super) fn of_secret(json: &Json) -> Outcome {
    convert(json, |digits| Ok(Value::Number(digits.as_bytes().into())))
}

/// A document, whose numbers become floats.
pub(super) fn read(text: &str) -> Outcome {
    let json: Json = serde_json::from_str(text).map_err(|_| "the text is not JSON")?;
    convert(&json, |digits| done(text::float(digits).ok_or("a number is too large")?))
}

fn convert(json: &Json, number: fn(&str) -> Outcome) -> Outcome {
    match json {
        Json::Null => Ok(Value::Nil),
        Json::Bool(value) => done(*value),
        Json::Number(digits) => number(digits.as_str()),
        Json::String(text) => done(text.as_str()),
        Json::Array(items) => {
            let items: Result<Vec<_>, _> = items.iter().map(|one| convert(one, number)).collect();
            Ok(Value::list(ListKind::Any, items?))
        }
        Json::Object(members) => {
            let map = Map::new(MapKind::Any, []);
            for (key, member) in members {
                map.set(key.as_bytes(), convert(member, number)?);
            }
            done(map)
        }
    }
}

/// The members of a map, or the fields of a struct.
pub(super) fn members(value: &Value) -> Option<Vec<(Text, Value)>> {
    match value {
        Value::Map(map) => Some(map.entries()),
        Value::Struct(value) => {
            let fields = value.fields.iter();
            Some(fields.map(|(name, field)| (name.as_bytes().into(), field.clone())).collect())
        }
        _ => None,
    }
}

/// A `json.Number` as the encoders of other formats see it. Other values stay as they are.
pub(super) fn as_number(value: &Value) -> Value {
    let Value::Number(digits) = value else {
        return value.clone();
    };
    let digits = String::from_utf8_lossy(digits);
    let integer = digits.parse().ok().map(Value::Int64);
    let number = integer.or_else(|| text::float(&digits).map(Value::Float));
    number.unwrap_or_else(|| Value::from(&*digits))
}

/// Writes the first argument.
pub(super) fn write(call: &Call<'_>, style: Style, escapes_html: bool) -> Outcome {
    call.value(0).check_depth()?;
    let mut writer = Writer { out: String::new(), style, escapes_html };
    writer.value(&call.value(0), 0)?;
    done(writer.out)
}

struct Writer {
    out: String,
    style: Style,
    escapes_html: bool,
}

impl Writer {
    fn value(&mut self, value: &Value, depth: usize) -> Result<(), &'static str> {
        match value {
            Value::Missing | Value::Nil | Value::NilPointer(_) => self.out += "null",
            Value::List(list) if list.is_nil => self.out += "null",
            Value::Map(map) if map.is_nil => self.out += "null",
            Value::Map(map) if map.kind == MapKind::AnyKeys => {
                return Err("a map from parseYAML cannot be written as JSON");
            }
            Value::Bool(value) => self.out += &value.to_string(),
            Value::Float(value) => self.out += &float(*value)?,
            Value::Number(digits) => self.out += &String::from_utf8_lossy(digits),
            Value::Text(text) => self.text(text),
            Value::List(list) => {
                let items = list.items.iter().map(|item| (None, item));
                self.container(['[', ']'], items, depth)?;
            }
            _ => match members(value) {
                Some(members) => {
                    let members = members.iter().map(|(key, item)| (Some(&**key), item));
                    self.container(['{', '}'], members, depth)?;
                }
                None => self.out += &value.integer().ok_or(UNSUPPORTED)?.to_string(),
            },
        }
        Ok(())
    }

    fn container<'a>(
        &mut self,
        [open, close]: [char; 2],
        items: impl Iterator<Item = (Option<&'a [u8]>, &'a Value)>,
        depth: usize,
    ) -> Result<(), &'static str> {
        self.out.push(open);
        let mut is_empty = true;
        for (key, item) in items {
            self.out += if is_empty { "" } else { "," };
            is_empty = false;
            self.line(depth + 1);
            if let Some(key) = key {
                self.text(key);
                self.out += if self.style == Style::Pretty { ": " } else { ":" };
            }
            self.value(item, depth + 1)?;
        }
        if !is_empty {
            self.line(depth);
        }
        self.out.push(close);
        Ok(())
    }

    fn line(&mut self, depth: usize) {
        if self.style == Style::Pretty {
            self.out += &format!("\n{}", "  ".repeat(depth));
        }
    }

    fn text(&mut self, text: &[u8]) {
        let escapes_html = self.escapes_html;
        let is_escaped =
            |char: char| "\u{2028}\u{2029}".contains(char) || escapes_html && "<>&".contains(char);
        self.out += &quoted(text, is_escaped);
    }
}

/// A string with the escape sequences that JSON and TOML share.
pub(super) fn quoted(text: &[u8], is_escaped: impl Fn(char) -> bool) -> String {
    let mut out = String::from('"');
    for (rune, _) in runes(text) {
        let Some(char) = rune else {
            out += "\\ufffd";
            continue;
        };
        match "\"\\\x08\t\n\x0c\r".find(char) {
            Some(at) => out.extend(['\\', char::from(b"\"\\btnfr"[at])]),
            None if char < ' ' || is_escaped(char) => out += &format!("\\u{:04x}", u32::from(char)),
            None => out.push(char),
        }
    }
    out + "\""
}

fn float(value: f64) -> Result<String, &'static str> {
    match value.abs() {
        size if !size.is_finite() => Err(UNSUPPORTED),
        size if size >= 1e21 => Ok(format!("{value:e}").replace('e', "e+")),
        size if size != 0.0 && size < 1e-6 => Ok(format!("{value:e}")),
        _ => Ok(value.to_string()),
    }
}
