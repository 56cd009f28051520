//! Values as text in forms, and back.

use super::merge::{Draft, Values, unsaved};
use crate::api::Failure;
use crate::browser::Form;
use crate::kit::{Stamps, Unsaved, json_object, strict_json, with_line_feeds};
use holdfast_text::{EnvFile, parse_env};
use serde_json::Value as Json;

/// A value as text: strings as they are, everything else as JSON.
pub(super) fn shown(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        other => serde_json::to_string_pretty(other).unwrap_or_default(),
    }
}

/// A row of the form: a key with its value.
#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) key: String,
    /// What the form first showed as the key; empty for a new one.
    pub(super) old: String,
    /// The stamp of the value that the page showed. Without one, an empty field keeps the value.
    pub(super) seen: String,
    pub(super) value: String,
}

impl Row {
    /// A key that a line cannot carry is shown as a JSON string.
    pub(super) fn hidden(key: &str) -> Self {
        let is_odd = key.is_empty() || key.starts_with('"') || key.contains(char::is_control);
        let old = if is_odd { Json::from(key).to_string() } else { key.to_owned() };
        Self { key: old.clone(), old, ..Self::default() }
    }

    /// The rows of a form. Its fields repeat in the same order.
    pub(super) fn all(form: &Form) -> Result<Vec<Self>, Failure> {
        let columns = ["key", "old", "seen", "value"].map(|name| form.all(name));
        let count = columns[0].len();
        if columns.iter().any(|column| column.len() != count) {
            return Err(Failure::invalid("The form is incomplete, so nothing was saved."));
        }
        let row = |at: usize| {
            let [key, old, seen, value] = columns.each_ref().map(|column| column[at].to_owned());
            Self { key, old, seen, value }
        };
        Ok((0..count).map(row).collect())
    }

    pub(super) const fn is_hidden(&self) -> bool {
        !self.old.is_empty() && self.seen.is_empty()
    }

    /// Undoes the quotes of [`Self::hidden`].
    fn unquoted(&self, name: &str) -> String {
        let quoted = serde_json::from_str(name).ok().filter(|_| self.old.starts_with('"'));
        quoted.unwrap_or_else(|| name.to_owned())
    }

    /// The key and the value that the row stands for.
    pub(super) fn stored<'a>(&self, secret: &'a Values) -> Option<(&'a String, &'a Json)> {
        secret.get_key_value(&self.unquoted(&self.old)).filter(|_| !self.old.is_empty())
    }

    /// The value that the user has entered, if any.
    fn entered(&self, stamps: Stamps, before: Option<&Json>) -> Result<Option<Json>, String> {
        let text = if self.seen.is_empty() {
            (self.old.is_empty() || !self.value.is_empty()).then(|| with_line_feeds(&self.value))
        } else {
            let now = before.map(shown).unwrap_or_default();
            stamps
                .edited(&self.old, &self.seen, &self.value, &now)
                .map_err(|why| unsaved(&self.old, why))?
        };
        let parse = |text: String| match before {
            None | Some(Json::String(_)) => Ok(text.into()),
            // It stays a number, a list or whatever it was.
            Some(_) => {
                strict_json(&text).map_err(|why| format!("The value of “{}” {why}.", self.key))
            }
        };
        text.map(parse).transpose()
    }
}

/// What the rows and the pasted text ask for, and the warnings about that text.
pub(super) fn draft(
    form: &Form,
    rows: &[Row],
    stored: &Values,
) -> Result<(Draft, Vec<String>), String> {
    let twice = |key: &str| format!("The key “{key}” is there twice.");
    let mut draft = Draft::default();
    for row in rows {
        if row.key.is_empty() {
            if row.seen.is_empty() && !row.value.is_empty() {
                return Err("A value has no name.".to_owned());
            }
            continue;
        }
        let key = row.unquoted(&row.key);
        if row.key != row.old && row.key != row.key.trim() {
            return Err(format!(
                "The key “{key}” begins or ends with a space. Remove it, or use JSON."
            ));
        }
        if draft.untouched.contains(&key) || draft.set.contains_key(&key) {
            return Err(twice(&key));
        }
        let before = row.stored(stored).map(|(_, value)| value);
        let entered = row.entered(form.stamps, before)?;
        if entered.is_none() && row.key == row.old {
            draft.untouched.insert(key);
        } else {
            let value = entered.or_else(|| before.cloned());
            draft.set.insert(key, value.ok_or_else(|| unsaved(&row.old, Unsaved::Conflict))?);
        }
    }
    let pasted = pasted(form.get("paste"))?;
    if let Some(key) = pasted.values.keys().find(|key| draft.set.contains_key(*key)) {
        return Err(twice(key));
    }
    draft.set.extend(pasted.values);
    Ok((draft, pasted.warnings))
}

/// Reads a JSON object, or a dotenv file as `holdfast import env` does.
fn pasted(text: &str) -> Result<EnvFile, String> {
    let text = with_line_feeds(text.trim_start_matches('\u{feff}'));
    match text.trim_start().chars().next() {
        None => Ok(EnvFile::default()),
        Some('{') => Ok(EnvFile {
            values: json_object(&text).map_err(|why| format!("The pasted text {why}."))?,
            warnings: Vec::new(),
        }),
        Some(_) => parse_env(&text).map_err(|why| format!("In the pasted text, {why}.")),
    }
}
