//! Reads the operation IDs and response schemas that `operations.txt` and `schemas.txt` declare.

use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A line of `operations.txt`.
#[derive(Clone, Copy, Default)]
pub(super) struct DeclaredOperation {
    pub(super) id: Option<&'static str>,
    response: Option<&'static str>,
}

/// By method and route.
static OPERATIONS: LazyLock<BTreeMap<(&str, &str), DeclaredOperation>> = LazyLock::new(|| {
    let parse = |line: &'static str| {
        let words: Vec<&str> = line.split(' ').collect();
        let declared = DeclaredOperation {
            id: Some(words[2]).filter(|id| *id != "-"),
            response: words.get(3).copied(),
        };
        ((words[0], words[1]), declared)
    };
    lines(include_str!("operations.txt")).map(parse).collect()
});

/// The members of each object.
static OBJECTS: LazyLock<BTreeMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let (mut objects, mut name) = (BTreeMap::<_, Vec<_>>::new(), "");
    for line in lines(include_str!("schemas.txt")) {
        let members;
        (name, members) = line.split_once(" =").unwrap_or((name, line));
        objects.entry(name).or_default().extend(members.split_whitespace());
    }
    objects
});

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

impl DeclaredOperation {
    pub(super) fn of(method: &str, route: &str) -> Self {
        OPERATIONS.get(&(method, route)).copied().unwrap_or_default()
    }
}

/// The document's `components.schemas`. A schema is added with the first reference to it.
#[derive(Default)]
pub(super) struct ComponentSchemas(pub(super) Map<String, Json>);

impl ComponentSchemas {
    /// The `content` of an operation's successful response, if it is declared.
    pub(super) fn content(&mut self, operation: DeclaredOperation) -> Option<Json> {
        let name = operation.response?;
        if name.contains('/') {
            return Some(json!({ name: { "schema": { "type": "string", "format": "binary" } } }));
        }
        let schema = self.reference(&format!("{name}Response"), |schemas| {
            let mut properties = schemas.properties("Envelope");
            properties.insert("data".to_owned(), schemas.schema(&format!("{name}?")));
            json!({ "type": "object", "properties": properties })
        });
        Some(json!({ "application/json": { "schema": schema } }))
    }

    fn reference(&mut self, name: &str, define: impl FnOnce(&mut Self) -> Json) -> Json {
        if !self.0.contains_key(name) {
            let schema = define(self);
            self.0.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn properties(&mut self, object: &str) -> Map<String, Json> {
        let mut properties = Map::new();
        for member in &OBJECTS[object] {
            if let Some(other) = member.strip_prefix("..") {
                properties.extend(self.properties(other));
            } else {
                let (name, kind) = member.split_once(':').unwrap_or((member, "str"));
                properties.insert(name.to_owned(), self.schema(kind));
            }
        }
        properties
    }

    fn schema(&mut self, kind: &str) -> Json {
        let last = kind.len() - 1;
        match kind.as_bytes() {
            [.., b'?'] => {
                let mut schema = self.schema(&kind[..last]);
                // OpenAPI 3.0 ignores the siblings of a reference.
                if schema.get("$ref").is_some() {
                    schema = json!({ "allOf": [schema] });
                }
                schema["nullable"] = Json::Bool(true);
                schema
            }
            b"str" => json!({ "type": "string" }),
            b"int" => json!({ "type": "integer", "format": "int64" }),
            b"bool" => json!({ "type": "boolean" }),
            b"{any}" => json!({ "type": "object", "additionalProperties": true }),
            [b'[', .., b']'] => json!({ "type": "array", "items": self.schema(&kind[1..last]) }),
            [b'{', .., b'}'] => {
                json!({ "type": "object", "additionalProperties": self.schema(&kind[1..last]) })
            }
            _ if OBJECTS[kind].is_empty() => self.schema("{any}"),
            _ => self.reference(kind, |schemas| {
                let properties = schemas.properties(kind);
                json!({ "type": "object", "properties": properties })
            }),
        }
    }
}
