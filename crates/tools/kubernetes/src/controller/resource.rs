//! The custom resource `HoldfastSecret`.

use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const API_VERSION: &str = "holdfast.dev/v1";
pub(super) const KIND: &str = "HoldfastSecret";
/// Time between two reads of a secret: the default and the limits.
const REFRESH_SECONDS: u64 = 300;
/// Minimum refresh interval of a `HoldfastSecret` in seconds. Lower values are raised to it.
const REFRESH_SECONDS_MIN: u64 = 10;
/// Maximum refresh interval of a `HoldfastSecret` in seconds. Higher values are lowered to it.
const REFRESH_SECONDS_MAX: u64 = 24 * 3600;
/// Maximum size in bytes of a `HoldfastSecret`'s `spec` as JSON. All specs are held in memory.
const SPEC_BYTES_MAX: usize = 16 * 1024;

/// Namespace and name.
pub(super) type Key = (String, String);

/// A workload that is restarted when the secret changes.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Workload {
    pub(super) kind: WorkloadKind,
    pub(super) name: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
pub(super) enum WorkloadKind {
    Deployment,
    StatefulSet,
    DaemonSet,
}

/// What somebody wants in Kubernetes.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// The secret, as in `holdfast kv get`.
    pub(super) path: String,
    /// Role of the auth method.
    pub(super) role: String,
    /// The service account that reads the secret.
    #[serde(default = "default_account")]
    pub(super) service_account: String,
    /// Keys of the Kubernetes Secret, with the fields for them. All fields if empty.
    #[serde(default)]
    pub(super) keys: BTreeMap<String, String>,
    /// Name of the Kubernetes Secret; that of the resource if empty.
    #[serde(default)]
    target: String,
    #[serde(default = "default_type", rename = "type")]
    pub(super) kind: String,
    #[serde(default)]
    refresh_seconds: Option<u64>,
    #[serde(default)]
    pub(super) restart: Vec<Workload>,
}

fn default_account() -> String {
    "default".to_owned()
}

fn default_type() -> String {
    "Opaque".to_owned()
}

/// A resource as it is in Kubernetes.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Resource {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) generation: i64,
    /// Or why it is not valid.
    pub(super) spec: Result<Spec, String>,
    pub(super) status: Json,
}

impl Resource {
    /// `None` if the object has no name.
    pub(super) fn read(object: &Json) -> Option<Self> {
        let metadata = &object["metadata"];
        let text = |name: &str| metadata[name].as_str().map(str::to_owned);
        let spec = if object["spec"].to_string().len() > SPEC_BYTES_MAX {
            Err("the spec is larger than 16 KiB".to_owned())
        } else {
            Spec::deserialize(&object["spec"]).map_err(|error| error.to_string())
        };
        Some(Self {
            namespace: text("namespace")?,
            name: text("name")?,
            uid: text("uid")?,
            generation: metadata["generation"].as_i64().unwrap_or(0),
            spec: spec.and_then(Spec::checked),
            status: object["status"].clone(),
        })
    }

    pub(super) fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }

    /// Name of the Kubernetes Secret.
    pub(super) fn target(&self) -> &str {
        match &self.spec {
            Ok(spec) if !spec.target.is_empty() => &spec.target,
            _ => &self.name,
        }
    }

    /// The name that the last successful sync used.
    pub(super) fn former_target(&self) -> &str {
        self.status["target"].as_str().filter(|name| is_name(name)).unwrap_or_default()
    }

    pub(super) fn refresh(&self) -> Duration {
        let wanted = self.spec.as_ref().ok().and_then(|spec| spec.refresh_seconds);
        let seconds = wanted.unwrap_or(REFRESH_SECONDS);
        Duration::from_secs(seconds.clamp(REFRESH_SECONDS_MIN, REFRESH_SECONDS_MAX))
    }
}

impl Spec {
    /// These names become parts of paths.
    fn checked(mut self) -> Result<Self, String> {
        // The API server stores the default, which would look like a changed type at each sync.
        if self.kind.is_empty() {
            self.kind = default_type();
        }
        let workloads = self.restart.iter().map(|workload| &workload.name);
        let names = [&self.target, &self.service_account];
        if names.into_iter().chain(workloads).all(|name| is_name(name)) {
            Ok(self)
        } else {
            Err("target, serviceAccount and restart must have names of Kubernetes objects"
                .to_owned())
        }
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed =
        |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.');
    text.len() <= 253
        && text.chars().all(is_allowed)
        && !text.starts_with('.')
        && !text.contains("..")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn resource(field: &str, value: Json) -> Resource {
        let mut spec = json!({ "path": "secret/a", "role": "r" });
        spec[field] = value;
        let metadata = json!({ "namespace": "n", "name": "own", "uid": "u" });
        Resource::read(&json!({ "metadata": metadata, "spec": spec })).unwrap()
    }

    #[test]
    fn one_resource_cannot_stop_the_controller() {
        // A time that cannot be added to the current one.
        let patient = resource("refreshSeconds", json!(i64::MAX));
        assert_eq!(patient.refresh().as_secs(), REFRESH_SECONDS_MAX);
        let large = resource("path", json!("a".repeat(SPEC_BYTES_MAX)));
        assert!(large.spec.is_err());
    }

    #[test]
    fn names_that_leave_the_namespace_are_refused() {
        let read = |target: &str| resource("target", json!(target));
        assert_eq!(read("").target(), "own");
        assert_eq!(read("a.b").target(), "a.b");
        for bad in ["../../other/secrets/x", "a/b", ".", "..", "a?b"] {
            assert!(read(bad).spec.is_err(), "{bad}");
        }
    }
}
