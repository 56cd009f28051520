//! Compares a field of a file with what the server returns, which normalises values: `"20m"` comes back as 1200.

use holdfast_types::parse_duration;
use serde_json::{Map, Value as Json};

/// Whether both mean the same. The order of lists does not matter, except for statements.
pub(super) fn is_same(name: &str, wanted: &Json, found: &Json, is_duration: bool) -> bool {
    match (wanted, found) {
        (_, Json::Array(found)) => {
            let are_statements = name.ends_with("_statements");
            let mut wanted = match wanted {
                // The server does not split a statement at its commas.
                Json::String(one) if are_statements && !one.is_empty() => vec![one.clone()],
                other => items(other),
            };
            let mut found: Vec<String> = found.iter().map(text).collect();
            // The server trims entries, such as the last line break of a PEM file.
            for item in wanted.iter_mut().chain(&mut found) {
                *item = item.trim().to_owned();
            }
            // Names of policies and headers ignore case.
            if name.ends_with("policies") || name == "allowed_sts_header_values" {
                for policy in wanted.iter_mut().chain(&mut found) {
                    *policy = policy.to_lowercase();
                }
            }
            // The server shows a single address without its prefix length.
            if name.ends_with("bound_cidrs") {
                for cidr in wanted.iter_mut().chain(&mut found) {
                    let single = if cidr.contains(':') { "/128" } else { "/32" };
                    *cidr = cidr.trim_end_matches(single).to_lowercase();
                }
            }
            if !are_statements {
                wanted.sort_unstable();
                found.sort_unstable();
            }
            wanted == found
        }
        (Json::Object(wanted), Json::Object(found)) => {
            let same = |(key, value): (&String, &Json)| {
                let found = found.get(key);
                found.is_some_and(|found| is_same(key, value, found, false))
            };
            wanted.len() == found.len() && wanted.iter().all(same)
        }
        (Json::Object(wanted), Json::Null) => wanted.is_empty(),
        (Json::Array(_), _) => items(wanted) == items(found),
        _ => {
            let (wanted, found_text) = (text(wanted), text(found));
            let seconds = |text: &str| Some(parse_duration(text).ok()?.as_secs());
            let is_same_time =
                || seconds(&wanted).is_some_and(|time| seconds(&found_text) == Some(time));
            let is_same_number = || wanted.parse::<f64>().ok() == found.as_f64();
            wanted.trim_end() == found_text.trim_end()
                // An OIDC provider adds its path to the issuer.
                || name == "issuer" && found_text.starts_with(&format!("{wanted}/v1/"))
                // LDAP auth shows these in lower case.
                || (name == "userattr" || name == "url" && found_text.starts_with("ldap"))
                    && wanted.eq_ignore_ascii_case(&found_text)
                // Earlier versions exported token roles like this.
                || name == "token_type" && wanted == "default" && found_text == "default-service"
                || found.is_number() && is_same_number()
                || (is_duration || found.is_number()) && is_same_time()
        }
    }
}

/// The entries of a list, which can also be a text with commas.
fn items(value: &Json) -> Vec<String> {
    match value {
        Json::Array(items) => items.iter().map(text).collect(),
        Json::String(text) => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            items.map(str::to_owned).collect()
        }
        Json::Null => Vec::new(),
        other => vec![text(other)],
    }
}

fn text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// The members of a response at one level: times to live and addresses are in an object of their own there.
pub(super) fn flattened(mut data: Map<String, Json>) -> Map<String, Json> {
    for name in ["config", "connection_details"] {
        if let Some(Json::Object(inner)) = data.shift_remove(name) {
            data.extend(inner);
        }
    }
    if let Some(Json::Object(lockout)) = data.get_mut("user_lockout_config") {
        let renamed = std::mem::take(lockout).into_iter().map(|(name, value)| {
            let short = name.strip_prefix("user_").map(str::to_owned);
            (short.unwrap_or(name), value)
        });
        *lockout = renamed.collect();
    }
    data
}

/// Leaves only the members that a file names, for settings that are changed one by one.
pub(super) fn restrict(found: &mut Json, wanted: &Json) {
    if let (Json::Object(found), Json::Object(wanted)) = (found, wanted) {
        found.retain(|name, _| wanted.contains_key(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn normalised_values_are_equal() {
        for (name, wanted, found) in [
            ("token_ttl", json!("20m"), json!(1200)),
            ("token_policies", json!("b, a"), json!(["a", "b"])),
            ("token_policies", json!(["b", "a"]), json!(["a", "b"])),
            ("token_policies", json!(["Admins"]), json!(["admins"])),
            ("token_bound_cidrs", json!("10.0.0.1/32"), json!(["10.0.0.1"])),
            ("pem_keys", json!(["A\n"]), json!(["A"])),
            ("claim_mappings", json!({}), Json::Null),
            ("userattr", json!("sAMAccountName"), json!("samaccountname")),
            ("token_type", json!("default"), json!("default-service")),
            ("enabled", json!("true"), json!(true)),
            ("issuer", json!("https://a"), json!("https://a/v1/identity")),
            ("rate", json!(100), json!(100.0)),
            ("options", json!({ "version": 2 }), json!({ "version": "2" })),
            ("description", json!(""), Json::Null),
            ("creation_statements", json!("GRANT a, b"), json!(["GRANT a, b"])),
        ] {
            assert!(is_same(name, &wanted, &found, false), "{name}");
        }
        for (name, wanted, found) in [
            ("creation_statements", json!(["b", "a"]), json!(["a", "b"])),
            ("token_ttl", json!("20m"), json!(1201)),
            ("description", json!("1h"), json!("3600")),
            ("metadata", json!({}), json!({ "a": "b" })),
        ] {
            assert!(!is_same(name, &wanted, &found, false), "{name}");
        }
    }
}
