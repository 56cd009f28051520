//! The functions that every Go template has.

use crate::call::Call;
use crate::error::Outcome;
use crate::quote::{is_printable, runes};
use crate::value::{MapKind, Value};
use std::cmp::Ordering;
use std::fmt::Write as _;

const INCOMPATIBLE: &str =
    "the types cannot be compared; a number in a secret is a string, so use quotes or parseInt";

pub(crate) fn signature(name: &str) -> Option<&'static str> {
    Some(match name {
        "not" | "len" => "a",
        "ne" | "lt" | "le" | "gt" | "ge" => "aa",
        "print" | "println" | "html" | "js" | "urlquery" => "a*",
        "and" | "or" | "index" | "slice" | "call" => "aa*",
        "eq" => "aaa*",
        "printf" => "sa*",
        _ => return None,
    })
}

pub(crate) fn call(name: &str, call: &Call<'_>) -> Outcome {
    let (first, second) = (&call.value(0), &call.value(1));
    let mut printer = call.printer();
    match name {
        // The engine has returned any earlier argument that decides the result.
        "and" | "or" => return Ok(call.value(call.rest(1).len())),
        "not" => return Ok((!first.is_true()).into()),
        "len" => return length(first),
        "index" => return call.rest(1).iter().try_fold(present(first)?.clone(), index),
        "slice" => return slice(call),
        "eq" => {
            for other in call.rest(1) {
                if equals(first, other)? {
                    return Ok(true.into());
                }
            }
            return Ok(false.into());
        }
        "ne" => return Ok((!equals(first, second)?).into()),
        "lt" | "ge" => return Ok((order(first, second)?.is_lt() == (name == "lt")).into()),
        "le" | "gt" => return Ok((order(first, second)?.is_le() == (name == "le")).into()),
        "print" => printer.print(call.rest(0))?,
        "println" => printer.print_line(call.rest(0))?,
        "printf" => printer.printf(call.bytes(0), call.rest(1))?,
        "html" | "js" | "urlquery" => return escape(name, call),
        _ => return Err("the value is not a function".into()),
    }
    Ok(printer.finish().into())
}

fn present(value: &Value) -> Result<&Value, &'static str> {
    Some(value).filter(|value| !value.is_absent()).ok_or("the value is null or does not exist")
}

fn length(value: &Value) -> Outcome {
    let length = match present(value)? {
        Value::Text(text) | Value::Number(text) => text.len(),
        Value::List(list) => list.items.len(),
        Value::Map(map) => map.members.borrow().len(),
        _ => return Err("the value has no length".into()),
    };
    Ok(Value::Int(length.try_into().unwrap_or(i64::MAX)))
}

fn position(value: &Value, end: usize) -> Result<usize, &'static str> {
    let position = value.integer().ok_or("an index is not an integer")?;
    usize::try_from(position).ok().filter(|at| *at < end).ok_or("an index is out of range")
}

fn index(value: Value, key: &Value) -> Outcome {
    match (present(&value)?, key) {
        (Value::Text(text) | Value::Number(text), _) => {
            Ok(Value::Byte(text[position(key, text.len())?]))
        }
        (Value::List(list), _) => Ok(list.items[position(key, list.items.len())?].clone()),
        (Value::Map(map), Value::Text(key)) => Ok(map.get(key).unwrap_or_else(|| map.zero())),
        (Value::Map(map), Value::Int(_)) if map.kind == MapKind::AnyKeys => Ok(map.zero()),
        (Value::Map(_), _) => Err("the key of a map must be a string".into()),
        _ => Err("the value is not a list, a map or a string".into()),
    }
}

fn slice(call: &Call<'_>) -> Outcome {
    let bounds = |length: usize, count_max: usize| {
        let mut bounds = [0, length, length];
        if call.rest(1).len() > count_max {
            return Err("there are too many indexes");
        }
        for (bound, given) in bounds.iter_mut().zip(call.rest(1)) {
            *bound = position(given, length + 1)?;
        }
        if !bounds.is_sorted() {
            return Err("the indexes are not in order");
        }
        call.budget().charge(bounds[1] - bounds[0])?;
        Ok(bounds[0]..bounds[1])
    };
    match call.value(0) {
        Value::Text(text) => Ok(text[bounds(text.len(), 2)?].into()),
        Value::Number(text) => Ok(Value::Number(text[bounds(text.len(), 2)?].into())),
        Value::List(mut list) => {
            list.items = list.items[bounds(list.items.len(), 3)?].into();
            Ok(Value::List(list))
        }
        _ => Err("the value is not a list or a string".into()),
    }
}

fn order(one: &Value, other: &Value) -> Result<Ordering, &'static str> {
    if let (Value::Float(one), Value::Float(other)) = (one, other) {
        return Ok(one.partial_cmp(other).unwrap_or(Ordering::Greater));
    }
    let integers = one.integer().zip(other.integer());
    let texts = one.bytes().zip(other.bytes());
    let order =
        integers.map(|(one, other)| one.cmp(&other)).or(texts.map(|(one, other)| one.cmp(other)));
    order.ok_or(INCOMPATIBLE)
}

fn equals(one: &Value, other: &Value) -> Result<bool, &'static str> {
    let is_nil = |value: &Value| match value {
        Value::List(list) => list.is_nil,
        Value::Map(map) => map.is_nil,
        _ => matches!(value, Value::Nil | Value::NilPointer(_)),
    };
    match (one, other) {
        (Value::Nil, value) | (value, Value::Nil) => Ok(is_nil(value)),
        (Value::Bool(one), Value::Bool(other)) => Ok(one == other),
        _ => order(one, other).map(Ordering::is_eq),
    }
}

fn escape(name: &str, call: &Call<'_>) -> Outcome {
    let shown = |value: &Value| match value {
        Value::Nil => Value::from("<no value>"),
        value => value.clone(),
    };
    let mut printer = call.printer();
    printer.print(&call.rest(0).iter().map(shown).collect::<Vec<_>>())?;
    let text = printer.finish();
    let mut printer = call.printer();
    let mut piece = String::new();
    for (rune, bytes) in runes(&text) {
        piece.clear();
        let _infallible = match (name, rune) {
            ("urlquery", Some(' ')) => piece.write_str("+"),
            ("urlquery", Some('a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' | '.' | '~')) => Ok(()),
            ("urlquery", _) => bytes.iter().try_for_each(|byte| write!(piece, "%{byte:02X}")),
            ("html", Some('\0')) => piece.write_str("\u{fffd}"),
            ("html", Some(char @ ('"' | '\''))) => write!(piece, "&#{};", u32::from(char)),
            ("html", Some('&')) => piece.write_str("&amp;"),
            ("html", Some('<')) => piece.write_str("&lt;"),
            ("html", Some('>')) => piece.write_str("&gt;"),
            ("js", Some(char @ ('\\' | '\'' | '"'))) => write!(piece, "\\{char}"),
            ("js", Some(char))
                if "<>&=".contains(char) || !is_printable(char) && char != '\x7f' =>
            {
                write!(piece, "\\u{:04X}", u32::from(char))
            }
            _ => Ok(()),
        };
        printer.write(if piece.is_empty() { bytes } else { piece.as_bytes() })?;
    }
    Ok(printer.finish().into())
}
