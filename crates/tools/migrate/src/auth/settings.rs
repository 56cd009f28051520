//! The settings of issued tokens, which all auth methods store in the same form.

use super::refused;
use crate::Error;
use crate::record::{Record, is_zero};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;

const CURRENT: &[&str] = &[
    "token_policies",
    "token_ttl/ns",
    "token_max_ttl/ns",
    "token_explicit_max_ttl/ns",
    "token_period/ns",
    "token_num_uses",
    "token_no_default_policy",
    "token_bound_cidrs",
    "alias_metadata",
];

/// The fields from before Vault 1.2, in the spellings of all methods.
const DEPRECATED: &[&str] = &[
    "policies",
    "Policies:policies",
    "ttl/ns",
    "TTL:ttl/ns",
    "max_ttl/ns",
    "MaxTTL:max_ttl/ns",
    "period/ns",
    "Period:period/ns",
    "num_uses",
    "bound_cidrs",
    "BoundCIDRs:bound_cidrs",
];

/// Takes the settings, and starts the body of a write with them.
pub(super) fn token_fields(record: &mut Record) -> Result<Json, Error> {
    let (mut fields, mut older) = (json!({}), json!({}));
    record.copy(&mut fields, CURRENT)?;
    record.copy(&mut older, DEPRECATED)?;
    for (name, value) in older.as_object().into_iter().flatten() {
        if is_zero(value) {
            continue;
        }
        let current = format!("token_{name}");
        if is_zero(&fields[&current]) {
            fields[&current] = value.clone();
        }
        // Vault reads a deprecated name back if it is set, and so does Holdfast.
        fields[name] = fields[&current].clone();
    }
    for name in ["token_bound_cidrs", "bound_cidrs"] {
        if let Some(Json::Array(networks)) = fields.get_mut(name) {
            networks.iter_mut().for_each(remove_port);
        }
    }
    // Vault 1.1 stored the name.
    let stored = record.take("token_type").to_string();
    fields["token_type"] = match stored.trim_matches('"') {
        "null" | "" | "0" | "default" => "default",
        // A login cannot ask for the other type than the default.
        "1" | "service" | "3" | "default-service" => "service",
        "2" | "batch" | "4" | "default-batch" => "batch",
        _ => return Err(refused("its token_type is unknown")),
    }
    .into();
    Ok(fields)
}

/// Removes the port from a bound address. Vault stores the port of an address, but does not compare
/// it.
fn remove_port(network: &mut Json) {
    let text = network.as_str().unwrap_or_default();
    if let Ok(address) = text.parse::<SocketAddr>() {
        *network = address.ip().to_string().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deprecated_fields_apply_only_where_the_current_ones_are_unset() {
        let stored = json!({
            "token_ttl": 0, "TTL": 2_000_000_000_u64,
            "token_policies": ["new"], "Policies": ["old"],
            "token_bound_cidrs": null, "BoundCIDRs": ["10.0.0.1:80", "[::1]:80", "10.0.0.0/8"],
            "token_type": 4,
        });
        let mut record = Record::of(stored).unwrap();
        let fields = token_fields(&mut record).unwrap();
        record.finish().unwrap();
        assert_eq!(fields["token_ttl"], 2);
        assert_eq!(fields["token_policies"], json!(["new"]));
        assert_eq!(fields["policies"], json!(["new"]));
        let networks = json!(["10.0.0.1", "::1", "10.0.0.0/8"]);
        assert_eq!(fields["token_bound_cidrs"], networks);
        assert_eq!(fields["token_type"], "batch");
    }
}
