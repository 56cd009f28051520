//! JSON and KEY=VALUE lines in a field. Errors name the line, and never contain its text.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;
use std::fmt::{Formatter, Result as Written};

/// Parses JSON, in which no object may have a key twice. Numbers keep all their digits.
pub(crate) fn strict_json(text: &str) -> Result<Json, String> {
    let at = |what: &str, why: serde_json::Error| {
        format!("{what}: see line {}, column {}", why.line(), why.column())
    };
    let value = serde_json::from_str(text).map_err(|why| at("is not valid JSON", why))?;
    serde_json::from_str::<UniqueKeys>(text).map_err(|why| at("has a key twice", why))?;
    Ok(value)
}

pub(crate) fn json_object(text: &str) -> Result<Map<String, Json>, String> {
    match strict_json(text)? {
        Json::Object(members) => Ok(members),
        _ => Err("must be a JSON object".to_owned()),
    }
}

/// Adds the KEY=VALUE lines of a text to a map. Values keep their spaces.
pub(crate) fn add_pairs(map: &mut Map<String, Json>, text: &str) -> Result<(), String> {
    for (number, line) in (1_usize..).zip(text.lines()) {
        let why = match line.split_once('=') {
            None if line.trim().is_empty() => continue,
            None => "must be KEY=VALUE",
            Some((key, _)) if key != key.trim() => "has spaces around its key",
            Some((key, _)) if map.contains_key(key) => "has a key that exists already",
            Some((key, value)) => {
                map.insert(key.to_owned(), value.into());
                continue;
            }
        };
        return Err(format!("line {number} {why}"));
    }
    Ok(())
}

/// Any JSON without a repeated key. [`Json`] would keep only the last value.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {
        $(fn $method<E: Error>(self $(, _: $value)?) -> Result<Self, E> { Ok(self) })*
    };
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    accept! { visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str) }

    fn expecting(&self, formatter: &mut Formatter<'_>) -> Written {
        formatter.write_str("JSON")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some(key) = members.next_key::<String>()? {
            if !keys.insert(key) {
                return Err(Error::custom("repeated key"));
            }
            members.next_value::<Self>()?;
        }
        Ok(self)
    }
}
