//! The IAM policies of resources other than the project, each at the path and with the methods of its service.

use super::{Answer, Google, error};
use crate::https::Received;
use serde_json::{Value as Json, json};

const DATASET: &str = "/bigquery/v2/projects/proj/datasets/sales?accessPolicyVersion=3";
const BUCKET: &str = "/storage/v1/b/files/iam";
/// Their policies are read with GET.
const OTHERS: [&str; 2] =
    ["/v1/projects/proj/topics/events", "/v2/projects/proj/locations/europe-west1/services/web"];

/// The entries of the dataset that belong to others.
pub fn dataset_access() -> Json {
    json!([
        { "role": "OWNER", "specialGroup": "projectOwners" },
        { "view": { "projectId": "proj", "datasetId": "reports", "tableId": "daily" } },
        { "role": "READER", "userByEmail": "ann@example.com", "condition": { "expression": "true" } },
    ])
}

impl Google {
    /// Reads a policy, or replaces it with `new`.
    pub(super) fn policy_of(&mut self, resource: &str, new: Option<&Json>) -> Answer {
        if let Some(new) = new {
            assert_eq!(new["etag"], "e");
            self.policies.insert(resource.to_owned(), new.clone());
        }
        let known = self.policies.get(resource).cloned();
        (200, known.unwrap_or_else(|| json!({ "etag": "e" })))
    }

    pub(super) fn resource(&mut self, method: &str, path: &str, received: &Received) -> Answer {
        let body: Json = serde_json::from_str(&received.body).unwrap_or_default();
        let (resource, action) = path.split_once([':', '?']).unwrap_or((path, ""));
        match (method, action) {
            ("GET", _) if path == DATASET => (200, json!({ "etag": "e", "access": self.access })),
            ("PATCH", _) if path == DATASET => {
                assert!(received.headers.contains("if-match: e"));
                self.access = body["access"].clone();
                // A dataset returns only the legacy names of roles.
                for entry in self.access.as_array_mut().unwrap() {
                    if entry.get("role").is_some_and(|role| role == "roles/bigquery.dataViewer") {
                        entry["role"] = json!("READER");
                    }
                }
                (200, json!({}))
            }
            ("GET", "optionsRequestedPolicyVersion=3") if resource == BUCKET => {
                self.policy_of(resource, None)
            }
            ("PUT", "") if resource == BUCKET => self.policy_of(resource, Some(&body)),
            ("GET", "getIamPolicy?options.requestedPolicyVersion=3")
                if OTHERS.contains(&resource) =>
            {
                self.policy_of(resource, None)
            }
            ("POST", "setIamPolicy") if OTHERS.contains(&resource) => {
                self.policy_of(resource, Some(&body["policy"]))
            }
            _ => error(404, "The requested URL was not found on this server."),
        }
    }
}
