//! A secret as it was read from a source.

use super::history::{History, Values};
use serde_json::Value as Json;

/// No `Debug`: it contains values.
#[derive(Clone, Default)]
pub(super) struct Secret {
    pub(super) history: History,
    /// Whether all versions are to be copied, with their numbers.
    pub(super) has_all_versions: bool,
    /// Whether the target keeps its other keys.
    pub(super) is_merged: bool,
    /// The keys whose values are binary data in base64.
    pub(super) base64_keys: Vec<String>,
    /// What does not come over, and why.
    pub(super) left_out: Vec<String>,
}

impl Secret {
    pub(super) fn from_values(values: Values) -> Self {
        Self { history: History::of(Some(values)), ..Self::default() }
    }

    /// A secret of a cloud: the members of a JSON object, otherwise one member `value`.
    pub(super) fn from_text(text: &str) -> Self {
        Self::from_values(match serde_json::from_str(text) {
            Ok(Json::Object(members)) => members,
            _ => Values::from_iter([("value".to_owned(), text.into())]),
        })
    }

    /// A binary secret of a cloud, in the member `binary`.
    pub(super) fn from_base64(encoded: &str) -> Self {
        Self {
            base64_keys: vec!["binary".to_owned()],
            ..Self::from_values(Values::from_iter([("binary".to_owned(), encoded.into())]))
        }
    }

    /// Keeps only what KV version 1 can store.
    pub(super) fn reduce_to_latest(&mut self) {
        let mut lost: Vec<&str> = self.history.settings.keys().map(String::as_str).collect();
        if self.has_all_versions && self.history.current() > 1 {
            lost.push("older versions");
        }
        if !self.base64_keys.is_empty() {
            lost.push("the mark for binary values");
        }
        if !lost.is_empty() {
            self.left_out.push(format!("KV version 1 cannot store {}", lost.join(", ")));
        }
        self.has_all_versions = false;
        self.history = History::of(self.history.values().pop().cloned());
    }

    /// Size of all values in bytes.
    pub(super) fn size(&self) -> u64 {
        fn of(value: &Json) -> usize {
            match value {
                Json::String(text) => text.len(),
                Json::Array(items) => items.iter().map(of).sum(),
                Json::Object(members) => {
                    members.iter().map(|(key, value)| key.len() + of(value)).sum()
                }
                _ => size_of::<Json>(),
            }
        }
        let versions = self.history.versions.values();
        let values = versions.filter_map(|version| version.values()).flat_map(Values::values);
        values.map(|value| of(value) as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_clouds_become_objects_with_the_same_numbers() {
        let numbers = r#"{"a":1.10,"b":123456789012345678901234567890}"#;
        for (text, expected) in [(numbers, numbers), ("012", r#"{"value":"012"}"#)] {
            let secret = Secret::from_text(text);
            assert_eq!(serde_json::to_string(secret.history.values()[0]).unwrap(), expected);
        }
    }
}
