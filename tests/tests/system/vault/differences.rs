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
    #[serde(default)]
    decisions: Vec<String>,
}

fn list() -> List {
    let text = std::fs::read_to_string("../docs/reference/vault-differences.toml");
    toml::from_str(&text.expect("the list")).expect("a valid list")
}

/// The patterns of the access decisions that may differ.
pub(super) fn listed_decisions() -> Vec<String> {
    list().difference.into_iter().flat_map(|one| one.decisions).collect()
}

/// The differences that are not listed. A pattern may match none in one run, because a counter that
/// differs between the two Vault servers by chance is not compared.
pub(super) fn unlisted(found: &BTreeMap<String, String>) -> Vec<String> {
    let list = list();
    let is_listed = |place: &str| {
        list.difference.iter().flat_map(|one| &one.responses).any(|pattern| matches(pattern, place))
    };
    let unlisted = found.iter().filter(|(place, _)| !is_listed(place));
    unlisted.map(|(place, how)| format!("{place}: {how}")).collect()
}
