//! Reads Kubernetes documents that clients send. The parser checks the limits while it expands YAML aliases.

use serde_json::Value as Json;

/// The limits of [`document`], for error messages.
pub const DOCUMENT_LIMITS: &str =
    "at most 64 KiB of text, and 10,000 values or 256 KiB after YAML aliases are expanded";

/// Maximum size in bytes of Kubernetes rules or selectors that are given as JSON or YAML text.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of values in Kubernetes rules or selectors in YAML.
const VALUES_MAX: usize = 10_000;
/// Maximum size in bytes of Kubernetes rules or selectors after YAML aliases are expanded.
const EXPANDED_BYTES_MAX: usize = 256 * 1024;

/// A Kubernetes document, which is given as JSON, or as text in JSON or YAML. Null if the text is empty; `None` if it is
/// not valid or exceeds [`DOCUMENT_LIMITS`].
#[must_use]
pub fn document(given: &Json) -> Option<Json> {
    match given {
        Json::String(text) if text.len() > TEXT_BYTES_MAX => None,
        Json::String(text) if text.trim().is_empty() => Some(Json::Null),
        // JSON is also YAML.
        Json::String(text) => {
            let mut options = serde_saphyr::Options::default();
            options.with_snippet = false;
            options.budget = serde_saphyr::budget! {
                max_nodes: VALUES_MAX,
                max_total_scalar_bytes: EXPANDED_BYTES_MAX,
                max_recorded_anchor_events: 4 * VALUES_MAX,
                max_recorded_anchor_bytes: 4 * EXPANDED_BYTES_MAX,
            };
            serde_saphyr::from_str_with_options(text, options).ok()
        }
        other => Some(other.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Each level contains the one before it five times.
    fn nested(leaf: &str, levels: usize) -> Json {
        let level = |at: usize| format!("a{}: &a{0} [{}]\n", at + 1, format!("*a{at},").repeat(5));
        let levels: String = (0..levels).map(level).collect();
        format!("a0: &a0 {leaf}\n{levels}").into()
    }

    #[test]
    fn aliases_are_expanded_within_limits() {
        let small = document(&nested("x", 1)).unwrap();
        assert_eq!(small["a1"], json!(["x", "x", "x", "x", "x"]));
        assert!(document(&nested("x", 5)).is_some());
        assert_eq!(document(&nested("x", 6)), None);
        assert_eq!(document(&nested(&"x".repeat(20_000), 2)), None);
        assert_eq!(document(&"[".repeat(60_000).into()), None);
        assert_eq!(document(&"x".repeat(TEXT_BYTES_MAX + 1).into()), None);
    }
}
