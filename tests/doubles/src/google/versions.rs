//! The versions and the replication of secrets in Secret Manager. Their values are in `secret_stores`.

use super::Answer;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Versions {
    /// The states of each secret's versions, oldest first.
    pub states: BTreeMap<String, Vec<&'static str>>,
    /// The replication in the last request to create a secret.
    pub replication: Json,
}

impl Versions {
    /// Notes a request, and answers it unless that needs a value. `rest` follows `projects/proj/secrets`.
    pub fn answer(&mut self, method: &str, rest: &str, body: &Json) -> Option<Answer> {
        if rest.starts_with("?secretId=") {
            self.replication = body["replication"].clone();
            assert_eq!(self.replication.as_object().unwrap().len(), 1);
            return None;
        }
        let path = rest.trim_start_matches('/');
        let (name, action) = path.split_once(['/', ':']).unwrap_or((path, ""));
        let full = |number: usize| format!("projects/42/secrets/{name}/versions/{number}");
        let states = self.states.entry(name.to_owned()).or_default();
        if method == "DELETE" {
            states.clear();
        } else if action == "addVersion" {
            states.push("ENABLED");
        } else if action == "versions/latest:access" {
            // `latest` is the newest version in any state.
            let state = states.last().filter(|state| **state != "ENABLED")?;
            let message = format!("Secret Version [{}] is in {state} state.", full(states.len()));
            let error = json!({ "code": 400, "message": message, "status": "FAILED_PRECONDITION" });
            return Some((400, json!({ "error": error })));
        } else if action.starts_with("versions?") {
            assert!(action.ends_with("&filter=state%3AENABLED"));
            let enabled = (1..=states.len()).rev().filter(|number| states[number - 1] == "ENABLED");
            let versions: Vec<Json> =
                enabled.map(|number| json!({ "name": full(number) })).collect();
            return Some((200, json!({ "versions": versions })));
        } else if let Some(version) = action.strip_suffix(":disable") {
            let number: usize = version.trim_start_matches("versions/").parse().unwrap();
            states[number - 1] = "DISABLED";
            return Some((200, json!({})));
        }
        None
    }
}
