//! The deliberate differences from Vault. The compatibility page shows the same list.

use super::plan::matches;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct List {
    difference: Vec<Difference>,
}

#[derive(Deserialize)]
struct Difference {
    #[serde(default)]
    responses: Vec<String>,
}

/// The differences that are not listed, and the patterns in the list that match none.
pub(super) fn unlisted_and_stale(found: &BTreeMap<String, String>) -> [Vec<String>; 2] {
    let text = std::fs::read_to_string("../docs/reference/vault-differences.toml");
    let list: List = toml::from_str(&text.expect("the list")).expect("a valid list");
    let mut patterns: Vec<String> = list
        .difference
        .into_iter()
        .flat_map(|one| one.responses)
        .collect();
    let is_listed = |place: &str| patterns.iter().any(|pattern| matches(pattern, place));
    let unlisted = found.iter().filter(|(place, _)| !is_listed(place));
    let unlisted = unlisted
        .map(|(place, how)| format!("{place}: {how}"))
        .collect();
    patterns.retain(|pattern| !found.keys().any(|place| matches(pattern, place)));
    [unlisted, patterns]
}
