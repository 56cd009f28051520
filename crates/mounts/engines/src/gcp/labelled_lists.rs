//! Labelled lists of strings in the syntax of policies: `resource "a" { roles = ["b", "c"] }`, or the same as JSON.

use holdfast_hcl::{Member, Node, read};

/// Reads blocks of this kind that contain only this list. Returns them by label, in their order. The error contains nothing
/// of the text.
pub(super) fn labelled_lists(
    text: &str,
    kind: &str,
    list: &str,
) -> Result<Vec<(String, Vec<String>)>, String> {
    let members = read(text)
        .map_err(|why| format!("line {}, column {}: {}", why.line, why.column, why.what))?;
    let mut found = Vec::new();
    for Member { key, value, line } in members {
        let Node::Object(blocks) = value else {
            return Err(format!("line {line}: expected {kind} \"NAME\" {{ … }}"));
        };
        for block in blocks {
            let strings = strings(block.value, list).filter(|_| key == kind);
            let wrong =
                || format!("line {}: expected {kind} \"NAME\" {{ {list} = [ … ] }}", block.line);
            found.push((block.key, strings.ok_or_else(wrong)?));
        }
    }
    Ok(found)
}

/// The strings of a block's only member.
fn strings(block: Node, list: &str) -> Option<Vec<String>> {
    let Node::Object(mut members) = block else {
        return None;
    };
    let only = members.pop().filter(|only| members.is_empty() && only.key == list)?;
    let Node::List(items) = only.value else {
        return None;
    };
    let string = |item| match item {
        Node::Text(text) => Some(text),
        _ => None,
    };
    items.into_iter().map(string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hcl_and_json_give_the_same_lists() {
        let hcl = "resource \"//a/b\" {\n roles = [\n \"x\", \"y\"\n ],\n}\nresource \"c\" { roles = [] }";
        let json = r#"{"resource": {"//a/b": {"roles": ["x", "y"]}, "c": {"roles": []}}}"#;
        let expected = vec![
            ("//a/b".to_owned(), vec!["x".to_owned(), "y".to_owned()]),
            ("c".to_owned(), Vec::new()),
        ];
        for text in [hcl, json] {
            assert_eq!(labelled_lists(text, "resource", "roles"), Ok(expected.clone()));
        }
    }

    #[test]
    fn other_blocks_are_refused_without_their_text() {
        for text in [
            "canary",
            "canary = 1",
            "canary \"a\" { roles = [] }",
            "resource \"a\" { canary = [] }",
            "resource \"a\" { roles = [], canary = 1 }",
            "resource \"a\" { roles = [1] }",
        ] {
            let why = labelled_lists(text, "resource", "roles").unwrap_err();
            assert!(why.starts_with("line 1") && !why.contains("canary"), "{why}");
        }
    }
}
