//! Writes TOML as Go's BurntSushi/toml does, which Consul Template uses.

use super::json::{self, UNSUPPORTED};
use super::library::done;
use holdfast_template::{MapKind, Outcome, Value};

type Written<T> = Result<T, &'static str>;

pub(super) fn write(value: &Value) -> Outcome {
    value.check_depth()?;
    let mut out = String::new();
    table(&mut out, &[], value)?;
    done(out.trim())
}

fn is_table(value: &Value) -> bool {
    match value {
        Value::List(list) => {
            let is_map = |item: &Value| matches!(item, Value::Map(_));
            !list.items.is_empty() && list.items.iter().all(is_map)
        }
        _ => matches!(value, Value::Map(_)),
    }
}

/// The members of a map with their keys as they are written, tables last. TOML has no null.
fn members(value: &Value) -> Written<Vec<(String, Value)>> {
    let map = match value {
        Value::Map(map) if map.kind != MapKind::AnyKeys => map,
        _ => return Err("the value is not a map with string keys"),
    };
    let mut members = Vec::new();
    for (key, member) in map.entries() {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
        let key = match !key.is_empty() && key.iter().all(is_plain) {
            true => String::from_utf8_lossy(&key).into_owned(),
            false => quoted(&key)?,
        };
        match &member {
            Value::Nil => {}
            Value::List(list) if list.is_nil => {}
            Value::Map(map) if map.is_nil => {}
            _ => members.push((key, member)),
        }
    }
    members.sort_by_key(|(_, member)| is_table(member));
    Ok(members)
}

fn table(out: &mut String, path: &[&str], value: &Value) -> Written<()> {
    let indent = "  ".repeat(path.len());
    for (key, member) in members(value)? {
        let inner = [path, &[key.as_str()]].concat();
        let name = inner.join(".");
        match &member {
            _ if !is_table(&member) => *out += &format!("{indent}{key} = {}\n", inline(&member)?),
            Value::List(list) => {
                for item in list.items.iter() {
                    *out += &format!("\n{indent}[[{name}]]\n");
                    table(out, &inner, item)?;
                }
            }
            _ => {
                let gap = if path.is_empty() { "\n" } else { "" };
                *out += &format!("{gap}{indent}[{name}]\n");
                table(out, &inner, &member)?;
            }
        }
    }
    Ok(())
}

fn inline(value: &Value) -> Written<String> {
    Ok(match &json::as_number(value) {
        Value::Bool(value) => value.to_string(),
        Value::Text(text) => quoted(text)?,
        Value::Float(value) if value.is_finite() => match value.to_string() {
            text if text.contains('.') => text,
            text => text + ".0",
        },
        Value::List(list) => {
            let items: Written<Vec<_>> = list.items.iter().map(inline).collect();
            format!("[{}]", items?.join(", "))
        }
        Value::Map(_) => return Err("a list that mixes maps with other values is not supported"),
        value => value.integer().ok_or(UNSUPPORTED)?.to_string(),
    })
}

fn quoted(text: &[u8]) -> Written<String> {
    str::from_utf8(text).map_err(|_| UNSUPPORTED)?;
    Ok(json::quoted(text, |char| char == '\x7f'))
}
