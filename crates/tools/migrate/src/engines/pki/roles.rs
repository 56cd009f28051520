//! PKI roles, with the fields of old versions.

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::view::View;
use data_encoding::BASE64;
use serde_json::{Value as Json, json};

const FLAGS: &str = "allow_localhost allowed_domains_template allow_bare_domains allow_subdomains allow_glob_domains \
    allow_any_name enforce_hostnames allow_ip_sans server_flag client_flag code_signing_flag email_protection_flag \
    use_csr_common_name use_csr_sans use_pss no_store require_cn allowed_uri_sans_template \
    basic_constraints_valid_for_non_ca";
const LISTS: &str = "country locality province street_address postal_code cn_validations allowed_other_sans \
    allowed_serial_numbers allowed_user_ids allowed_uri_sans policy_identifiers ext_key_usage_oids";

pub(super) fn convert(view: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    for name in view.names("role/") {
        let path = format!("roles/{name}");
        out.with_record(view, &format!("role/{name}"), |mut record, out| {
            // Without this permission of OpenBao, the role allows less.
            let allows_globs: bool = record.get("allow_globs_in_identity_templates")?;
            out.write("PKI roles", &path, role(record)?)?;
            if allows_globs {
                let what = format!("{path}: field allow_globs_in_identity_templates");
                out.omit(&what, "Holdfast has no such setting");
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// A field that an old record lacks is false or empty, whatever the route's default is.
fn role(mut record: Record) -> Result<Json, Error> {
    // Holdfast stores no metadata, and requests cannot choose `not_before`.
    record.ignore(&["no_store_metadata", "not_before_bound"]);
    let mut body = json!({ "subject_order": "vault", "not_before_duration": record.seconds("not_before_duration")? });
    record.copy(
        &mut body,
        &[
            "issuer:issuer_ref",
            "key_type",
            "key_bits",
            "signature_bits",
            "not_after",
            "serial_number_source",
        ],
    )?;
    for name in FLAGS.split_whitespace() {
        body[name] = record.get::<bool>(name)?.into();
    }
    for name in LISTS.split_whitespace() {
        body[name] = record.get::<Vec<String>>(name)?.into();
    }
    body["ext_key_usage"] = record.get::<Vec<String>>("extended_key_usage_list")?.into();
    body["allowed_ip_sans_cidr"] = networks(&mut record)?.into();
    upgrade(&mut record, &mut body)?;
    if !["", "permit"].contains(&record.text("not_after_bound")?.as_str()) {
        let why = "Holdfast cannot enforce not_after_bound, so the record stays behind";
        return Err(Error::Record(why.to_owned()));
    }
    record.finish()?;
    Ok(body)
}

/// The fields that Vault converts when it reads an old role.
fn upgrade(record: &mut Record, body: &mut Json) -> Result<(), Error> {
    for name in ["allow_wildcard_certificates", "generate_lease"] {
        body[name] = record.get::<Option<bool>>(name)?.unwrap_or(true).into();
    }
    if record.get::<bool>("allow_base_domain")? {
        body["allow_bare_domains"] = true.into();
    }
    for (name, oldest) in [("ttl", "lease"), ("max_ttl", "lease_max")] {
        let texts = [record.text(name)?, record.text(oldest)?];
        let seconds = record.seconds(&format!("{name}_duration"))?;
        let text = texts.into_iter().find(|text| seconds == 0 && !text.is_empty());
        body[name] = text.map_or_else(|| Json::from(seconds), Json::from);
    }
    let base_domain = record.text("allowed_base_domain")?;
    for name in ["allowed_domains", "key_usage", "ou", "organization"] {
        let mut list: Vec<String> = record.get(&format!("{name}_list"))?;
        let old = record.text(name)?;
        if !old.is_empty() {
            list = old.split(',').map(str::to_owned).collect();
        }
        if name == "allowed_domains" && !base_domain.is_empty() && !list.contains(&base_domain) {
            list.push(base_domain.clone());
        }
        body[name] = list.into();
    }
    Ok(())
}

/// OpenBao stores each network as an address and a mask in base64.
fn networks(record: &mut Record) -> Result<Vec<String>, Error> {
    let network = |stored: &Json| {
        let mask = BASE64.decode(stored["Mask"].as_str()?.as_bytes()).ok()?;
        let bits: u32 = mask.iter().map(|byte| byte.count_ones()).sum();
        Some(format!("{}/{bits}", stored["IP"].as_str()?))
    };
    let stored: Vec<Json> = record.get("allowed_ip_sans_cidr")?;
    let all: Option<Vec<String>> = stored.iter().map(network).collect();
    all.ok_or_else(|| Error::Record("its field allowed_ip_sans_cidr is malformed".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_fields_are_converted_and_missing_flags_are_false() {
        let old = json!({
            "lease": "1h", "max_ttl": "2h", "allowed_base_domain": "a.example", "allowed_domains": "b.example,c.example",
            "allow_base_domain": true, "key_usage": "DigitalSignature", "ou": "a,b", "key_type": "rsa", "key_bits": 2048,
            "allowed_ip_sans_cidr": [{ "IP": "10.0.0.0", "Mask": "//AAAA==" }], "not_after_bound": "permit",
        });
        let body = role(Record::of(old).unwrap()).unwrap();
        let expected = json!({
            "ttl": "1h", "max_ttl": "2h", "allowed_domains": ["b.example", "c.example", "a.example"],
            "allow_bare_domains": true, "key_usage": ["DigitalSignature"], "ou": ["a", "b"], "generate_lease": true,
            "allow_wildcard_certificates": true, "allow_localhost": false, "allowed_ip_sans_cidr": ["10.0.0.0/12"],
        });
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(&body[name], value, "{name}");
        }
    }

    #[test]
    fn role_with_an_unknown_restriction_stays_behind() {
        for stored in [
            json!({ "not_after_bound": "forbid" }),
            json!({ "not_before": "2030-01-01T00:00:00Z" }),
        ] {
            assert!(matches!(role(Record::of(stored).unwrap()), Err(Error::Record(_))));
        }
    }
}
