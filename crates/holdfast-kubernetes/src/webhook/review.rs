//! Reviews: the API server sends a pod, and gets a patch or a refusal.

use super::annotations::{Injection, Wish};
use super::{Defaults, patch};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

/// The answer to an `AdmissionReview`; `None` if the body is none.
pub(super) fn answer(body: &[u8], defaults: &Defaults) -> Option<Json> {
    let review: Json = serde_json::from_slice(body).ok()?;
    let request = &review["request"];
    let uid = request["uid"].as_str()?;
    let pod = &request["object"];
    let mut response = json!({ "uid": uid, "allowed": true });
    let namespace = request["namespace"].as_str().unwrap_or_default();
    match Injection::wanted(pod, defaults) {
        Ok(Wish::Nothing) => {}
        Ok(Wish::Agent(injection)) => match patch::operations(pod, &injection, defaults) {
            Ok(operations) => {
                tracing::info!(%namespace, pod = shown(pod), "injecting the agent into a pod");
                response["patchType"] = json!("JSONPatch");
                response["patch"] = json!(STANDARD.encode(operations.to_string()));
                if !injection.ignored.is_empty() {
                    let names = injection.ignored.join(", ");
                    response["warnings"] = json!([format!("no effect with Holdfast: {names}")]);
                }
            }
            Err(why) => refuse(&mut response, &why),
        },
        Err(why) => {
            tracing::warn!(%namespace, pod = shown(pod), error = %why, "pod denied");
            refuse(&mut response, &why);
        }
    }
    Some(json!({
        "apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response,
    }))
}

fn refuse(response: &mut Json, why: &str) {
    response["allowed"] = json!(false);
    response["status"] = json!({ "code": 400, "message": why });
}

/// The pod's name, or the beginning of it if the API server has not chosen it yet.
fn shown(pod: &Json) -> &str {
    let metadata = &pod["metadata"];
    let name = metadata["name"].as_str();
    name.or(metadata["generateName"].as_str())
        .unwrap_or_default()
}
