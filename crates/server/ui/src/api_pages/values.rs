//! The value of a field as text in a form, and back.

use super::routes::{Field, Kind};
use crate::api::Failure;
use crate::kit::{add_pairs, json_object, lines, strict_json};
use crate::text::{exact_span, plain};
use serde_json::{Map, Value as Json, json};

const PEM_BEGIN: &str = "-----BEGIN ";

/// The text for a value. Lists and maps have one entry on each line, or are JSON if that would change them.
pub(super) fn shown(field: &Field, value: &Json) -> String {
    let is_line =
        |text: &str| text == text.trim() && !text.is_empty() && !text.contains(char::is_control);
    match (field.kind, value) {
        (Kind::Duration, Json::Number(_)) => {
            value.as_u64().map_or_else(|| plain(value), exact_span)
        }
        (Kind::List, Json::Array(items)) => {
            let is_entry = |text: String| is_line(&text) && !text.starts_with('[');
            if items.iter().map(plain).all(is_entry) { plain(value) } else { format!("{value:#}") }
        }
        // Labels are read as an object, and written as a list.
        (Kind::List, Json::Object(labels)) => {
            let label = |(key, value)| format!("{key}:{}", plain(value));
            shown(field, &labels.iter().map(label).collect())
        }
        (Kind::Statements, Json::Array(items))
            if items.len() > 1 || plain(value).trim_start().starts_with('[') =>
        {
            format!("{value:#}")
        }
        (Kind::Any | Kind::Object, Json::Array(items)) if !items.is_empty() => format!("{value:#}"),
        (Kind::Map, Json::Object(members)) => {
            let line = |(key, value): (&String, &Json)| {
                let line = format!("{key}={}", value.as_str()?);
                (is_line(&line) && is_line(key) && !key.contains(['=', '{'])).then_some(line)
            };
            let all: Option<Vec<String>> = members.iter().map(line).collect();
            all.map_or_else(|| format!("{value:#}"), |all| all.join("\n"))
        }
        _ => plain(value),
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
        // As one name, `a,b` would neither grant nor exclude a policy.
        (Kind::List, _) if field.name.contains("policies") && word.contains(',') => {
            Err(wrong("needs one policy on each line, without commas"))
        }
        (Kind::List, _) => Ok(lines(word).into()),
        (Kind::Statements, _) => Ok(json!([text])),
        (Kind::Map | Kind::Object, _) if word.is_empty() => Ok(json!({})),
        (Kind::Map, _) if !word.starts_with('{') => {
            let mut members = Map::new();
            add_pairs(&mut members, text).map_err(|why| wrong(&why))?;
            Ok(members.into())
        }
        (Kind::Map | Kind::Object, _) => {
            json_object(text).map(Json::Object).map_err(|why| wrong(&why))
        }
        (Kind::Any, _) if word.is_empty() => Ok(match current {
            Json::Array(_) => json!([]),
            Json::Object(_) => json!({}),
            Json::Number(_) => json!(0),
            _ => json!(""),
        }),
        (Kind::Any, Some(_)) if !current.is_string() || current == "" => {
            strict_json(text).map_err(|why| wrong(&why))
        }
        (Kind::Any, _) => Ok(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(kind: Kind) -> Field {
        Field { kind, ..Field::default() }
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
    fn each_line_is_one_entry_of_a_list() {
        let list = field(Kind::List);
        assert_eq!(parsed(&list, "Acme, Inc.", &Json::Null).ok(), Some(json!(["Acme, Inc."])));
        assert_eq!(shown(&list, &json!({ "a": "b", "c": "d" })), "a:b\nc:d");
    }

    #[test]
    fn durations_are_exact() {
        assert_eq!([0, 90, 5400, 7200].map(exact_span), ["0", "90s", "90m", "2h"]);
    }

    #[test]
    fn malformed_values_are_refused() {
        for (kind, text) in [
            (Kind::Map, "a"),
            (Kind::Map, "a=1\na=2"),
            (Kind::Object, r#"{"a":1,"a":2}"#),
            (Kind::Object, "{"),
            (Kind::Statements, "[\"a\","),
        ] {
            assert!(parsed(&field(kind), text, &Json::Null).is_err(), "{text}");
        }
    }
}
