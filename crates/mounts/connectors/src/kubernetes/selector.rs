//! Label selectors, which choose namespaces.

use super::document;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// A label selector in Kubernetes' format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Selector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<Requirement>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirement {
    key: String,
    operator: Operator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl Selector {
    /// The normal form of a selector, which is given as an object or as its text. Empty if there is none; `None` if it is
    /// not valid.
    #[must_use]
    pub fn normalised(given: &Json) -> Option<String> {
        let given = document(given)?;
        if given.is_null() {
            return Some(String::new());
        }
        let selector: Self = serde_json::from_value(given).ok()?;
        serde_json::to_string(&selector).ok()
    }

    /// Whether a selector in its normal form selects an object with these labels. An empty one selects nothing.
    #[must_use]
    pub fn selects(normalised: &str, labels: &BTreeMap<String, String>) -> bool {
        let selector: Option<Self> = serde_json::from_str(normalised).ok();
        selector.is_some_and(|selector| selector.matches(labels))
    }

    fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let expected = |(key, value): (&String, &String)| labels.get(key) == Some(value);
        self.match_labels.iter().all(expected)
            && self.match_expressions.iter().all(|rule| {
                let value = labels.get(&rule.key);
                let listed = value.is_some_and(|value| rule.values.contains(value));
                match rule.operator {
                    Operator::In => listed,
                    Operator::NotIn => !listed,
                    Operator::Exists => value.is_some(),
                    Operator::DoesNotExist => value.is_none(),
                }
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn all_conditions_of_a_selector_must_match() {
        let rule =
            |operator: &str| json!({ "key": "tier", "operator": operator, "values": ["web"] });
        let matches = |selector: Json, tier: Option<&str>| {
            let text = Selector::normalised(&selector).unwrap();
            let tier = tier.map(|tier| ("tier".to_owned(), tier.to_owned()));
            let labels = tier.into_iter().chain([("env".to_owned(), "prod".to_owned())]);
            Selector::selects(&text, &labels.collect())
        };
        for (operator, with_web, with_db, without) in [
            ("In", true, false, false),
            ("NotIn", false, true, true),
            ("Exists", true, true, false),
            ("DoesNotExist", false, false, true),
        ] {
            let selector =
                json!({ "matchLabels": { "env": "prod" }, "matchExpressions": [rule(operator)] });
            assert_eq!(matches(selector.clone(), Some("web")), with_web, "{operator}");
            assert_eq!(matches(selector.clone(), Some("db")), with_db, "{operator}");
            assert_eq!(matches(selector, None), without, "{operator}");
        }
        assert!(!matches(json!({ "matchLabels": { "env": "test" } }), None));
        assert!(Selector::normalised(&json!({ "matchLabel": {} })).is_none());
        let yaml = Selector::normalised(&json!("matchLabels:\n  env: prod"));
        assert!(yaml.is_some_and(|text| text.contains("{\"env\":\"prod\"}")));
        assert!(!Selector::selects("", &BTreeMap::new()));
    }
}
