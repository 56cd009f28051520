//! Writes JSON values as YAML, in the layout of Vault's CLI.

use serde_json::Value as Json;

/// Words that YAML 1.1 reads as a boolean or as null.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// A YAML document that ends with a line break.
pub(crate) fn to_yaml(value: &Json) -> String {
    let mut text = String::new();
    write(&mut text, value, 0);
    text
}

/// Continues the current line with a value whose further lines have this indentation.
fn write(text: &mut String, value: &Json, indent: usize) {
    let margin = |index: usize| " ".repeat(if index == 0 { 0 } else { indent });
    match value {
        Json::Object(members) if !members.is_empty() => {
            for (index, (key, member)) in members.iter().enumerate() {
                *text += &format!("{}{}:", margin(index), scalar(key));
                let (inner, is_block) = match member {
                    Json::Object(members) => (indent + 2, !members.is_empty()),
                    Json::Array(items) => (indent, !items.is_empty()),
                    _ => (indent + 2, false),
                };
                *text += &match is_block {
                    true => format!("\n{}", " ".repeat(inner)),
                    false => " ".to_owned(),
                };
                write(text, member, inner);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                *text += &format!("{}- ", margin(index));
                write(text, item, indent + 2);
            }
        }
        Json::String(lines) if is_literal(lines) => {
            *text += if lines.ends_with('\n') { "|\n" } else { "|-\n" };
            for line in lines.lines() {
                *text += &format!("{}{line}\n", " ".repeat(indent.max(2)));
            }
        }
        Json::String(line) => *text += &format!("{}\n", scalar(line)),
        other => *text += &format!("{other}\n"),
    }
}

/// Whether a text has several lines that a literal block keeps exactly.
fn is_literal(text: &str) -> bool {
    text.contains('\n')
        && text.starts_with(|first: char| first.is_ascii_graphic())
        && !text.ends_with("\n\n")
        && !text.contains(" \n")
        && text.chars().all(|c| matches!(c, '\n' | ' '..='~'))
}

/// A string, in quotes unless every parser reads it as the same string without them.
fn scalar(text: &str) -> String {
    let is_number_like = |c: char| c.is_ascii_hexdigit() || "+-._: xXoOtTZ".contains(c);
    // IDs and versions start with a digit too, but no number or date has so many separators.
    let is_id = text.matches('-').count() > 3 || text.split('.').count() > 2;
    let is_plain = match text.chars().next() {
        Some('0'..='9') => is_id || !text.chars().all(is_number_like),
        Some(first) => first.is_alphabetic() || first == '/',
        None => false,
    };
    if is_plain
        && text.chars().all(|c| c.is_alphanumeric() || " _-./+=:@,()*".contains(c))
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !KEYWORDS.contains(&text.to_lowercase().as_str())
    {
        return text.to_owned();
    }
    // JSON's escapes are valid in YAML, which needs some more.
    let escape = |c: char| match c {
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(c))
        }
        c => c.to_string(),
    };
    Json::from(text).to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn layout_is_vaults() {
        let value =
            json!({ "l": [{ "a": 1, "b": [] }, [null]], "n": { "m": "a\nb\n" }, "v": "2.0.1" });
        let expected = "l:\n- a: 1\n  b: []\n- - null\n\"n\":\n  m: |\n    a\n    b\nv: 2.0.1\n";
        assert_eq!(to_yaml(&value), expected);
    }

    #[test]
    fn strings_are_read_back_unchanged() {
        for text in [
            "",
            "true",
            "No",
            "010",
            "1e3",
            "0x1F",
            "1:30",
            "2020-01-01",
            "~",
            "a: b",
            "a #b",
            "- a",
            "a ",
            " a\nb",
            "a\n\nb",
            "a\n\n",
            "a\r\nb",
            "a\n b",
            "\u{85}\u{2028}\u{1b}",
            "é'\"\\",
        ] {
            let value = json!({ text: [text] });
            let read: Json = serde_saphyr::from_str(&to_yaml(&value)).unwrap();
            assert_eq!(read, value);
        }
    }
}
