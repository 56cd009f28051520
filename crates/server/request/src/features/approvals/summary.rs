//! The parameters of a waiting request as one line, for approvers.
//!
//! The requester chooses the values. Each is quoted unless it is a single word, so that it cannot
//! pass for another parameter.

use holdfast_contract::Object;
use holdfast_sanitize::one_line;
use holdfast_types::format_go_duration;
use serde_json::Value as Json;
use std::time::Duration;

/// How the names of durations end. Stored requests contain their seconds as text, without a type.
const DURATIONS: [&str; 5] = ["ttl", "period", "lease", "increment", "duration"];

/// Whether a text is displayed the same way everywhere, and cannot be taken for several words.
pub(super) fn is_word(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_.-".contains(c);
    !text.is_empty() && text.chars().all(is_plain)
}

/// Such as `policies=["admin"] ttl=1h0m0s`. The shortest come first, so that a long value cannot
/// push others out of sight. `of_role` are the policies of the token role in the path.
pub(super) fn parameters(path: &str, data: &Object, of_role: &[String]) -> String {
    let mut shown: Vec<String> =
        data.iter().map(|(name, value)| format!("{name}={}", text(name, value))).collect();
    shown.sort_by_key(String::len);
    if path.contains("auth/token/create") {
        // Leaving these out asks for the most.
        let is_given = |name: &str| {
            data.get(name).is_some_and(|value| {
                value != "0" && value.as_array().is_none_or(|all| !all.is_empty())
            })
        };
        if !is_given("ttl") && !is_given("lease") {
            shown.insert(0, "ttl=(default)".to_owned());
        }
        if !is_given("policies") {
            shown.insert(
                0,
                match of_role {
                    [] => "policies=(all of the role or parent)".to_owned(),
                    names => format!("policies={}", Json::from(names)),
                },
            );
        }
    }
    one_line(&shown.join(" "))
}

fn text(name: &str, value: &Json) -> String {
    let Some(text) = value.as_str().filter(|text| is_word(text)) else {
        return value.to_string();
    };
    let is_duration = DURATIONS.iter().any(|end| name.ends_with(end));
    match text.parse().map(Duration::try_from_secs_f64) {
        Ok(Ok(duration)) if is_duration => format_go_duration(duration),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shown(path: &str, data: &Json) -> String {
        parameters(path, data.as_object().unwrap(), &[])
    }

    #[test]
    fn values_cannot_pass_for_parameters() {
        let data = json!({ "name": "a ttl=5m\n\u{202e}", "ttl": "2520000", "policies": ["admin"] });
        assert_eq!(
            shown("auth/token/create/oncall", &data),
            r#"ttl=700h0m0s policies=["admin"] name="a ttl=5m\n\u{202e}""#
        );
    }

    #[test]
    fn defaults_of_a_token_are_named() {
        assert_eq!(
            shown("auth/token/create/oncall", &json!({ "policies": [] })),
            "policies=(all of the role or parent) ttl=(default) policies=[]"
        );
        assert_eq!(shown("kv/a", &json!({})), "");
    }
}
