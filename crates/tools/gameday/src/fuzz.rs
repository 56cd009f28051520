//! The fuzz target of plans.

use crate::plan::{SHIPPED, parse};

/// A plan survives a round trip, and an error finds the line of its field.
///
/// # Panics
/// If that does not hold.
pub fn plan(input: &[u8]) {
    let written = |text: &str| parse(text).map(|plan| toml::to_string(&plan).expect("it is TOML"));
    match written(&String::from_utf8_lossy(input)) {
        Ok(text) => assert_eq!(written(&text).expect("it is still valid"), text),
        Err(why) => assert!(!why.to_string().starts_with("line 0:"), "{why}"),
    }
}

/// The plans that are compiled in.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    SHIPPED.iter().map(|(_, text)| Vec::from(*text)).collect()
}
