//! Writes objects as HCL, for files and for people.

use crate::output::printable;
use serde_json::{Map, Value as Json};
use std::fmt::Write as _;

const MARKER: &str = "EOF";

/// Fields with aligned values, one a line.
pub(super) fn lines(fields: &Map<String, Json>) -> String {
    let names: Vec<String> = fields.keys().map(|name| key(name)).collect();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    let mut text = String::new();
    for (name, value) in names.iter().zip(fields.values()) {
        let padding = " ".repeat(width - name.len());
        let _infallible = writeln!(text, "{name}{padding} = {}", literal(value));
    }
    text
}

/// A block with a kind, a name and its fields.
pub(crate) fn block(kind: &str, name: &str, fields: &Map<String, Json>) -> String {
    let head = format!("{kind} {}", Json::from(name));
    if fields.is_empty() {
        return format!("{head} {{}}\n");
    }
    // Lines of a here-document must not be indented.
    let mut is_inside = false;
    let mut text = format!("{head} {{\n");
    for line in lines(fields).lines() {
        let indentation = if is_inside || line.is_empty() { "" } else { "  " };
        let _infallible = writeln!(text, "{indentation}{line}");
        is_inside = line.ends_with(&format!("<<{MARKER}")) || is_inside && line != MARKER;
    }
    text + "}\n"
}

fn key(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    if !name.is_empty() && name.chars().all(is_plain) {
        name.to_owned()
    } else {
        Json::from(name).to_string()
    }
}

fn literal(value: &Json) -> String {
    match value {
        Json::String(text) if is_document(text) => format!("<<{MARKER}\n{text}{MARKER}"),
        other => on_one_line(other),
    }
}

/// A value on one line.
fn on_one_line(value: &Json) -> String {
    match value {
        Json::Array(items) => {
            let items: Vec<String> = items.iter().map(on_one_line).collect();
            format!("[{}]", items.join(", "))
        }
        Json::Object(members) if members.is_empty() => "{}".to_owned(),
        Json::Object(members) => {
            let members: Vec<String> = members
                .iter()
                .map(|(name, value)| format!("{} = {}", key(name), on_one_line(value)))
                .collect();
            format!("{{ {} }}", members.join(", "))
        }
        other => other.to_string(),
    }
}

/// Whether a text can be written as a here-document.
fn is_document(text: &str) -> bool {
    let lines = text.trim_end_matches('\n').matches('\n').count();
    lines > 0
        && text.ends_with('\n')
        && printable(text) == text
        && !text.contains('\r')
        && text.lines().all(|line| line != MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_hcl::{Node, read_config};
    use serde_json::json;

    #[test]
    fn written_blocks_can_be_read() {
        let fields = json!({ "a": "x\"${y}", "policy": "l 1\n\n  l 2\n", "list": ["a", 1, true], "m": { "a/b": {} } });
        let text = block("path", "a/b", fields.as_object().unwrap());
        let expected = "path \"a/b\" {\n  a      = \"x\\\"${y}\"\n  policy = <<EOF\nl 1\n\n  l 2\nEOF\n  \
            list   = [\"a\", 1, true]\n  m      = { \"a/b\" = {} }\n}\n";
        assert_eq!(text, expected);
        let members = read_config(&text).unwrap();
        let Node::Object(blocks) = &members[0].value else { panic!("a block") };
        let Node::Object(read) = &blocks[0].value else { panic!("an object") };
        assert_eq!(read[0].value, Node::Text("x\"${y}".to_owned()));
        assert_eq!(read[1].value, Node::Text("l 1\n\n  l 2\n".to_owned()));
    }
}
