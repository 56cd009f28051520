//! The change of a pod: volumes in memory for the secrets, an init container that fills them, and a sidecar that keeps them up
//! to date.
//!
//! The agent's configuration is in annotations, which a volume turns into files. So it needs no shell and no other object.

use super::Defaults;
use super::agent::{Agent, CA_FILE, CONFIGURATION, Configuration};
use super::annotations::{Annotations, PREFIXES, STATUS, invalid};
use super::container::{Volumes, container, containers, items};
use serde_json::{Map, Value as Json, json};

/// Maximum size in bytes of the agent configuration that the injector adds to a pod. Kubernetes
/// accepts 256 KiB for all annotations of a pod.
const CONFIGURATION_BYTES_MAX: usize = 200 * 1024;
/// Where the ConfigMap of `agent-configmap` is mounted.
const CONFIG_MAP: &str = "/vault/configs";
/// Configurations that were written for Vault's image keep their token and PID file here.
const VAULT_HOME: &str = "/home/vault";

/// Which of the agent's containers a pod gets.
#[derive(Clone, Copy)]
struct Wanted {
    init: bool,
    sidecar: bool,
}

/// The operations of a JSON patch.
pub(super) fn operations(
    pod: &Json,
    all: &mut Annotations,
    defaults: &Defaults,
) -> Result<Vec<Json>, String> {
    let spec = &pod["spec"];
    let only_init = all.flag("agent-pre-populate-only", false)?;
    let wanted =
        Wanted { init: all.flag("agent-pre-populate", true)? || only_init, sidecar: !only_init };
    let (mut patch, mut volumes) = (Patch::default(), Volumes::default());
    let token_file = volumes.add_token(all, spec, defaults)?;
    let agent = Agent::of(all, &token_file, defaults)?;
    let [init_file, sidecar_file] = patch.configure(&agent, wanted, &mut volumes)?;
    agent.check()?;
    let mut mounts = Vec::new();
    for (at, directory) in agent.directories.iter().enumerate() {
        let name = match at {
            0 => "holdfast-secrets".to_owned(),
            _ => format!("holdfast-secrets-{at}"),
        };
        mounts.push(volumes.add_memory(&name, directory));
    }
    volumes.add_given(all, spec)?;
    patch.append("/spec/volumes", &spec["volumes"], &volumes.added, false);
    // Before containers are added, which changes the indexes.
    patch.mount_secrets(all, spec, &mounts)?;
    patch.share_processes(all, spec)?;

    let common = container(all, spec, &agent.variables, &volumes, defaults)?;
    let named = |name: &str, file: &str| {
        let mut one = common.clone();
        one["name"] = json!(name);
        one["args"] = json!(["agent", format!("--config={file}")]);
        one
    };
    let is_first = all.flag("agent-init-first", false)?;
    let init_changes = changes(all, "agent-init-json-patch")?;
    let sidecar_changes = changes(all, "agent-json-patch")?;
    if wanted.init {
        let init = named("holdfast-agent-init", &init_file);
        patch.add_container(spec, "initContainers", init, is_first, init_changes);
    }
    if wanted.sidecar {
        let mut sidecar = named("holdfast-agent", &sidecar_file);
        // Vault's sidecar has it, so patches add hooks to it.
        sidecar["lifecycle"] = json!({});
        patch.add_container(spec, "containers", sidecar, false, sidecar_changes);
    }
    // Vault's injector would add a second agent at the same paths.
    for prefix in PREFIXES {
        patch.annotate(&format!("{prefix}{STATUS}"), "injected");
    }
    Ok(patch.0)
}

/// An operation of a JSON patch whose paths are relative to a container.
type Change = Map<String, Json>;

fn changes(all: &mut Annotations, annotation: &str) -> Result<Vec<Change>, String> {
    let is_valid = |change: &Change| {
        let text = |key: &str| change.get(key).and_then(Json::as_str).unwrap_or_default();
        let is_complete = match text("op") {
            "add" | "replace" | "test" => change.contains_key("value"),
            "copy" | "move" => text("from").starts_with('/'),
            other => other == "remove",
        };
        is_complete && text("path").starts_with('/')
    };
    let changes = all.checked(annotation, "a JSON patch (RFC 6902)", |text| {
        let changes: Vec<Change> = serde_json::from_str(text).ok()?;
        changes.iter().all(is_valid).then_some(changes)
    })?;
    Ok(changes.unwrap_or_default())
}

#[derive(Default)]
struct Patch(Vec<Json>);

impl Patch {
    fn add(&mut self, path: &str, value: &Json) {
        let operation = json!({ "op": "add", "path": path, "value": value });
        self.0.push(operation);
    }

    fn annotate(&mut self, name: &str, text: &str) {
        let path = format!("/metadata/annotations/{}", name.replace('/', "~1"));
        self.add(&path, &json!(text));
    }

    /// Adds items to a list that may not exist.
    fn append(&mut self, path: &str, existing: &Json, added: &[Json], first: bool) {
        if items(existing).is_empty() {
            self.add(path, &json!(added));
            return;
        }
        let place = if first { "0" } else { "-" };
        for item in added {
            self.add(&format!("{path}/{place}"), item);
        }
    }

    /// Gives the agent its configuration. Returns the file for the init container and that for the sidecar.
    fn configure(
        &mut self,
        agent: &Agent,
        wanted: Wanted,
        volumes: &mut Volumes,
    ) -> Result<[String; 2], String> {
        let mut files = Vec::new();
        files.extend(agent.ca_pem.clone().map(|pem| (CA_FILE, "agent-ca", pem)));
        let paths = match &agent.configuration {
            Configuration::Generated { init, sidecar } => {
                let names = ["init.json", "agent.json"];
                if wanted.init {
                    files.push((names[0], "agent-init-config", init.to_string()));
                }
                if wanted.sidecar {
                    files.push((names[1], "agent-config", sidecar.to_string()));
                }
                names.map(|name| format!("{CONFIGURATION}/{name}"))
            }
            Configuration::ConfigMap(name) => {
                let source = json!({ "configMap": { "name": name } });
                volumes.add("holdfast-agent-configmap", CONFIG_MAP, source);
                volumes.add_memory("holdfast-agent-home", VAULT_HOME);
                ["config-init.hcl", "config.hcl"].map(|file| format!("{CONFIG_MAP}/{file}"))
            }
        };
        let size: usize = files.iter().map(|(_, _, text)| text.len()).sum();
        if size > CONFIGURATION_BYTES_MAX {
            return Err(
                "the templates of this pod are too large: together at most 100 KiB; use agent-configmap".to_owned(),
            );
        }
        let mut listed = Vec::new();
        for (file, annotation, text) in files {
            let annotation = format!("{}{annotation}", PREFIXES[0]);
            let field = format!("metadata.annotations['{annotation}']");
            listed.push(json!({ "path": file, "fieldRef": { "fieldPath": field } }));
            self.annotate(&annotation, &text);
        }
        let source = json!({ "downwardAPI": { "items": listed } });
        volumes.add("holdfast-agent-config", CONFIGURATION, source);
        Ok(paths)
    }

    /// Mounts the volumes with the secrets in the pod's own containers.
    fn mount_secrets(
        &mut self,
        all: &mut Annotations,
        spec: &Json,
        mounts: &[Json],
    ) -> Result<(), String> {
        const CONTAINERS: &str = "agent-inject-containers";
        let list = all.take_or(CONTAINERS, "");
        let mut names: Vec<&str> = list.split(',').map(str::trim).collect();
        names.retain(|name| !name.is_empty());
        for name in &names {
            if !containers(spec).any(|own| own["name"] == *name) {
                let why = format!("the pod has no container {name}");
                return Err(invalid(CONTAINERS, &why));
            }
        }
        for kind in ["initContainers", "containers"] {
            for (at, own) in items(&spec[kind]).iter().enumerate() {
                if names.is_empty() || names.iter().any(|name| own["name"] == *name) {
                    let path = format!("/spec/{kind}/{at}/volumeMounts");
                    self.append(&path, &own["volumeMounts"], mounts, false);
                }
            }
        }
        Ok(())
    }

    fn share_processes(&mut self, all: &mut Annotations, spec: &Json) -> Result<(), String> {
        const SHARE: &str = "agent-share-process-namespace";
        let Some(shares) = all.optional_flag(SHARE)? else {
            return Ok(());
        };
        if shares && spec["shareProcessNamespace"].as_bool() == Some(false) {
            let why = "the pod sets shareProcessNamespace to false";
            return Err(invalid(SHARE, why));
        }
        self.add("/spec/shareProcessNamespace", &json!(shares));
        Ok(())
    }

    /// The API server applies the pod's changes to the new container, and refuses the pod if they do not fit.
    fn add_container(
        &mut self,
        spec: &Json,
        kind: &str,
        added: Json,
        first: bool,
        changes: Vec<Change>,
    ) {
        let list = format!("/spec/{kind}");
        self.append(&list, &spec[kind], &[added], first);
        let at = if first { 0 } else { items(&spec[kind]).len() };
        for mut change in changes {
            for key in ["path", "from"] {
                if let Some(Json::String(path)) = change.get_mut(key) {
                    path.insert_str(0, &format!("{list}/{at}"));
                }
            }
            self.0.push(Json::Object(change));
        }
    }
}
