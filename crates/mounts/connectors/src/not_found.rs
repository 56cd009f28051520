//! Tells whether a response says that an object does not exist.
//!
//! Status 404 alone does not: a proxy or a wrong address gives it too, and some APIs use it for what the caller may not
//! see. A deletion that took it for success would leave a secret behind.

use crate::http::Response;
use serde_json::Value as Json;

/// Azure's codes for a container that the caller does not reach. The object in it may exist.
const AZURE_UNREACHED: [&str; 2] = ["SubscriptionNotFound", "VaultNotFound"];
/// What a Kubernetes API server says about a path that it does not serve.
const KUBERNETES_WRONG_PATH: &str = "the server could not find the requested resource";

fn body(response: &Response) -> Json {
    match response.status {
        404 => response.json().unwrap_or_default(),
        _ => Json::Null,
    }
}

/// Google answers 403 if the caller has no access.
pub(crate) fn in_google(response: &Response) -> bool {
    body(response)["error"].is_object()
}

pub(crate) fn in_azure(response: &Response) -> bool {
    let error = &body(response)["error"];
    error.is_object() && !AZURE_UNREACHED.iter().any(|code| error["code"] == *code)
}

pub(crate) fn in_kubernetes(response: &Response) -> bool {
    let status = body(response);
    status["reason"] == "NotFound" && status["message"] != KUBERNETES_WRONG_PATH
}

/// For a project or group that the token does not reach, the message names that instead of the variable.
pub(crate) fn in_gitlab(response: &Response) -> bool {
    body(response)["message"]
        .as_str()
        .is_some_and(|message| message.ends_with("Variable Not Found"))
}
