//! Values and tables as Vault's CLI writes them. Scripts parse these with grep and awk.

use crate::response::elements;
use holdfast_client::ServerRefusal;
use holdfast_types::format_go_duration;
use serde_json::{Map, Value as Json};
use std::time::Duration;

/// Indented JSON with the escapes of Go's encoder. These characters occur only inside strings.
pub(crate) fn json(value: &Json) -> String {
    format!("{value:#}")
        .replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029")
}

/// A value with the keys of all its objects in order, as Go writes maps.
pub(crate) fn sorted(value: &Json) -> Json {
    let mut sorted = value.clone();
    sorted.sort_all_objects();
    sorted
}

/// The members that `defaults` has, in its order, as decoding into a Go struct gives them.
pub(crate) fn shaped(value: &Json, mut defaults: Json) -> Json {
    for (name, member) in defaults.as_object_mut().into_iter().flatten() {
        if !value[name].is_null() {
            *member = value[name].clone();
        }
    }
    defaults
}

/// A value as Go's `%v` writes it.
pub(crate) fn value(json: &Json) -> String {
    match json {
        Json::Null => "<nil>".to_owned(),
        Json::String(text) => text.clone(),
        Json::Array(items) => bracketed(items.iter().map(value)),
        Json::Object(members) => {
            let members = in_order(members).map(|(key, member)| format!("{key}:{}", value(member)));
            format!("map{}", bracketed(members))
        }
        other => other.to_string(),
    }
}

/// The value of a struct's field, which is empty if the server has left it out.
pub(crate) fn cell(json: &Json) -> String {
    if json.is_null() { String::new() } else { value(json) }
}

/// The fields of an object whose names are separated by spaces, as cells.
pub(crate) fn cells(object: &Json, names: &str) -> Vec<String> {
    names.split(' ').map(|name| cell(&object[name])).collect()
}

/// A list of strings as Go's `%q` writes it.
pub(crate) fn quoted_list(list: &Json) -> String {
    bracketed(elements(list).iter().map(Json::to_string))
}

fn bracketed(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}

/// The members of an object, sorted by key.
pub(crate) fn in_order(members: &Map<String, Json>) -> impl Iterator<Item = (&String, &Json)> {
    let mut members: Vec<_> = members.iter().collect();
    members.sort_by_key(|(key, _)| *key);
    members.into_iter()
}

/// Seconds as a duration without its zero units, such as `1h` or `1h30m`.
pub(crate) fn duration(seconds: &Json) -> String {
    let Some(count) = seconds.as_u64() else {
        return value(seconds);
    };
    format_go_duration(Duration::from_secs(count)).replace("m0s", "m").replace("h0m", "h")
}

/// The value of a field. Its name decides whether a number is shown as a duration.
pub(crate) fn field(name: &str, json: &Json) -> String {
    let last = name.rsplit('_').next().unwrap_or_default();
    if ["period", "ttl", "duration"].contains(&last) || ["lease_max", "ttl_max"].contains(&name) {
        duration(json)
    } else {
        value(json)
    }
}

/// A row of two columns.
pub(crate) fn row(key: &str, value: impl Into<String>) -> Vec<String> {
    vec![key.to_owned(), value.into()]
}

/// One row for each member of an object.
pub(crate) fn rows(object: &Json) -> Vec<Vec<String>> {
    let members = object.as_object().into_iter().flat_map(in_order);
    members.map(|(key, json)| row(key, field(key, json))).collect()
}

/// Aligned columns. An empty cell is `n/a`, so that every row has the same number of fields.
pub(crate) fn columns(rows: &[Vec<String>]) -> String {
    let shown = |cell: &String| match cell.trim() {
        "" => "n/a".to_owned(),
        cell => cell.to_owned(),
    };
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(shown).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..rows.first().map_or(0, Vec::len)).map(width).collect();
    let line = |row: &Vec<String>| {
        let padded = row
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell}{}", " ".repeat(width + 4 - cell.chars().count())));
        padded.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A title between equals signs, about `width` characters wide.
pub(crate) fn banner(title: &str, width: usize) -> String {
    let signs = match width.saturating_sub(title.len() + 2) {
        0 => 2,
        room => room.div_ceil(2),
    };
    format!("{0} {title} {0}", "=".repeat(signs))
}

/// An error of the server, in which scripts look for the status and the messages.
pub(crate) fn refusal(refusal: &ServerRefusal) -> String {
    let errors: String = refusal
        .errors
        .iter()
        .chain(&refusal.warnings)
        .map(|error| error.replace('\n', "\n  "))
        .map(|error| format!("\n* {error}"))
        .collect();
    format!("Error making API request.\n\nCode: {}. Errors:\n{errors}", refusal.status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_are_written_as_in_vault() {
        for (name, given, expected) in [
            ("o", json!({ "z": 1, "a": [1.5, "x", null] }), "map[a:[1.5 x <nil>] z:1]"),
            ("ttl", json!(0), "0s"),
            ("max_ttl", json!(2_764_800), "768h"),
            ("period", json!(5400), "1h30m"),
            ("token_ttl", json!(3610), "1h10s"),
            ("ttl", json!("30m"), "30m"),
            ("cattl", json!(60), "60"),
        ] {
            assert_eq!(field(name, &given), expected);
        }
    }
}
