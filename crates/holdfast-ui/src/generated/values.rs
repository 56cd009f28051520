//! The value of a field as text in a form, and back.

use super::routes::{Field, Kind};
use crate::api::Failure;
use crate::kit::lines;
use crate::text::plain;
use serde_json::{Map, Value as Json, json};

const PEM_BEGIN: &str = "-----BEGIN ";

/// Browsers send each line end as CRLF.
pub(super) fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The text for a value. Lists and maps have one entry on each line, or are JSON if that would change them.
pub(super) fn shown(field: &Field, value: &Json) -> String {
    let is_line = |text: &str| text == text.trim() && !text.contains(['\n', '\r']);
    let text = match (field.kind, value) {
        (Kind::Duration, Json::Number(_)) => value.as_u64().map_or_else(|| plain(value), duration),
        (Kind::List, Json::Array(items)) => {
            let is_entry = |text: String| is_line(&text) && !text.starts_with('[');
            if items.iter().map(plain).all(is_entry) {
                plain(value)
            } else {
                format!("{value:#}")
            }
        }
        (Kind::Statements, Json::Array(items)) if items.len() > 1 => format!("{value:#}"),
        (Kind::Any | Kind::Object, Json::Array(items)) if !items.is_empty() => format!("{value:#}"),
        (Kind::Map, Json::Object(members)) => {
            let line = |(key, value): (&String, &Json)| {
                let line = format!("{key}={}", value.as_str()?);
                (is_line(&line) && !key.contains(['=', '{'])).then_some(line)
            };
            let all: Option<Vec<String>> = members.iter().map(line).collect();
            all.map_or_else(|| format!("{value:#}"), |all| all.join("\n"))
        }
        _ => plain(value),
    };
    with_line_feeds(&text)
}

/// Exact, unlike [`crate::text::span`].
fn duration(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0) => "0".to_owned(),
        (hours, 0, 0) => format!("{hours}h"),
        (_, _, 0) => format!("{}m", seconds / 60),
        _ => format!("{seconds}s"),
    }
}

/// The value for a text. An empty text gives the value that clears the field. The server checks the rest.
pub(super) fn parsed(field: &Field, text: &str, current: &Json) -> Result<Json, Failure> {
    let wrong = |what: &str| Failure::field(&field.name, what);
    let word = text.trim();
    let as_json: Option<Json> = serde_json::from_str(word).ok();
    match (field.kind, as_json) {
        (Kind::Text, _) => Ok(text.into()),
        (Kind::Integer | Kind::Duration, _) if word.is_empty() => Ok(0.into()),
        (Kind::Integer, Some(number @ Json::Number(_))) => Ok(number),
        (Kind::Integer | Kind::Duration, _) => Ok(word.into()),
        (Kind::Boolean, _) if word.is_empty() => Ok(false.into()),
        (Kind::Boolean, Some(flag @ Json::Bool(_))) => Ok(flag),
        (Kind::Boolean, _) => Err(wrong("must be true or false")),
        (Kind::List | Kind::Statements, _) if word.is_empty() => Ok(json!([])),
        (Kind::List | Kind::Statements, Some(list @ Json::Array(_))) => Ok(list),
        (Kind::List | Kind::Statements, _) if word.starts_with('[') && word.contains('"') => {
            Err(wrong("begins like a JSON array, but is not valid JSON"))
        }
        (Kind::List, _) if word.starts_with(PEM_BEGIN) => {
            let blocks = word.split(PEM_BEGIN).skip(1);
            let block = |rest: &str| format!("{PEM_BEGIN}{}", rest.trim_end());
            Ok(blocks.map(block).collect())
        }
        // One line can have commas, as on the command line. The server splits it.
        (Kind::List, _) if !word.contains('\n') && !has_commas(current) => Ok(word.into()),
        (Kind::List, _) => Ok(lines(word).into()),
        (Kind::Statements, _) => Ok(json!([text])),
        (Kind::Map | Kind::Object, _) if word.is_empty() => Ok(json!({})),
        (Kind::Map | Kind::Object, Some(object @ Json::Object(_))) => Ok(object),
        (Kind::Map, _) if !word.starts_with('{') => {
            pairs(word).ok_or_else(|| wrong("needs KEY=VALUE on each line"))
        }
        (Kind::Map | Kind::Object, _) => Err(wrong("must be a JSON object")),
        (Kind::Any, _) if word.is_empty() => Ok(match current {
            Json::Array(_) => json!([]),
            Json::Object(_) => json!({}),
            Json::Number(_) => json!(0),
            _ => json!(""),
        }),
        (Kind::Any, Some(value)) if !current.is_string() || current == "" => Ok(value),
        (Kind::Any, _) => Ok(text.into()),
    }
}

fn has_commas(list: &Json) -> bool {
    list.is_array() && plain(list).contains(',')
}

fn pairs(text: &str) -> Option<Json> {
    let mut members = Map::new();
    for line in lines(text) {
        let (key, value) = line.split_once('=')?;
        members.insert(key.to_owned(), value.into());
    }
    Some(members.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(kind: Kind) -> Field {
        Field {
            kind,
            ..Field::default()
        }
    }

    #[test]
    fn values_survive_a_form() {
        for (kind, value) in [
            (Kind::Text, json!(" a\nb ")),
            (Kind::Integer, json!(-1)),
            (Kind::Boolean, json!(false)),
            (Kind::List, json!(["a", "b"])),
            (Kind::List, json!(["Example, Inc."])),
            (Kind::List, json!(["a\nb", "[c]"])),
            (Kind::Statements, json!(["a;\nb;"])),
            (Kind::Statements, json!(["a", "b"])),
            (Kind::Map, json!({ "a": "b=c", "d": "" })),
            (Kind::Map, json!({ "a=": "b\n" })),
            (Kind::Object, json!({ "a": [1] })),
            (Kind::Any, json!(["a"])),
            (Kind::Any, json!("{\"a\":1}")),
        ] {
            let text = shown(&field(kind), &value);
            assert_eq!(parsed(&field(kind), &text, &value).ok(), Some(value));
        }
    }

    #[test]
    fn durations_are_exact() {
        assert_eq!([0, 90, 5400, 7200].map(duration), ["0", "90s", "90m", "2h"]);
    }

    #[test]
    fn malformed_values_are_refused() {
        for (kind, text) in [
            (Kind::Map, "a"),
            (Kind::Object, "{"),
            (Kind::Statements, "[\"a\","),
        ] {
            assert!(parsed(&field(kind), text, &Json::Null).is_err(), "{text}");
        }
    }
}
