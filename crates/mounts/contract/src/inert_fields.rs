//! The stored values of fields that have no effect here. Terraform replaces a resource whose fields read back differently.

use crate::call::Fields;
use crate::decode::is_default;
use crate::field::{Field, Support, Value};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The inert fields of one object that differ from Vault's defaults: names, and values as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InertFields(Vec<(String, String)>);

impl InertFields {
    /// Takes the inert fields among `declared` that a request sets. The others keep their values.
    pub fn update(&mut self, declared: &[Field], given: &Fields) {
        for field in declared {
            let (Support::Inert { .. }, Some(value)) = (field.support, given.get(field.name))
            else {
                continue;
            };
            self.0.retain(|(name, _)| name != field.name);
            if !is_default(field, value) {
                let json = match value {
                    Value::Duration(duration) => duration.as_secs().into(),
                    other => other.to_json(),
                };
                self.0.push((field.name.to_owned(), json.to_string()));
            }
        }
    }

    /// Adds the inert and refused fields among `declared` to the object in a response. Refused ones have their defaults.
    pub fn show(&self, declared: &[Field], object: &mut Json) {
        for (name, value) in self.members(declared) {
            object[name] = value;
        }
    }

    /// The members that [`Self::show`] adds.
    pub fn members(&self, declared: &[Field]) -> impl Iterator<Item = (String, Json)> {
        declared.iter().filter_map(|field| {
            let written = self
                .0
                .iter()
                .find(|(name, _)| name == field.name)
                .and_then(|(_, json)| serde_json::from_str(json).ok());
            Some((field.name.to_owned(), written.or_else(|| field.default())?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FieldKind, Refusal, Route, decode};
    use serde_json::json;

    static FIELDS: &[Field] = &[
        Field::new("name", FieldKind::Text, ""),
        Field::inert("cache_size", FieldKind::Integer, "100", ""),
        Field::inert("pause", FieldKind::Duration, "0", ""),
        Field::refused("window", FieldKind::Duration, "60", "Use `period`."),
    ];
    static ROUTE: Route = Route::new("", "", FIELDS, &[]);

    fn write(stored: &mut InertFields, body: &Json) -> Result<Json, Refusal> {
        let (fields, warnings) = decode(&ROUTE, &[], &[], body.as_object().unwrap().clone())?;
        assert!(warnings.is_empty());
        stored.update(FIELDS, &fields);
        let mut shown = json!({});
        stored.show(FIELDS, &mut shown);
        Ok(shown)
    }

    #[test]
    fn inert_fields_are_read_back_and_defaults_take_no_space() {
        let stored = &mut InertFields::default();
        write(stored, &json!({ "name": "a", "cache_size": "7" })).unwrap();
        let shown = write(stored, &json!({ "pause": "2m" })).unwrap();
        assert_eq!(shown, json!({"cache_size": 7, "pause": 120, "window": 60}));
        write(stored, &json!({ "cache_size": 100, "pause": "0s" })).unwrap();
        assert_eq!(*stored, InertFields::default());
    }

    #[test]
    fn refused_field_is_accepted_only_with_the_default() {
        let stored = &mut InertFields::default();
        for default in [json!(60), json!("1m"), json!(""), json!(null)] {
            write(stored, &json!({ "window": default })).unwrap();
        }
        let text = write(stored, &json!({ "window": 61 })).unwrap_err().to_string();
        assert!(text.contains("window") && text.contains("Use `period`."));
    }
}
