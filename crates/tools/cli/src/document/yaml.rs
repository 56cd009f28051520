//! Builds the tree from the events of a YAML parser. Errors have the line, and never a value.

use super::{Member, Value};
use serde_saphyr::granit_parser::{ErrorKind, Event, Parser, ScanError, StrInput};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum nesting depth of a YAML document, also through aliases.
const DEPTH_MAX: usize = 64;
/// Maximum number of bytes that the anchors and aliases of a YAML document can copy.
const COPIED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The key that includes the members of other mappings.
const MERGE: &str = "<<";

/// The documents of a text with their first lines. Empty documents are left out.
pub(crate) fn parse(text: &str) -> Result<Vec<(usize, Value)>, String> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), line: 1, anchors: BTreeMap::new(), copied: 0 };
    let mut documents = Vec::new();
    loop {
        match reader.event()? {
            Event::StreamEnd { .. } => return Ok(documents),
            event if event.is_node() => {
                let line = reader.line;
                let document = reader.value(event, 0)?;
                if !document.is_null() {
                    documents.push((line, document));
                }
            }
            _ => {}
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
    anchors: BTreeMap<usize, Value>,
    copied: usize,
}

impl<'a> Reader<'a> {
    fn wrong(&self, what: &str) -> String {
        format!("line {}: {what}", self.line)
    }

    fn event(&mut self) -> Result<Event<'a>, String> {
        let next = self.parser.next_event().ok_or_else(|| self.wrong("the YAML ends too early"))?;
        let (event, span) = next.map_err(|error| syntax_error(&error))?;
        self.line = span.start.line();
        Ok(event)
    }

    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(self.wrong("nested too deeply"));
        }
        let tag = event.tag().map(|tag| tag.core_suffix().unwrap_or_default());
        let is_text = match tag {
            None | Some("bool" | "int" | "float" | "null" | "seq" | "map") => false,
            Some("str") => true,
            Some(_) => {
                return Err(self.wrong("tags are not supported; quote a string that begins with !"));
            }
        };
        let anchor = event.anchor_id();
        let value = match event {
            Event::Scalar { value, style, .. } => match style.is_plain() && !is_text {
                true if style.is_omitted() => Value::Null,
                true => Value::Bare(value.into_owned()),
                false => Value::Text(value.into_owned()),
            },
            Event::SequenceStart { .. } => self.list(depth)?,
            Event::MappingStart { .. } => self.object(depth)?,
            Event::Alias { anchor_id, .. } => {
                let value = self
                    .anchors
                    .get(&anchor_id)
                    .ok_or_else(|| self.wrong("the alias is inside its anchor"))?;
                self.copied = self.copied_with(value, depth)?;
                value.clone()
            }
            _ => return Err(self.wrong("expected a value")),
        };
        if let Some(anchor) = anchor {
            self.copied = self.copied_with(&value, depth)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    /// The bytes that will have been copied after this value, if that is within the limits.
    fn copied_with(&self, value: &Value, depth: usize) -> Result<usize, String> {
        let copied = size(value, depth).map(|size| self.copied + size);
        copied
            .filter(|copied| *copied <= COPIED_BYTES_MAX)
            .ok_or_else(|| self.wrong("the aliases expand to more than 64 MiB or 64 levels"))
    }

    fn list(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd { .. } => return Ok(Value::List(items)),
                event => items.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value, String> {
        let (mut members, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        loop {
            let key = match self.event()? {
                Event::MappingEnd { .. } => break,
                event => self.value(event, depth + 1)?,
            };
            let line = self.line;
            let name = key.text().ok_or_else(|| self.wrong("a key must be a string"))?;
            let is_merge = matches!(&key, Value::Bare(word) if word == MERGE);
            if !is_merge && !keys.insert(name.to_owned()) {
                return Err(self.wrong(&format!("{name} is given twice")));
            }
            let event = self.event()?;
            match self.value(event, depth + 1)? {
                Value::List(objects) if is_merge => merged.extend(objects),
                object if is_merge => merged.push(object),
                value => members.push(Member { key: name.to_owned(), value, line }),
            }
        }
        for object in merged {
            let Value::Object(more) = object else {
                return Err(self.wrong("<< takes a mapping or a list of mappings"));
            };
            let new = more.into_iter().filter(|more| keys.insert(more.key.clone()));
            members.extend(new);
        }
        Ok(Value::Object(members))
    }
}

/// The bytes that a value needs; `None` if it is nested too deeply at this depth.
fn size(value: &Value, depth: usize) -> Option<usize> {
    if depth > DEPTH_MAX {
        return None;
    }
    let inside: Option<usize> = match value {
        Value::Null => Some(0),
        Value::Bare(text) | Value::Text(text) => Some(text.len()),
        Value::List(items) => items.iter().map(|item| size(item, depth + 1)).sum(),
        Value::Object(members) => members
            .iter()
            .map(|member| Some(member.key.len() + size(&member.value, depth + 1)?))
            .sum(),
    };
    Some(size_of::<Member>() + inside?)
}

fn syntax_error(error: &ScanError) -> String {
    let what = match error.kind() {
        // The parser's message contains the character.
        ErrorKind::UnexpectedCharacter { .. } => "unexpected character".to_owned(),
        kind => kind.to_string(),
    };
    let (line, column) = (error.marker().line(), error.marker().col() + 1);
    format!("line {line}, column {column}: this is not valid YAML: {what}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_documents_are_read_with_merges() {
        let text =
            "---\n---\na: &a {x: 01067, y: NO}\nb: {<<: *a, y: !!str 1}\n---\n# none\n---\nc:\n";
        let documents = parse(text).unwrap();
        let lines: Vec<usize> = documents.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [3, 8]);
        let merged = documents[0].1.get("b").unwrap();
        assert!(matches!(merged.get("x"), Some(Value::Bare(word)) if word == "01067"));
        assert!(matches!(merged.get("y"), Some(Value::Text(text)) if text == "1"));
        assert!(matches!(documents[1].1.get("c"), Some(Value::Null)));
    }

    #[test]
    fn errors_have_the_line_but_no_value() {
        for (text, expected) in [
            ("a:\n  b:\n\tc: canary\n", "line 3"),
            ("a: canary\na: canary\n", "line 2: a is given twice"),
            ("a: 1\nb: !canary x\n", "line 2: tags"),
            ("a: 1\nb: *canary\n", "line 2"),
            ("a: &a [*a]\n", "line 1"),
        ] {
            let error = parse(text).err().unwrap();
            assert!(error.starts_with(expected), "{error}");
            assert!(!error.contains("canary"), "{error}");
        }
    }

    #[test]
    fn aliases_cannot_exhaust_memory_or_stack() {
        for (aliases, levels) in [(9, 12), (1, 100)] {
            let mut text = format!("a0: &a0 {}\n", "x".repeat(1000));
            for level in 1..levels {
                let items = format!("*a{},", level - 1).repeat(aliases);
                text += &format!("a{level}: &a{level} [{items}]\n");
            }
            assert!(parse(&text).err().unwrap().contains("aliases expand"));
        }
    }
}
