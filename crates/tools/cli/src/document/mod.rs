//! HCL, JSON and YAML as one tree, in which values without quotes are still as they were typed.
//!
//! YAML itself would make a number of `01067` and a boolean of `NO`. Only the field knows its type.

mod yaml;
mod yaml_output;

pub(crate) use yaml::parse as parse_yaml;
pub(crate) use yaml_output::to_yaml;

use holdfast_hcl::Node;
use serde_json::Value as Json;

/// No `Debug`: it may hold secrets.
#[derive(Clone)]
pub(crate) enum Value {
    /// `null` in HCL and JSON, an omitted value in YAML.
    Null,
    /// A value without quotes.
    Bare(String),
    Text(String),
    List(Vec<Self>),
    Object(Vec<Member>),
}

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) key: String,
    pub(crate) value: Value,
    /// The line of the key, from 1; 0 if it is not known.
    pub(crate) line: usize,
}

impl Value {
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else {
            return None;
        };
        let member = members.iter().find(|member| member.key == key)?;
        Some(&member.value)
    }

    /// The text, with or without quotes.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Bare(text) | Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Whether the value is omitted, or is one of YAML's words for null.
    pub(crate) fn is_null(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Bare(word) => matches!(word.as_str(), "null" | "Null" | "NULL" | "~"),
            _ => false,
        }
    }
}

impl From<holdfast_hcl::Member> for Member {
    fn from(member: holdfast_hcl::Member) -> Self {
        Self { key: member.key, value: member.value.into(), line: member.line }
    }
}

impl From<Node> for Value {
    fn from(node: Node) -> Self {
        match node {
            Node::Null => Self::Null,
            Node::Boolean(value) => Self::Bare(value.to_string()),
            Node::Number(digits) => Self::Bare(digits),
            Node::Text(text) => Self::Text(text),
            Node::List(items) => Self::List(items.into_iter().map(Self::from).collect()),
            Node::Object(members) => Self::Object(members.into_iter().map(Member::from).collect()),
        }
    }
}

impl From<Json> for Value {
    fn from(json: Json) -> Self {
        let member = |(key, value): (String, Json)| Member { key, value: value.into(), line: 0 };
        match json {
            Json::Null => Self::Null,
            Json::Bool(_) | Json::Number(_) => Self::Bare(json.to_string()),
            Json::String(text) => Self::Text(text),
            Json::Array(items) => Self::List(items.into_iter().map(Self::from).collect()),
            Json::Object(members) => Self::Object(members.into_iter().map(member).collect()),
        }
    }
}
