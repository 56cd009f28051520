//! Gives values the types of their fields. A text stays exactly as it was typed.

use super::files::{Object, wrong};
use super::schema::Fields;
use crate::document::{Member, Value};
use crate::failure::Failure;
use serde_json::{Map, Number, Value as Json};

/// Booleans inside `options` and `user_lockout_config`. OpenAPI does not describe their members.
const NESTED_BOOLEANS: [&str; 5] =
    ["elide_list_responses", "hmac_accessor", "lockout_disable", "log_raw", "skip_test"];

/// Whether a field is an object whose values are all texts.
pub(super) fn is_text_map(name: &str) -> bool {
    name.ends_with("metadata") || matches!(name, "meta" | "options")
}

/// Converts a value without knowing its field. Without quotes, it is a boolean or a number only if
/// JSON writes that in the same way, so that the server gets the typed text back.
pub(super) fn json(value: &Value, file: &str) -> Result<Json, Failure> {
    Ok(match value {
        Value::Null => Json::Null,
        Value::Text(text) => Json::from(text.as_str()),
        Value::Bare(word) => match serde_json::from_str::<Json>(word) {
            Ok(parsed @ (Json::Bool(_) | Json::Number(_))) if is_spelled(&parsed, word) => parsed,
            _ => Json::from(word.as_str()),
        },
        Value::List(items) => {
            let items = items.iter().map(|item| json(item, file));
            Json::Array(items.collect::<Result<_, _>>()?)
        }
        Value::Object(members) => {
            let mut object = Map::new();
            for member in members {
                insert(&mut object, member, json(&member.value, file)?, file)?;
            }
            Json::Object(object)
        }
    })
}

fn is_spelled(parsed: &Json, word: &str) -> bool {
    let spelled = parsed.to_string();
    spelled == word && !(parsed.is_number() && word.contains(['e', 'E']))
}

/// Converts a field of an object, as far as its name tells its type.
pub(super) fn field(member: &Member, file: &str) -> Result<Json, Failure> {
    if member.value.is_null() {
        return Ok(Json::Null);
    }
    let mut value = json(&member.value, file)?;
    let has_booleans = matches!(member.key.as_str(), "options" | "user_lockout_config");
    for (name, inner) in value.as_object_mut().into_iter().flatten() {
        if has_booleans && NESTED_BOOLEANS.contains(&name.as_str()) {
            to_boolean(inner);
        }
        if is_text_map(&member.key) && (inner.is_number() || inner.is_boolean()) {
            *inner = inner.to_string().into();
        }
    }
    Ok(value)
}

pub(super) fn insert(
    object: &mut Map<String, Json>,
    member: &Member,
    value: Json,
    file: &str,
) -> Result<(), Failure> {
    if object.insert(member.key.clone(), value).is_none() {
        return Ok(());
    }
    let place = format!("{file}, line {}", member.line);
    Err(wrong(&place, &format!("{} is given twice", member.key)))
}

/// The fields of an object with the types that the server declares.
pub(super) fn declared(object: &Object, schema: Fields<'_>) -> Result<Map<String, Json>, Failure> {
    let mut fields = object.fields.clone();
    for (name, value) in &mut fields {
        let Some(declared) = schema.schema(name).filter(|_| !schema.is_duration(name)) else {
            continue;
        };
        let kind = declared["items"]["type"].as_str().or_else(|| declared["type"].as_str());
        let is_null_word = object.origins.get(name).is_some_and(|origin| origin.is_null_word);
        let convert: fn(&mut Json) = match kind {
            Some("string") if is_null_word => {
                let text = format!(
                    "{name} takes text, so null is ambiguous: put it in quotes for that text, or write \"\" for none"
                );
                return Err(wrong(object.place_of(name), &text));
            }
            Some("string") => to_text,
            Some("boolean") => to_boolean,
            Some("integer") => to_integer,
            _ => continue,
        };
        match value {
            Json::Array(items) => items.iter_mut().for_each(convert),
            one => convert(one),
        }
    }
    Ok(fields)
}

fn to_text(value: &mut Json) {
    if value.is_number() {
        *value = value.to_string().into();
    }
}

/// Accepts the words of YAML 1.1. Like [`to_integer`], it leaves other values for the server to refuse.
fn to_boolean(value: &mut Json) {
    match value.as_str().map(str::to_ascii_lowercase).as_deref() {
        Some("true" | "yes" | "y" | "on") => *value = true.into(),
        Some("false" | "no" | "n" | "off") => *value = false.into(),
        _ => {}
    }
}

fn to_integer(value: &mut Json) {
    let Some(text) = value.as_str().map(|text| text.replace('_', "")) else {
        return;
    };
    let parsed = match text.split_at_checked(2) {
        Some(("0x", digits)) => i64::from_str_radix(digits, 16).ok(),
        Some(("0o", digits)) => i64::from_str_radix(digits, 8).ok(),
        Some(("0b", digits)) => i64::from_str_radix(digits, 2).ok(),
        // The text of a float such as `1e3` has only digits if it is whole.
        _ => text.parse().ok().or_else(|| text.parse::<f64>().ok()?.to_string().parse().ok()),
    };
    if let Some(number) = parsed {
        *value = Json::Number(Number::from(number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_without_quotes_keep_their_spelling() {
        let words = "01067 NO True 1e3 1e+3 1.10 0x10 -0 1_000 .inf 2026-01-02 12:30 null \
            123456789012345678901234567890 true 7";
        for word in words.split(' ') {
            let mut value = json(&Value::Bare(word.to_owned()), "f").ok().unwrap();
            to_text(&mut value);
            assert!(value == word || word == "true" && value == true, "{word}: {value}");
        }
    }

    #[test]
    fn numbers_and_booleans_can_have_any_notation() {
        for (word, number) in
            [("0x10", 16), ("0o17", 15), ("1_000", 1000), ("1e3", 1000), ("+5", 5)]
        {
            let mut value = json!(word);
            to_integer(&mut value);
            assert_eq!(value, json!(number));
        }
        for (word, expected) in [("NO", json!(false)), ("on", json!(true)), ("1.5", json!("1.5"))] {
            let mut value = json!(word);
            to_boolean(&mut value);
            to_integer(&mut value);
            assert_eq!(value, expected);
        }
    }
}
