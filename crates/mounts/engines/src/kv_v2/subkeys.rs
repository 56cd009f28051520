//! Shows the keys of a secret without its values.

use super::data::RequestedVersion;
use holdfast_contract::{Call, Context, Object, Refusal, Reply};
use serde_json::Value as Json;

pub(super) fn read(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let depth = call.fields.integer("depth").filter(|depth| *depth > 0);
    let depth = depth.and_then(|depth| usize::try_from(depth).ok()).unwrap_or(usize::MAX);
    let requested = RequestedVersion::find(ctx, call)?;
    let value = requested.value(ctx, call)?;
    requested.answer(ctx.txn.calendar(), "subkeys", value.map(|value| keys(value, depth)))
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
