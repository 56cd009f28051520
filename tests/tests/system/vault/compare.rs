//! Decides whether Holdfast's response is Vault's.
//!
//! It may have further fields. Of an error only the status counts. A second Vault gets the same
//! requests: what differs between the two is random, and only its type is compared.

use serde_json::Value;

/// The values at one place in the responses of Vault, of the second Vault, and of Holdfast.
type Values<'a> = [Option<&'a Value>; 3];

/// Adds the places at which Holdfast differs, each with a description.
pub(super) fn differences(at: &str, values: Values<'_>, found: &mut Vec<(String, String)>) {
    let [Some(vault), Some(twin), ours] = values else {
        return;
    };
    let mut descend = |name: &str, values| {
        let at = format!("{at}.{name}");
        differences(at.trim_start_matches('.'), values, found);
    };
    let same = match (vault, ours) {
        // Warnings are advice for people.
        _ if at == "warnings" => true,
        (_, None) => false,
        (Value::Object(members), Some(ours @ Value::Object(_))) => {
            for (name, value) in members {
                descend(name, [Some(value), twin.get(name), ours.get(name)]);
            }
            true
        }
        // Random names make the order of the others random too.
        (Value::Array(names), Some(Value::Array(ours))) if at == "data.keys" && vault != twin => {
            names.len() == ours.len()
        }
        // Vault lists some names in the order of a Go map, in which both servers can agree by chance.
        (Value::Array(names), Some(Value::Array(ours)))
            if at == "data.keys" && !names.is_sorted_by_key(Value::as_str) =>
        {
            names.len() == ours.len() && names.iter().all(|name| ours.contains(name))
        }
        (Value::Array(items), Some(Value::Array(ours))) if items.len() == ours.len() => {
            for (index, (item, own)) in items.iter().zip(ours).enumerate() {
                descend("0", [Some(item), twin.get(index), Some(own)]);
            }
            true
        }
        (Value::String(text), Some(Value::String(own))) if vault != twin || is_time(text) => {
            shape(text) == shape(own)
        }
        (Value::Number(number), Some(Value::Number(own))) => {
            vault != twin || is_close(at, number.as_f64(), own.as_f64())
        }
        (_, Some(ours)) => vault == ours,
    };
    if !same {
        let shown = |value: &Value| value.to_string().chars().take(160).collect::<String>();
        let ours = ours.map_or_else(|| "nothing".to_owned(), shown);
        found.push((at.to_owned(), format!("Vault {}, Holdfast {ours}", shown(vault))));
    }
}

fn is_time(text: &str) -> bool {
    text.starts_with("20") && text.get(10..11) == Some("T")
}

/// What two random texts must have in common: whether they are empty, and their PEM structure.
fn shape(text: &str) -> (bool, Vec<&str>, bool) {
    let labels = text.lines().filter(|line| line.starts_with("-----"));
    (text.is_empty(), labels.collect(), text.ends_with('\n'))
}

/// Unix times and remaining lifetimes depend on when a server got the request.
fn is_close(at: &str, vault: Option<f64>, ours: Option<f64>) -> bool {
    let (vault, ours) = (vault.unwrap_or_default(), ours.unwrap_or_default());
    let counts_down = at.ends_with(".ttl") || at.ends_with("lease_duration");
    let is_moving = vault > 1e9 || counts_down && vault > 3000.0;
    (vault - ours).abs() < if is_moving { 600.0 } else { f64::EPSILON }
}

#[test]
fn only_what_is_stable_in_vault_must_be_equal() {
    use serde_json::json;
    let vault = json!({ "id": "a", "ttl": 60, "list": ["x", "y"], "absent": null, "pem": "b" });
    let twin = json!({ "id": "b", "ttl": 60, "list": ["x", "y"], "absent": null, "pem": "c" });
    let ours = json!({ "id": "c", "ttl": 61, "list": ["x"], "more": 1, "pem": "d\n" });
    let mut found = Vec::new();
    differences("", [&vault, &twin, &ours].map(Some), &mut found);
    let places: Vec<&str> = found.iter().map(|(at, _)| at.as_str()).collect();
    assert_eq!(places, ["ttl", "list", "absent", "pem"]);
}

#[test]
fn order_of_names_counts_only_if_vault_sorts_them() {
    for (vault, ours, is_same) in [
        (["b", "a"], ["a", "b"], true),
        (["b", "a"], ["a", "c"], false),
        (["a", "b"], ["b", "a"], false),
    ] {
        let [vault, ours] = [vault, ours].map(Value::from);
        let mut found = Vec::new();
        differences("data.keys", [&vault, &vault, &ours].map(Some), &mut found);
        assert_eq!(found.is_empty(), is_same, "{vault} and {ours}");
    }
}
