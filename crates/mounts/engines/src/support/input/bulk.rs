//! Input for records with many members, such as PKI roles. It has tighter size limits than a
//! single field, so that the whole record stays small.

use holdfast_contract::{Fields, Refusal, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Maximum number of entries per list or map field of the PKI, SSH and Kubernetes engines.
const LIST_MAX: usize = 2048;
/// Maximum size of a string setting or list entry of the PKI, SSH and Kubernetes engines in bytes.
const TEXT_BYTES_MAX: usize = 32 * 1024;
/// Maximum total size of a list or map field of the PKI, SSH and Kubernetes engines in bytes.
const LIST_BYTES_MAX: usize = 256 * 1024;

/// Replaces each member that is named like a field of the request, so renaming a member changes
/// the API. Members must have the types of their fields. Fields with any JSON are left to the caller.
pub(crate) fn updated<T: Serialize + DeserializeOwned>(
    settings: &T,
    fields: &Fields,
) -> Result<T, Refusal> {
    let broken = |_| Refusal::Internal("settings differ from their fields");
    let mut json = serde_json::to_value(settings).map_err(broken)?;
    for (name, value) in fields.iter() {
        let member = json.get_mut(name);
        if let Some(member) = member.filter(|_| !matches!(value, Value::Json(_))) {
            check_size(name, value)?;
            *member = to_json(name, value)?;
        }
    }
    serde_json::from_value(json).map_err(broken)
}

fn check_size(name: &str, value: &Value) -> Result<(), Refusal> {
    let (longest, total, count) = match value {
        Value::Text(text) => (text.len(), text.len(), 1),
        Value::TextList(list) => {
            let longest = list.iter().map(String::len).max().unwrap_or_default();
            (longest, list.iter().map(String::len).sum(), list.len())
        }
        Value::TextMap(map) => {
            let sizes = map.iter().map(|(key, value)| key.len() + value.len());
            (sizes.clone().max().unwrap_or_default(), sizes.sum(), map.len())
        }
        _ => return Ok(()),
    };
    if count > LIST_MAX || longest > TEXT_BYTES_MAX || total > LIST_BYTES_MAX {
        let text = format!(
            "has more than {LIST_MAX} entries, {TEXT_BYTES_MAX} bytes in one, or {LIST_BYTES_MAX} in all"
        );
        return Err(Refusal::field(name, &text));
    }
    Ok(())
}

/// The value as a member has it: numbers are unsigned, and durations are whole seconds.
fn to_json(name: &str, value: &Value) -> Result<Json, Refusal> {
    match value {
        Value::Integer(..0) => Err(Refusal::field(name, "must not be negative")),
        Value::Duration(duration) => Ok(duration.as_secs().into()),
        other => Ok(other.to_json()),
    }
}

/// A list in a request, within the limits of settings.
pub(crate) fn texts<'a>(fields: &'a Fields, name: &str) -> Result<&'a [String], Refusal> {
    if let Some(value) = fields.get(name) {
        check_size(name, value)?;
    }
    Ok(fields.texts(name).unwrap_or_default())
}

/// An object with texts in a request, within the limits of settings.
pub(crate) fn text_map(fields: &Fields, name: &str) -> Result<BTreeMap<String, String>, Refusal> {
    if let Some(value) = fields.get(name) {
        check_size(name, value)?;
    }
    let given = fields.text_map(name).unwrap_or_default();
    Ok(given.iter().cloned().collect())
}
