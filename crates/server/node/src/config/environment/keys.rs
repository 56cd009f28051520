//! Finds the key that a variable names, and its type, in the serde declarations of [`Config`]. So a
//! new key has its variable without being listed anywhere.
//!
//! A deserializer offers each struct the one field with which the name continues. Where the name
//! ends, the type says what it wants, and the deserializer returns that as its error.

use crate::config::Config;
use serde::de::value::StrDeserializer;
use serde::de::{self, Deserialize as _, DeserializeSeed, Visitor};

/// What a key contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Text,
    Boolean,
    Integer,
    Number,
    /// One of these words.
    Word(&'static [&'static str]),
    List,
    Table,
    /// The type decides by the value, as that of `api.tls` does.
    Any,
}

/// A key of the configuration.
pub(super) struct Key {
    /// The tables that contain it, and its name.
    pub(super) path: Vec<String>,
    pub(super) shape: Shape,
}

/// What the name of a variable stands for.
pub(super) enum Meaning {
    Key(Key),
    /// It begins as the keys of a section do, but names none. The text says what is possible.
    Misspelled(String),
    /// It has nothing to do with the configuration.
    Unrelated,
}

/// The variable of a key.
fn variable(path: &[String]) -> String {
    format!("HOLDFAST_{}", path.join("_").to_ascii_uppercase())
}

pub(super) fn meaning(name: &str) -> Meaning {
    let Some(rest) = name.strip_prefix("HOLDFAST_") else {
        return Meaning::Unrelated;
    };
    let mut path = Vec::new();
    let found = Config::deserialize(Probe { rest: &rest.to_ascii_lowercase(), path: &mut path });
    match found {
        _ if path.is_empty() => Meaning::Unrelated,
        // A section has no variable of its own, and scripts use names such as HOLDFAST_NODE.
        Err(Found::Key(Shape::Table)) if path.len() == 1 => Meaning::Unrelated,
        Err(Found::Key(shape)) => Meaning::Key(Key { path, shape }),
        Err(Found::NoField(fields)) => Meaning::Misspelled(format!(
            "is not a configuration key; {}_ continues with one of {}",
            variable(&path),
            fields.join(", ").to_ascii_uppercase()
        )),
        Ok(_) | Err(Found::Nothing) => Meaning::Misspelled(format!(
            "is not a configuration key; {} takes the whole value of {}",
            variable(&path),
            path.join(".")
        )),
    }
}

#[derive(Debug, thiserror::Error)]
enum Found {
    #[error("a key")]
    Key(Shape),
    #[error("none of the fields of a table")]
    NoField(&'static [&'static str]),
    #[error("no key")]
    Nothing,
}

impl de::Error for Found {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self::Nothing
    }
}

struct Probe<'a> {
    /// What is left of the name, in lower case.
    rest: &'a str,
    path: &'a mut Vec<String>,
}

impl Probe<'_> {
    const fn found(&self, shape: Shape) -> Found {
        if self.rest.is_empty() { Found::Key(shape) } else { Found::Nothing }
    }
}

/// What follows a field in a name that begins with it.
fn after<'a>(name: &'a str, field: &str) -> Option<&'a str> {
    match name.strip_prefix(field)? {
        "" => Some(""),
        rest => rest.strip_prefix('_').filter(|rest| !rest.is_empty()),
    }
}

macro_rules! shapes {
    ($($shape:ident: $($method:ident)+;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Found> {
            Err(self.found(Shape::$shape))
        }
    )+)+};
}

impl<'de> de::Deserializer<'de> for Probe<'_> {
    type Error = Found;

    /// The type does not tell its fields, so the rest of the name counts as one.
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Found> {
        if !self.rest.is_empty() {
            self.path.push(self.rest.to_owned());
        }
        Err(Found::Key(Shape::Any))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Found> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Found> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        words: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Found> {
        Err(self.found(Shape::Word(words)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Found> {
        let Self { rest, path } = self;
        if rest.is_empty() {
            return Err(Found::Key(Shape::Table));
        }
        let matches = fields.iter().filter_map(|field| Some((*field, after(rest, field)?)));
        // The longest, so that `members_file` is not a key within `members`.
        let longest = matches.max_by_key(|(field, _)| field.len());
        let (field, rest) = longest.ok_or(Found::NoField(fields))?;
        path.push(field.to_owned());
        visitor.visit_map(OneField { field, rest, path })
    }

    shapes! {
        Text: deserialize_str deserialize_string deserialize_char;
        Boolean: deserialize_bool;
        Integer: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64;
        Integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64;
        Number: deserialize_f32 deserialize_f64;
        List: deserialize_seq;
    }

    serde::forward_to_deserialize_any! {
        bytes byte_buf unit unit_struct tuple tuple_struct map identifier ignored_any
    }
}

/// A table with one field. Its value always ends the deserialization.
struct OneField<'a> {
    field: &'static str,
    rest: &'a str,
    path: &'a mut Vec<String>,
}

impl<'de> de::MapAccess<'de> for OneField<'_> {
    type Error = Found;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Found> {
        let field = StrDeserializer::<Found>::new(self.field);
        seed.deserialize(field).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Found> {
        let probe = Probe { rest: self.rest, path: &mut *self.path };
        // Never a value, or the table would ask for its next key for ever.
        seed.deserialize(probe).and(Err(Found::Nothing))
    }
}
