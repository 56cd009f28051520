//! Reviews: the API server sends a pod, and gets a patch or a refusal.

use super::annotations::Annotations;
use super::{Defaults, patch};
use crate::one_line;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

/// The change of a pod that gets the agent.
#[derive(Debug)]
pub(super) struct Injection {
    pub(super) operations: Vec<Json>,
    /// About the annotations that were ignored.
    pub(super) warnings: Vec<String>,
}

/// `None` if the pod stays as it is. The error says why it is refused.
pub(super) fn injection(pod: &Json, defaults: &Defaults) -> Result<Option<Injection>, String> {
    let mut all = Annotations::of(pod);
    if !all.need_agent()? {
        return Ok(None);
    }
    let operations = patch::operations(pod, &mut all, defaults)?;
    let warnings = all.unused();
    if !warnings.is_empty() && !defaults.ignores_unsupported {
        return Err(format!(
            "{}. Remove such annotations, or start the webhook with --ignore-unsupported-annotations (in Helm, webhook.ignoreUnsupportedAnnotations)",
            warnings.join("; ")
        ));
    }
    Ok(Some(Injection { operations, warnings }))
}

/// The answer to an `AdmissionReview`; `None` if the body is none.
pub(super) fn answer(body: &[u8], defaults: &Defaults) -> Option<Json> {
    let review: Json = serde_json::from_slice(body).ok()?;
    let request = &review["request"];
    let uid = request["uid"].as_str()?;
    let mut response = json!({ "uid": uid, "allowed": true });
    let namespace = one_line(request["namespace"].as_str().unwrap_or_default());
    let pod = one_line(shown(&request["object"]));
    // The answer usually goes to a controller and not to a person, so the log has it too.
    match injection(&request["object"], defaults) {
        Ok(None) => {}
        Ok(Some(injection)) => {
            tracing::info!(%namespace, %pod, "injecting the agent into a pod");
            let operations = Json::Array(injection.operations);
            response["patchType"] = json!("JSONPatch");
            response["patch"] = json!(STANDARD.encode(operations.to_string()));
            if !injection.warnings.is_empty() {
                let ignored = one_line(&injection.warnings.join("; "));
                tracing::warn!(%namespace, %pod, %ignored, "annotations ignored");
                response["warnings"] = json!(injection.warnings);
            }
        }
        Err(why) => {
            tracing::warn!(%namespace, %pod, error = %one_line(&why), "pod denied");
            response["allowed"] = json!(false);
            response["status"] = json!({ "code": 400, "message": why });
        }
    }
    Some(json!({
        "apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response,
    }))
}

/// The pod's name, or the beginning of it if the API server has not chosen it yet.
fn shown(pod: &Json) -> &str {
    let metadata = &pod["metadata"];
    metadata["name"].as_str().or(metadata["generateName"].as_str()).unwrap_or_default()
}
