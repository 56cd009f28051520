//! The change of a pod: a volume in memory for the secrets, an init container that fills it, and a sidecar that keeps it up to
//! date.
//!
//! The agent's configuration is in annotations, which a volume turns into files. So it needs no shell and no other object.

use super::Defaults;
use super::agent::{CA_FILE, CONFIGURATION, INIT_FILE, SIDECAR_FILE, TOKEN, configuration};
use super::annotations::Injection;
use serde_json::{Map, Value as Json, json};

/// Maximum size in bytes of the agent configuration that the injector adds to a pod. Kubernetes
/// accepts 256 KiB for all annotations of a pod.
const CONFIGURATION_BYTES_MAX: usize = 200 * 1024;
const SECRETS: &str = "holdfast-secrets";
const FILES: &str = "holdfast-agent-config";
const ACCOUNT: &str = "holdfast-agent-token";

/// The operations of a JSON patch.
pub(super) fn operations(
    pod: &Json,
    injection: &Injection,
    defaults: &Defaults,
) -> Result<Json, String> {
    let ca_pem = defaults.connection.ca_pem.as_deref();
    let ca_pem = ca_pem.map(String::from_utf8_lossy);
    let mut annotations = vec![("agent-inject-status", "injected".to_owned())];
    let mut files = Vec::new();
    let mut add = |file: &str, annotation: &'static str, text: String| {
        let field = format!("metadata.annotations['holdfast.dev/{annotation}']");
        files.push(json!({ "path": file, "fieldRef": { "fieldPath": field } }));
        annotations.push((annotation, text));
    };
    let text = |once| configuration(injection, once, ca_pem.is_some()).to_string();
    if injection.init {
        add(INIT_FILE, "agent-init-config", text(true));
    }
    if injection.sidecar {
        add(SIDECAR_FILE, "agent-config", text(false));
    }
    if let Some(pem) = ca_pem.as_ref().filter(|_| injection.ca_file.is_empty()) {
        add(CA_FILE, "agent-ca", pem.to_string());
    }
    if annotations
        .iter()
        .map(|(_, text)| text.len())
        .sum::<usize>()
        > CONFIGURATION_BYTES_MAX
    {
        return Err("the templates of this pod are too large: together at most 100 KiB".to_owned());
    }
    let mut patch = Patch::default();
    for (name, text) in annotations {
        patch.add(
            format!("/metadata/annotations/holdfast.dev~1{name}"),
            json!(text),
        );
    }
    let spec = &pod["spec"];
    let mut token = json!({ "path": "token", "expirationSeconds": 3600 });
    if !injection.audience.is_empty() {
        token["audience"] = json!(injection.audience);
    }
    let volumes = vec![
        json!({ "name": SECRETS, "emptyDir": { "medium": "Memory", "sizeLimit": "16Mi" } }),
        json!({ "name": FILES, "downwardAPI": { "items": files } }),
        json!({ "name": ACCOUNT, "projected": { "sources": [{ "serviceAccountToken": token }] } }),
    ];
    patch.append("/spec/volumes", &spec["volumes"], volumes, false);
    for kind in ["initContainers", "containers"] {
        mount_secrets(&mut patch, spec, kind, injection);
    }
    if injection.init {
        let container = container(injection, "holdfast-agent-init", INIT_FILE);
        let containers = &spec["initContainers"];
        patch.append(
            "/spec/initContainers",
            containers,
            vec![container],
            injection.init_first,
        );
    }
    if injection.sidecar {
        let container = container(injection, "holdfast-agent", SIDECAR_FILE);
        patch.append(
            "/spec/containers",
            &spec["containers"],
            vec![container],
            false,
        );
    }
    Ok(Json::Array(patch.0))
}

/// Mounts the volume with the secrets in the pod's own containers.
fn mount_secrets(patch: &mut Patch, spec: &Json, kind: &str, injection: &Injection) {
    let containers = spec[kind].as_array();
    for (at, container) in containers.into_iter().flatten().enumerate() {
        let name = container["name"].as_str().unwrap_or_default();
        let is_meant = injection.containers.is_empty()
            || injection.containers.iter().any(|other| other == name);
        if is_meant {
            let mount =
                json!({ "name": SECRETS, "mountPath": injection.directory, "readOnly": true });
            let path = format!("/spec/{kind}/{at}/volumeMounts");
            patch.append(&path, &container["volumeMounts"], vec![mount], false);
        }
    }
}

fn container(injection: &Injection, name: &str, file: &str) -> Json {
    json!({
        "name": name,
        "image": injection.image,
        "command": ["holdfast"],
        "args": ["agent", format!("--config={CONFIGURATION}/{file}")],
        "resources": injection.resources,
        "securityContext": {
            "runAsUser": injection.user,
            "runAsGroup": injection.group,
            "runAsNonRoot": true,
            "readOnlyRootFilesystem": true,
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "volumeMounts": [
            { "name": SECRETS, "mountPath": injection.directory },
            { "name": FILES, "mountPath": CONFIGURATION, "readOnly": true },
            { "name": ACCOUNT, "mountPath": TOKEN, "readOnly": true },
        ],
    })
}

#[derive(Default)]
struct Patch(Vec<Json>);

impl Patch {
    fn add(&mut self, path: String, value: Json) {
        let mut operation = Map::new();
        operation.insert("op".to_owned(), json!("add"));
        operation.insert("path".to_owned(), json!(path));
        operation.insert("value".to_owned(), value);
        self.0.push(Json::Object(operation));
    }

    /// Adds items to a list that may not exist.
    fn append(&mut self, path: &str, existing: &Json, items: Vec<Json>, first: bool) {
        if existing.as_array().is_none_or(Vec::is_empty) {
            self.add(path.to_owned(), Json::Array(items));
            return;
        }
        for item in items {
            let place = if first { "0" } else { "-" };
            self.add(format!("{path}/{place}"), item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Defaults;
    use super::super::annotations::{Injection, Wish};
    use super::*;
    use crate::connection::Connection;

    fn defaults() -> Defaults {
        Defaults {
            connection: Connection {
                addresses: vec!["https://holdfast:8200".to_owned()],
                ca_pem: Some(b"PEM".to_vec()),
                ..Connection::default()
            },
            image: "holdfast:1".to_owned(),
            auth_mount: "kubernetes".to_owned(),
            audience: String::new(),
        }
    }

    fn wanted(annotations: Json) -> Result<Wish, String> {
        let pod = json!({
            "metadata": { "annotations": annotations },
            "spec": { "containers": [{ "name": "app" }, { "name": "proxy", "volumeMounts": [{}] }] },
        });
        Injection::wanted(&pod, &defaults())
    }

    #[test]
    fn templates_and_defaults_become_the_configuration() {
        let wish = wanted(json!({
            "vault.hashicorp.com/agent-inject": "true",
            "vault.hashicorp.com/role": "other",
            "holdfast.dev/role": "app",
            "vault.hashicorp.com/agent-inject-secret-DB": "secret/data/db",
            "vault.hashicorp.com/agent-inject-template-conf": "{{ 1 }}",
            "vault.hashicorp.com/agent-inject-file-conf": "etc/app.conf",
            "vault.hashicorp.com/agent-inject-perms-conf": "0400",
            "vault.hashicorp.com/agent-cache-enable": "true",
        }));
        let Ok(Wish::Agent(injection)) = wish else {
            panic!("an injection");
        };
        assert_eq!(injection.ignored, ["agent-cache-enable"]);
        let configuration = configuration(&injection, true, true);
        assert_eq!(configuration["vault"]["ca_cert"], "/holdfast/config/ca.pem");
        assert_eq!(
            configuration["auto_auth"]["method"]["config"]["role"],
            "app"
        );
        let [db, conf] = &configuration["template"].as_array().unwrap()[..] else {
            panic!("two templates");
        };
        assert_eq!(db["destination"], "/vault/secrets/db");
        let expected = "{{ with secret \"secret/data/db\" }}{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}\n{{ end }}{{ end }}";
        assert_eq!(db["contents"], expected);
        assert_eq!(conf["destination"], "/vault/secrets/etc/app.conf");
        assert_eq!(conf["perms"], "0400");
    }

    #[test]
    fn invalid_annotations_are_refused() {
        let inject = |name: &str, value: &str| {
            let mut all = json!({
                "holdfast.dev/agent-inject": "true", "holdfast.dev/role": "app",
                "holdfast.dev/agent-inject-secret-a": "secret/a",
            });
            all[format!("holdfast.dev/{name}")] = json!(value);
            wanted(all)
        };
        for (name, value) in [
            ("agent-inject", "perhaps"),
            ("role", ""),
            ("agent-configmap", "other"),
            ("agent-inject-file-a", "../x"),
            ("agent-run-as-user", "0"),
            ("agent-run-as-same-user", "true"),
            ("secret-volume-path", "relative"),
        ] {
            let why = inject(name, value).unwrap_err();
            assert!(why.contains(name), "{why}");
        }
        assert_eq!(inject("agent-inject", "false"), Ok(Wish::Nothing));
        assert_eq!(inject("agent-inject-status", "injected"), Ok(Wish::Nothing));
    }
}
