//! Decides whether two responses mean the same.

use super::rank::{Rank, class_of};
use serde_json::{Map, Value as Json};
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

/// Fields whose keys and values are chosen by users, so no rule applies within them.
const USERS_OWN: [&str; 4] = ["metadata", "custom_metadata", "meta", "alias_metadata"];
/// How Go writes a time that is not set.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// Harmless differences, by the name of a field at any depth.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) ignored: Vec<&'static str>,
    /// Holdfast may have more in these than the source sets.
    pub(super) if_set: Vec<&'static str>,
}

impl Rules {
    /// The source's fields that differ. Holdfast may have further ones. Deeper names are never returned: users choose some.
    pub(super) fn differing(
        &self,
        source: &Map<String, Json>,
        target: &Map<String, Json>,
    ) -> Vec<(String, Rank)> {
        let ranked =
            |name: &String| Some((name.clone(), self.rank(name, [source, target], false)?));
        source.keys().filter_map(ranked).collect()
    }

    /// `None` if the member does not differ.
    fn rank(&self, name: &str, both: [&Map<String, Json>; 2], if_set: bool) -> Option<Rank> {
        if self.same_member(name, both[0], both[1], if_set) {
            return None;
        }
        match both.map(|members| members.get(name).unwrap_or(&Json::Null)) {
            [Json::Object(old), Json::Object(new)] if class_of(name) == Some("settings") => {
                let if_set = if_set || self.if_set.contains(&name);
                let rank = |name: &String| self.rank(name, [old, new], if_set);
                old.keys().chain(new.keys()).filter_map(rank).max()
            }
            [old, new] => Some(Rank::of_field(name, old, new)),
        }
    }

    fn same_member(
        &self,
        name: &str,
        source: &Map<String, Json>,
        target: &Map<String, Json>,
        if_set: bool,
    ) -> bool {
        let [source, target] =
            [source, target].map(|members| members.get(name).unwrap_or(&Json::Null));
        // Holdfast gives namespaces IDs of its own.
        if self.ignored.contains(&name) || name == "namespace_id" {
            return true;
        }
        if USERS_OWN.contains(&name) {
            let is_empty =
                |value: &Json| value.is_null() || value.as_object().is_some_and(Map::is_empty);
            return source == target || is_empty(source) && is_empty(target);
        }
        self.same(name, source, target, if_set || self.if_set.contains(&name))
    }

    fn same(&self, name: &str, source: &Json, target: &Json, if_set: bool) -> bool {
        if is_zero(source) && (if_set || is_zero(target)) {
            return true;
        }
        match (source, target) {
            (Json::Object(source), Json::Object(target)) => {
                let mut names = source.keys().chain(target.keys());
                names.all(|name| self.same_member(name, source, target, if_set))
            }
            (Json::Array(source), Json::Array(target)) => {
                let same = |one: &Json, other: &Json| self.same(name, one, other, if_set);
                if if_set {
                    return source.iter().all(|one| target.iter().any(|other| same(one, other)));
                }
                let in_order = source.len() == target.len()
                    && source.iter().zip(target).all(|(one, other)| same(one, other));
                let is_sequence = name.ends_with("statements") || name.ends_with("chain");
                in_order || !is_sequence && as_set(source) == as_set(target)
            }
            (Json::String(source), Json::String(target)) if name == "connection_url" => {
                is_same_address(source, target)
            }
            (Json::String(source), Json::String(target)) => {
                // The token stores of OpenBao's namespaces have this name for the usual type.
                let is_usual =
                    name == "token_type" && source == "default" && target == "default-service";
                source == target || is_usual || is_same_time(source, target)
            }
            _ => is_equal(source, target),
        }
    }
}

/// Whether two connection strings name the same database. Vault returns a connection string with
/// percent-encoding, and masks a password only before an `@`.
fn is_same_address(source: &str, target: &str) -> bool {
    let hides_password = |source: &str| {
        let (before, after) = target.split_once("password=xxxxx")?;
        let value = source.strip_prefix(before)?.strip_prefix("password=")?.strip_suffix(after)?;
        let quoted = value.strip_prefix('\'').and_then(|it| it.strip_suffix('\''));
        Some(quoted.map_or_else(|| !value.contains([' ', '&']), |it| !it.contains('\'')))
    };
    // In a form, these two would have a meaning.
    let form = format!("={}", source.replace('+', "%2B").replace('&', "%26"));
    let is_same = |source: &str| source == target || hides_password(source) == Some(true);
    is_same(source) || url::form_urlencoded::parse(form.as_bytes()).any(|(_, it)| is_same(&it))
}

/// Equality, except that KV version 2 of Vault returns `1.10` as `1.1`, and rounds long numbers to the nearest `f64`.
pub(super) fn is_equal(source: &Json, target: &Json) -> bool {
    match (source, target) {
        (Json::Object(source), Json::Object(target)) => has_equal_members(source, target),
        (Json::Array(source), Json::Array(target)) => {
            source.len() == target.len()
                && source.iter().zip(target).all(|(one, other)| is_equal(one, other))
        }
        (Json::Number(one), Json::Number(other)) => {
            one == other || one.as_f64().is_some() && one.as_f64() == other.as_f64()
        }
        _ => source == target,
    }
}

fn has_equal_members(source: &Map<String, Json>, target: &Map<String, Json>) -> bool {
    let has =
        |(name, one): (&String, &Json)| target.get(name).is_some_and(|other| is_equal(one, other));
    source.len() == target.len() && source.iter().all(has)
}

fn as_set(items: &[Json]) -> std::collections::BTreeSet<String> {
    items.iter().map(Json::to_string).collect()
}

/// Whether a value is the same as none.
pub(super) fn is_zero(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(value) => !value,
        Json::Number(number) => number.as_f64() == Some(0.0),
        Json::String(text) => text.is_empty() || text == NO_TIME,
        Json::Array(items) => items.is_empty(),
        Json::Object(members) => members.is_empty(),
    }
}

pub(super) fn parse_time(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok()
}

/// The servers differ in precision and time zone.
fn is_same_time(one: &str, other: &str) -> bool {
    match [one, other].map(parse_time) {
        [Some(one), Some(other)] => (one - other).abs() <= Duration::SECOND,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn numbers_are_compared_by_value() {
        let parse = |text| serde_json::from_str::<Json>(text).unwrap();
        let equal = |one, other| is_equal(&parse(one), &parse(other));
        assert!(equal(r#"{"a":[1.1,0,1e+21]}"#, r#"{"a":[1.10,0.0,1000000000000000000000]}"#));
        assert!(equal("12345678901234567000", "12345678901234567890"));
        assert!(!equal("1.1", "1.11"));
        assert!(!equal(r#"{"a":1}"#, r#"{"a":1,"b":null}"#));
    }

    #[test]
    fn only_differences_that_matter_are_named() {
        let source = json!({
            "ttl": 5, "none": null, "policies": ["b", "a"], "time": "2026-01-01T01:00:00.123456789+01:00",
            "lockout": { "threshold": 3, "duration": 0 },
            "statements": ["a", "b"], "metadata": { "ttl": "1" }, "claims": { "a": "1" }, "limit": 0, "lost": 1,
        });
        let target = json!({
            "ttl": 4, "none": [], "policies": ["a", "b"], "time": "2026-01-01T00:00:00.123Z", "own": 1,
            "lockout": { "threshold": 3, "duration": 900 },
            "statements": ["b", "a"], "metadata": { "ttl": "2" }, "claims": { "a": "1", "b": "2" }, "limit": 1,
        });
        let rules = Rules { ignored: vec!["ttl"], if_set: vec!["lockout"] };
        let found: Vec<String> = rules
            .differing(source.as_object().unwrap(), target.as_object().unwrap())
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(found, ["statements", "metadata", "claims", "limit", "lost"]);
    }

    #[test]
    fn differences_are_ranked_by_their_effect() {
        for line in include_str!("rank-examples.txt").lines().skip(1) {
            let cells: Vec<&str> = line.split(" | ").collect();
            let value = |at: usize| serde_json::from_str(cells[at]).unwrap();
            let rank = match cells[1] {
                "policy" => Rank::of_policy(cells[2], cells[3]),
                name => Rank::of_field(name, &value(2), &value(3)),
            };
            assert_eq!(rank.name(), cells[0], "{line}");
        }
    }
}
