//! Templates for claims: JSON objects with parameters such as `{{identity.entity.name}}`.
//!
//! Each parameter is replaced by a JSON value, so names and metadata cannot change the structure.

use crate::input::map;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_contract::{Alias, Identity, Object, Refusal};
use holdfast_types::parse_duration;
use serde_json::{Value as Json, json};

/// Maximum size of the claims template of an OIDC role or scope in bytes.
const TEMPLATE_BYTES_MAX: usize = 16 * 1024;
/// Maximum size of the claims that templates produce per OIDC token, in bytes.
pub(crate) const CLAIMS_BYTES_MAX: usize = 1024 * 1024;
/// Claims that templates cannot set.
const RESERVED: [&str; 10] =
    ["iss", "sub", "aud", "exp", "iat", "nonce", "auth_time", "at_hash", "c_hash", "namespace"];

/// Checks a template and returns its text, which may be given in base 64.
pub(crate) fn check(given: &str) -> Result<String, Refusal> {
    let invalid = |what: &str| Refusal::field("template", what);
    if given.len() > TEMPLATE_BYTES_MAX {
        return Err(invalid(&format!("is longer than {TEMPLATE_BYTES_MAX} bytes")));
    }
    let decoded = STANDARD
        .decode(given.trim().replace(['\r', '\n'], ""))
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let template = decoded.unwrap_or_else(|| given.to_owned());
    if template.trim().is_empty() {
        return Ok(String::new());
    }
    let mut bytes_left = CLAIMS_BYTES_MAX;
    let claims = render(&template, &Identity::default(), 0, &mut bytes_left)?;
    if let Some(name) = RESERVED.iter().find(|name| claims.contains_key(**name)) {
        let text = format!("sets a claim that is reserved: top level key \"{name}\" not allowed");
        return Err(invalid(&text));
    }
    Ok(template)
}

/// The names of the claims that a checked template sets.
pub(crate) fn claim_names(template: &str) -> Vec<String> {
    let mut bytes_left = CLAIMS_BYTES_MAX;
    let claims = render(template, &Identity::default(), 0, &mut bytes_left);
    claims.into_iter().flatten().map(|(name, _)| name).collect()
}

/// The claims of a template. Subtracts their length from `bytes_left`, which begins at [`CLAIMS_BYTES_MAX`].
pub(crate) fn render(
    template: &str,
    identity: &Identity,
    now_s: u64,
    bytes_left: &mut usize,
) -> Result<Object, Refusal> {
    if template.is_empty() {
        return Ok(Object::new());
    }
    let invalid = || {
        let text = "must be a JSON object with parameters such as {{identity.entity.name}} (error parsing template)";
        Refusal::field("template", text)
    };
    let mut text = String::new();
    let mut push = |piece: &str| {
        *bytes_left = bytes_left.checked_sub(piece.len()).ok_or_else(|| {
            let text = "gives more than 1 MiB of claims for this entity; repeat fewer parameters";
            Refusal::field("template", text)
        })?;
        text.push_str(piece);
        Ok::<_, Refusal>(())
    };
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (parameter, after) = after.split_once("}}").ok_or_else(invalid)?;
        let value = value(parameter.trim(), identity, now_s).ok_or_else(invalid)?;
        push(before)?;
        push(&value.to_string())?;
        rest = after;
    }
    push(rest)?;
    serde_json::from_str(&text).map_err(|_| invalid())
}

fn value(parameter: &str, identity: &Identity, now_s: u64) -> Option<Json> {
    if let Some(moment) = parameter.strip_prefix("time.now") {
        let seconds = |text: &str| parse_duration(text).ok().map(|duration| duration.as_secs());
        return match moment.strip_prefix('.').and_then(|rest| rest.split_once('.')) {
            None => moment.is_empty().then(|| now_s.into()),
            Some(("plus", text)) => Some(now_s.saturating_add(seconds(text)?).into()),
            Some(("minus", text)) => Some(now_s.saturating_sub(seconds(text)?).into()),
            Some(_) => None,
        };
    }
    let parameter = parameter.strip_prefix("identity.entity.")?;
    if let Some(rest) = parameter.strip_prefix("aliases.") {
        let (accessor, field) = rest.split_once('.')?;
        let alias = identity.aliases.iter().find(|alias| alias.mount_accessor == accessor);
        return of_alias(alias, field);
    }
    Some(match parameter {
        "id" => identity.id.as_str().into(),
        "name" => identity.name.as_str().into(),
        "groups.ids" | "groups.names" if identity.groups.is_empty() => Json::Null,
        "groups.ids" => json!(identity.groups.iter().map(|of| &of.id).collect::<Vec<_>>()),
        "groups.names" => json!(identity.groups.iter().map(|of| &of.name).collect::<Vec<_>>()),
        _ => return of_metadata(&identity.metadata, parameter.strip_prefix("metadata")?),
    })
}

fn of_alias(alias: Option<&Alias>, field: &str) -> Option<Json> {
    let text = |text: Option<&String>| Json::from(text.map_or("", String::as_str));
    if let Some(key) = field.strip_prefix("metadata") {
        return of_metadata(alias.map_or(&[], |alias| alias.metadata.get()), key);
    }
    if let Some(key) = field.strip_prefix("custom_metadata") {
        return of_metadata(alias.map_or(&[], |alias| &alias.custom_metadata), key);
    }
    match field {
        "id" => Some(text(alias.map(|alias| &alias.id))),
        "name" => Some(text(alias.map(|alias| &alias.name))),
        _ => None,
    }
}

/// All metadata, or the value of `.key`.
fn of_metadata(pairs: &[(String, String)], key: &str) -> Option<Json> {
    if key.is_empty() {
        let all = map(pairs);
        return Some(if all.is_null() { json!({}) } else { all });
    }
    let key = key.strip_prefix('.')?;
    let found = pairs.iter().find(|(name, _)| name == key);
    Some(found.map_or("", |(_, value)| value.as_str()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_change_the_structure() {
        let identity = Identity {
            name: "a\", \"admin\": \"{{time.now}}".to_owned(),
            metadata: vec![("k".to_owned(), "v".to_owned())],
            ..Identity::default()
        };
        let template = r#"{ "user": {"name": {{identity.entity.name}}, "k": {{ identity.entity.metadata.k }} },
            "all": {{identity.entity.metadata}}, "until": {{time.now.plus.1m}}, "of": {{identity.entity.aliases.x.name}} }"#;
        let claims = render(&check(template).unwrap(), &identity, 5, &mut 1000).unwrap();
        let expected = json!({
            "user": { "name": identity.name, "k": "v" }, "all": { "k": "v" }, "until": 65, "of": "",
        });
        assert_eq!(Json::from(claims), expected);
    }

    #[test]
    fn invalid_templates_and_reserved_claims_are_refused() {
        let encoded = STANDARD.encode(r#"{"a": 1}"#);
        assert_eq!(check(&encoded).unwrap(), r#"{"a": 1}"#);
        for bad in [
            "[]",
            r#"{"a": {{identity.entity.secret}} }"#,
            r#"{"a": "{{identity.entity.name}}" }"#,
            r#"{"a": {{identity.entity.name }"#,
            r#"{"sub": "x"}"#,
        ] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn templates_of_a_token_share_one_limit() {
        let identity =
            Identity { metadata: vec![("k".to_owned(), "v".repeat(2000))], ..Identity::default() };
        let repeated = "{{identity.entity.metadata}},".repeat(400);
        let template = check(&format!("{{\"a\": [{repeated} 1]}}")).unwrap();
        let mut left = CLAIMS_BYTES_MAX;
        assert!(render(&template, &identity, 0, &mut left).is_ok());
        let refusal = render(&template, &identity, 0, &mut left).unwrap_err();
        assert!(refusal.to_string().contains("1 MiB"), "{refusal}");
    }
}
