//! The settings of a destination in Google Secret Manager that say how secrets are written.

use holdfast_connectors::google::SecretOptions;
use holdfast_contract::{Field, Refusal};
use holdfast_engines::support::fields::{flag, list, map, text};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

pub(super) const LOCATIONS: Field = list(
    "replication_locations",
    "Locations of new copies; by default Google replicates them automatically.",
);
pub(super) const GLOBAL_KEY: Field =
    text("global_kms_key", "Cloud KMS key of new copies with automatic replication.");
pub(super) const LOCATIONAL_KEYS: Field =
    map("locational_kms_keys", "Locations of new copies, each with its Cloud KMS key.");
pub(super) const DISABLE_PREVIOUS: Field = flag(
    "disable_previous_versions",
    "Disable the previous versions of a copy after each write; false by default.",
);

type Values = BTreeMap<String, String>;

/// Lists and maps are stored as JSON, or as an empty text.
fn parsed<T: DeserializeOwned + Default>(values: &Values, field: Field) -> Result<T, Refusal> {
    match values.get(field.name).filter(|json| !json.is_empty()) {
        Some(json) => {
            serde_json::from_str(json).map_err(|_| Refusal::Internal("invalid sync setting"))
        }
        None => Ok(T::default()),
    }
}

pub(super) fn options(values: &Values) -> Result<SecretOptions, Refusal> {
    let listed: Vec<String> = parsed(values, LOCATIONS)?;
    let mut locations: Values = parsed(values, LOCATIONAL_KEYS)?;
    let has_keys = !locations.is_empty();
    for location in listed {
        locations.entry(location).or_default();
    }
    if has_keys && locations.values().any(String::is_empty) {
        let text = "must have a key for each location, also for those in replication_locations";
        return Err(Refusal::field(LOCATIONAL_KEYS.name, text));
    }
    let kms_key = values.get(GLOBAL_KEY.name).cloned().unwrap_or_default();
    if !kms_key.is_empty() && !locations.is_empty() {
        let text = "is only for automatic replication; with locations, set locational_kms_keys";
        return Err(Refusal::field(GLOBAL_KEY.name, text));
    }
    Ok(SecretOptions { locations, kms_key, disables_previous: parsed(values, DISABLE_PREVIOUS)? })
}
