//! Shows the keys of a secret without its values.

use super::data::RequestedVersion;
use super::{names, v1_secrets};
use holdfast_contract::{Call, Context, Object, Operation, Refusal, Reply};
use holdfast_types::rfc3339_sortable;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Maximum total size in bytes of the secrets whose keys one page of a KV v2 list includes.
const LISTED_BYTES_MAX: usize = 32 * 1024 * 1024;

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let depth = call.fields.integer("depth").filter(|depth| *depth > 0);
    let depth = depth.and_then(|depth| usize::try_from(depth).ok()).unwrap_or(usize::MAX);
    let requested = RequestedVersion::find(ctx, call)?;
    let value = requested.value(ctx, call)?;
    requested.answer(ctx.txn.calendar(), "subkeys", value.map(|value| keys(value, depth)))
}

/// The `key_info` of a list with `include_subkeys`. It shows no more than the caller's reads of `subkeys` would.
pub(super) fn of_each(
    ctx: &mut Context<'_>,
    secrets: Vec<(&String, String)>,
    filter: &str,
) -> Result<Object, Refusal> {
    let (mut allowed, mut details) = (Vec::new(), Object::new());
    let mut host = ctx.host();
    for (key, path) in secrets {
        if host.allows(Operation::Read, &format!("subkeys/{path}"), Object::new())? {
            allowed.push((key, path));
        } else {
            details.insert(key.clone(), json!({ "subkeys": null }));
        }
    }
    drop(host);
    let (filter, mut bytes_left) = (filter.to_lowercase(), LISTED_BYTES_MAX);
    for (key, path) in allowed {
        let Some(secret) = names::load(ctx, &path)? else { continue };
        let is_readable =
            secret.version(secret.current).is_some_and(|it| it.is_readable_in(&ctx.txn));
        let mut found = Vec::new();
        if is_readable {
            found = top_level(ctx, &path, secret.current, &mut bytes_left)?;
        }
        found.retain(|name| name.to_lowercase().contains(&filter));
        if filter.is_empty() || !found.is_empty() {
            let created = rfc3339_sortable(ctx.txn.date(secret.created_ms));
            let is_deleted = secret.current > 0 && !is_readable;
            let shown = json!({ "subkeys": found, "current_version": secret.current, "deleted": is_deleted, "created_time": created });
            details.insert(key.clone(), shown);
        }
    }
    Ok(details)
}

/// The sorted keys of a version that is not destroyed.
fn top_level(
    ctx: &mut Context<'_>,
    path: &str,
    version: u64,
    bytes_left: &mut usize,
) -> Result<Vec<String>, Refusal> {
    let name = v1_secrets::find(ctx, path)?.unwrap_or_else(|| names::value(ctx, path, version));
    let text = ctx.txn.get(&name)?.ok_or(Refusal::Internal("version of a secret has no value"))?;
    *bytes_left = bytes_left.checked_sub(text.len()).ok_or_else(|| {
        Refusal::field("limit", "must be lower, because these secrets have more than 32 MiB")
    })?;
    // The parser's error is discarded, because it may quote the secret.
    let object: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&text)
        .map_err(|_| Refusal::Internal("stored object is not valid JSON"))?;
    Ok(object.into_keys().collect())
}

/// Replaces all values by null. Nested objects keep their keys down to `depth`; empty objects are replaced too.
fn keys(object: Object, depth: usize) -> Object {
    let shown = |value| match value {
        Json::Object(inner) if depth > 1 && !inner.is_empty() => {
            Json::Object(keys(inner, depth - 1))
        }
        _ => Json::Null,
    };
    object.into_iter().map(|(key, value)| (key, shown(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shown(value: Json, depth: usize) -> Json {
        let Json::Object(object) = value else { panic!("an object") };
        Json::Object(keys(object, depth))
    }

    #[test]
    fn keys_are_shown_without_values() {
        let secret = json!({"a": 1, "b": {"c": "x", "d": {"e": [1]}, "f": {}}, "g": [{"h": 1}]});
        let all = json!({"a": null, "b": {"c": null, "d": {"e": null}, "f": null}, "g": null});
        assert_eq!(shown(secret.clone(), usize::MAX), all);
        assert_eq!(shown(secret.clone(), 1), json!({"a": null, "b": null, "g": null}));
        let two = json!({"a": null, "b": {"c": null, "d": null, "f": null}, "g": null});
        assert_eq!(shown(secret, 2), two);
    }
}
