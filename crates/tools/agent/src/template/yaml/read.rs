//! Reads the first document of a text.

use super::scalar::resolve;
use holdfast_template::{ListKind, Map, MapKind, Outcome, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};
use std::collections::BTreeMap;

const INVALID: &str = "the text is not YAML";
/// Maximum nesting depth of a YAML document that an agent template parses.
const NESTING_MAX: usize = 100;

/// A sequence or mapping that is not complete. The items of a mapping are keys and values in turn.
struct Open {
    anchor: usize,
    items: Vec<Value>,
}

pub(in crate::template) fn read(text: &str) -> Outcome {
    let mut open: Vec<Open> = Vec::new();
    let mut anchors: BTreeMap<usize, Value> = BTreeMap::new();
    for event in Parser::new_from_str(text) {
        let (anchor, value) = match event.map_err(|_| INVALID)?.0 {
            Event::Scalar { tag: Some(_), .. }
            | Event::SequenceStart { tag: Some(_), .. }
            | Event::MappingStart { tag: Some(_), .. } => {
                return Err("YAML tags are not supported".into());
            }
            Event::Scalar { value, style, anchor_id, .. } => {
                let typed = resolve(&value).filter(|_| matches!(style, ScalarStyle::Plain { .. }));
                (anchor_id, typed.unwrap_or_else(|| Value::from(&*value)))
            }
            Event::Alias { anchor_id, .. } => (0, anchors.get(&anchor_id).ok_or(INVALID)?.clone()),
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if open.len() == NESTING_MAX {
                    return Err("the document is nested more than 100 levels deep".into());
                }
                open.push(Open { anchor: anchor_id, items: Vec::new() });
                continue;
            }
            Event::SequenceEnd { .. } => {
                let Open { anchor, items } = open.pop().ok_or(INVALID)?;
                (anchor, Value::list(ListKind::Any, items))
            }
            Event::MappingEnd { .. } => {
                let Open { anchor, items } = open.pop().ok_or(INVALID)?;
                (anchor, mapping(&items)?.into())
            }
            Event::UnresolvedAlias { .. } => return Err(INVALID.into()),
            _ => continue,
        };
        anchors.insert(anchor, value.clone());
        match open.last_mut() {
            Some(parent) => parent.items.push(value),
            None => return Ok(value),
        }
    }
    Ok(Value::Nil)
}

fn mapping(items: &[Value]) -> Result<Map, &'static str> {
    let map = Map::new(MapKind::AnyKeys, []);
    for pair in items.as_chunks::<2>().0 {
        match pair {
            [Value::Text(key), Value::Map(merged)] if **key == *b"<<" => {
                map.members.borrow_mut().extend(merged.entries());
            }
            [Value::Text(key), value] if **key != *b"<<" => map.set(key, value.clone()),
            _ => return Err("only strings are supported as keys, and only one map after <<"),
        }
    }
    Ok(map)
}
