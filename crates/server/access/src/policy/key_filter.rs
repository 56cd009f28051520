//! Filters for listings: a rule can limit the keys that LIST and SCAN return to those that the caller may access.
//!
//! A filter is a template for a path, such as `{{ .path }}{{ .key }}`. A key is returned if the caller may read this
//! path, or list it if the key is a directory.

use super::Policy;
use holdfast_contract::Refusal;

/// Maximum number of bytes that a policy's list filter computes per key, including intermediate
/// values. A key that needs more is omitted from the response.
const COMPUTED_BYTES_MAX: usize = 32 * 1024;
/// Minimum cost in bytes of one step of a list filter, which bounds the number of steps.
const STEP_BYTES_MIN: usize = 64;

/// The value of `list_scan_response_keys_filter_path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyFilter {
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(String),
    /// The listed path or the key, with replacements.
    Value {
        is_key: bool,
        replace: Vec<(String, String)>,
    },
}

impl KeyFilter {
    /// Parses a filter. `None` if it does not contain the key, or contains something else than the path, the key and
    /// `replace`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let (inner, tail) = after.split_once("}}")?;
            parts.push(Part::Text(before.to_owned()));
            parts.push(value(inner)?);
            rest = tail;
        }
        parts.push(Part::Text(rest.to_owned()));
        let has_key = |part: &Part| matches!(part, Part::Value { is_key: true, .. });
        parts.iter().any(has_key).then_some(Self { parts })
    }

    /// The path that decides about a key. `path` is the listed directory with its trailing slash. `None` if the
    /// filter computes more than [`COMPUTED_BYTES_MAX`]; the key is then hidden.
    pub(crate) fn path_of(&self, path: &str, key: &str) -> Option<String> {
        let mut left = COMPUTED_BYTES_MAX;
        let mut charge = |bytes: usize| {
            left = left.checked_sub(bytes.max(STEP_BYTES_MIN))?;
            Some(())
        };
        let mut whole = String::new();
        for part in &self.parts {
            let (start, replace) = match part {
                Part::Text(text) => (text.as_str(), &[][..]),
                Part::Value { is_key, replace } => (if *is_key { key } else { path }, &replace[..]),
            };
            charge(start.len())?;
            let mut text = start.to_owned();
            for (from, to) in replace {
                charge(from.len())?;
                let count = text.matches(from).count();
                charge(text.len() - count * from.len() + count * to.len())?;
                text = text.replace(from, to);
            }
            whole.push_str(&text);
        }
        Some(whole)
    }
}

/// Evaluates the filters of a new policy for an example. Parsing does not, because stored policies must still load.
pub(crate) fn check(policy: &Policy) -> Result<(), Refusal> {
    let example = "abcdefghijklmnopqrstuvwxyz/ABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789-.";
    let variable = policy.variable_rules().iter().map(|rule| &rule.outline);
    for rule in policy.rules().iter().chain(variable) {
        let mut filters = rule.constraints.iter().flat_map(|all| &all.key_filters);
        if filters.any(|filter| filter.path_of(example, example).is_none()) {
            return Err(Refusal::Invalid(format!(
                "failed to parse policy: line {}: list_scan_response_keys_filter_path computes more than 32 KiB for one key; use fewer or shorter replacements",
                rule.line
            )));
        }
    }
    Ok(())
}

/// Parses the inside of `{{ .path | replace "a" "b" }}`.
fn value(text: &str) -> Option<Part> {
    let (name, mut rest) = match text.split_once('|') {
        Some((name, rest)) => (name, Some(rest)),
        None => (text, None),
    };
    let is_key = match name.trim() {
        ".key" => true,
        ".path" => false,
        _ => return None,
    };
    let mut replace = Vec::new();
    while let Some(step) = rest {
        let (from, after) = quoted(step.trim_start().strip_prefix("replace")?)?;
        let (to, after) = quoted(after)?;
        if from.is_empty() {
            return None;
        }
        replace.push((from.to_owned(), to.to_owned()));
        rest = match after.trim_start() {
            "" => None,
            more => Some(more.strip_prefix('|')?),
        };
    }
    Some(Part::Value { is_key, replace })
}

/// A quoted string without escape sequences, and the text after it.
fn quoted(text: &str) -> Option<(&str, &str)> {
    let (inner, rest) = text.trim_start().strip_prefix('"')?.split_once('"')?;
    (!inner.contains('\\')).then_some((inner, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_build_the_path_of_a_key() {
        for (text, expected) in [
            ("{{ .path }}{{ .key }}", "kv/metadata/a/b"),
            ("{{.path | replace \"metadata\" \"data\"}}{{.key}}", "kv/data/a/b"),
            ("x/{{ .key | replace \"b\" \"c\" | replace \"c\" \"d\" }}", "x/d"),
        ] {
            let filter = KeyFilter::parse(text).unwrap();
            let path = filter.path_of("kv/metadata/a/", "b");
            assert_eq!(path.as_deref(), Some(expected), "{text}");
        }
        for text in [
            "",
            "{{ .path }}",
            "{{ .key",
            "{{ .keys }}",
            "{{ .key | lower }}",
            "{{ .key | replace \"\" \"x\" }}",
            "{{ .key | replace \"a\" }}",
            "{{ .key | replace \"a\" \"b\" x }}",
        ] {
            assert_eq!(KeyFilter::parse(text), None, "{text}");
        }
    }

    #[test]
    fn growing_filter_loads_but_hides_keys_and_cannot_be_written() {
        let filter = format!("{{{{ .key{} }}}}", " | replace \"a\" \"aaaaaaaaaa\"".repeat(20));
        let parsed = KeyFilter::parse(&filter).unwrap();
        assert_eq!(parsed.path_of("kv/", "a"), None);
        assert_eq!(parsed.path_of("kv/", "b").as_deref(), Some("b"));
        let text = format!(
            "\npath \"kv/*\" {{ capabilities = [\"list\"]\n list_scan_response_keys_filter_path = {filter:?} }}"
        );
        let refusal = check(&crate::policy::parse(&text).unwrap()).unwrap_err();
        assert!(refusal.to_string().contains("line 2"), "{refusal}");
    }
}
