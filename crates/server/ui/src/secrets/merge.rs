//! The three-way merge of a secret's keys: what the form was made from, what the user made of it, and
//! what is stored now.

use crate::kit::{Stamps, Unsaved};
use serde_json::{Map, Value as Json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Values = Map<String, Json>;

/// What the user did. A key of the baseline that is in neither part was removed.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) untouched: BTreeSet<String>,
    pub(super) set: Values,
}

/// The secret that a form was made from, as the stamp of each value by the stamp of its key.
pub(super) struct Baseline {
    stamps: Stamps,
    values: BTreeMap<String, String>,
}

impl Baseline {
    pub(super) fn of(stamps: Stamps, secret: &Values) -> Self {
        let mut baseline = Self::decode(stamps, "");
        for (key, value) in secret {
            baseline.insert(key, value);
        }
        baseline
    }

    /// A key that is missing from a damaged text can be neither changed nor removed.
    pub(super) fn decode(stamps: Stamps, text: &str) -> Self {
        let values = text
            .split(' ')
            .filter_map(|pair| pair.split_once('.'))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        Self { stamps, values }
    }

    pub(super) fn encode(&self) -> String {
        let pairs = self.values.iter().map(|(key, value)| format!("{key}.{value}"));
        pairs.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn insert(&mut self, key: &str, value: &Json) {
        self.values.insert(self.id(key), self.stamp(key, value));
    }

    fn id(&self, key: &str) -> String {
        self.stamps.of(key, "")
    }

    fn stamp(&self, key: &str, value: &Json) -> String {
        self.stamps.of(key, &value.to_string())
    }

    /// Whether the key had this value, or was absent too.
    fn had(&self, key: &str, value: Option<&Json>) -> bool {
        self.values.get(&self.id(key)) == value.map(|value| self.stamp(key, value)).as_ref()
    }

    /// The draft for a whole secret, as the JSON editor sends it.
    pub(super) fn compare(&self, mut set: Values) -> Draft {
        let same = set.iter().filter(|(key, value)| self.had(key, Some(value)));
        let untouched: BTreeSet<String> = same.map(|(key, _)| key.clone()).collect();
        set.retain(|key, _| !untouched.contains(key));
        Draft { untouched, set }
    }

    /// The stored secret with the user's changes. Fails if somebody else has changed one of their keys.
    pub(super) fn merge(&self, draft: Draft, stored: &Values) -> Result<Values, String> {
        let mut merged = stored.clone();
        merged.retain(|key, _| {
            draft.untouched.contains(key)
                || draft.set.contains_key(key)
                || !self.values.contains_key(&self.id(key))
        });
        merged.extend(draft.set);
        for key in stored.keys().chain(merged.keys()) {
            if merged.get(key) != stored.get(key) && !self.had(key, stored.get(key)) {
                return Err(unsaved(key, Unsaved::Conflict));
            }
        }
        Ok(merged)
    }
}

pub(super) fn unsaved(key: &str, why: Unsaved) -> String {
    let advice = match why {
        Unsaved::Conflict => "",
        Unsaved::Lossy => " Undo your change, and choose “Edit as JSON”.",
    };
    format!("The key “{key}” {}.{advice}", why.text())
}
