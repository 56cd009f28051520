//! The change of a pod: volumes in memory for the secrets, and a sidecar that keeps them up to date. A native sidecar fills
//! them before the application starts; otherwise an init container does.
//!
//! The agent's configuration is in annotations, which a volume turns into files. So it needs no shell and no other object.

use super::Defaults;
use super::agent::{Agent, CA_FILE, CONFIGURATION, Configuration};
use super::annotations::{Annotations, PREFIXES, STATUS, invalid};
use super::container::{Volumes, container, containers, image, items};
use serde_json::{Map, Value as Json, json};

/// Maximum size in bytes of the agent configuration that the injector adds to a pod. Kubernetes
/// accepts 256 KiB for all annotations of a pod.
const CONFIGURATION_BYTES_MAX: usize = 200 * 1024;
/// Where the ConfigMap of `agent-configmap` is mounted.
const CONFIG_MAP: &str = "/vault/configs";
/// Configurations that were written for Vault's image keep their token and PID file here.
const VAULT_HOME: &str = "/home/vault";
/// The sidecar creates a file here when it is ready.
const STATE: &str = "/holdfast/state";

/// Which of the agent's containers a pod gets.
#[derive(Clone, Copy)]
struct Wanted {
    init: bool,
    sidecar: bool,
    /// The containers after the sidecar start when it is ready.
    waits: bool,
}

impl Wanted {
    fn of(all: &mut Annotations, can_probe: bool, needs_init: bool) -> Result<Self, String> {
        let only_init = all.flag("agent-pre-populate-only", false)?;
        let populates = all.flag("agent-pre-populate", true)? || only_init;
        let waits = populates && !only_init && can_probe;
        Ok(Self { init: populates && (needs_init || !waits), sidecar: !only_init, waits })
    }
}

/// The operations of a JSON patch.
pub(super) fn operations(
    pod: &Json,
    all: &mut Annotations,
    defaults: &Defaults,
) -> Result<Vec<Json>, String> {
    let spec = &pod["spec"];
    let (mut patch, mut volumes) = (Patch::default(), Volumes::default());
    let token_file = volumes.add_token(all, spec, defaults)?;
    let agent = Agent::of(all, &token_file, defaults)?;
    let (image, init_changes) = (image(all, defaults)?, changes(all, "agent-init-json-patch")?);
    let is_native = defaults.has_native_sidecars;
    let needs_init = agent.needs_init_container() || !init_changes.is_empty();
    // Another image may lack the probe's program, and a pod's own templates may need the application to run.
    let is_known =
        image == defaults.image && matches!(agent.configuration, Configuration::Generated { .. });
    let wanted = Wanted::of(all, is_native && is_known, needs_init)?;
    if wanted.waits {
        volumes.add_memory("holdfast-agent-state", STATE);
    }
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
    patch.append("/spec/volumes", &spec["volumes"], &volumes.added);
    // Before containers are added, which changes the indexes.
    patch.mount_secrets(all, spec, &mounts)?;
    patch.share_processes(all, spec)?;

    let common = container(all, spec, &agent.variables, &volumes, &image)?;
    let named = |name: &str, file: &str| {
        let mut one = common.clone();
        one["name"] = json!(name);
        one["args"] = json!(["agent", format!("--config={file}")]);
        one
    };
    let is_first = all.flag("agent-init-first", false)?;
    let sidecar_changes = changes(all, "agent-json-patch")?;
    let mut at = if is_first { 0 } else { items(&spec["initContainers"]).len() };
    if wanted.init {
        let init = named("holdfast-agent-init", &init_file);
        patch.add_container(spec, "initContainers", at, init, init_changes);
        at += 1;
    }
    if wanted.sidecar {
        let sidecar = sidecar(named("holdfast-agent", &sidecar_file), is_native, wanted.waits);
        let place = ("containers", items(&spec["containers"]).len());
        let (kind, at) = if is_native { ("initContainers", at) } else { place };
        patch.add_container(spec, kind, at, sidecar, sidecar_changes);
    }
    // Vault's injector would add a second agent at the same paths.
    for prefix in PREFIXES {
        patch.annotate(&format!("{prefix}{STATUS}"), "injected");
    }
    Ok(patch.0)
}

fn sidecar(mut container: Json, is_native: bool, waits: bool) -> Json {
    // Vault's sidecar has it, so patches add hooks to it.
    container["lifecycle"] = json!({});
    if is_native {
        container["restartPolicy"] = json!("Always");
    }
    if waits {
        let file = format!("{STATE}/ready");
        container["args"] =
            json!([container["args"][0], container["args"][1], format!("--ready-file={file}")]);
        // Like an init container, it waits for its secrets without a limit.
        container["startupProbe"] = json!({
            "exec": { "command": ["test", "-e", file] }, "periodSeconds": 1, "failureThreshold": i32::MAX,
        });
    }
    container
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
    fn append(&mut self, path: &str, existing: &Json, added: &[Json]) {
        if items(existing).is_empty() {
            self.add(path, &json!(added));
            return;
        }
        for item in added {
            self.add(&format!("{path}/-"), item);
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
                    self.append(&path, &own["volumeMounts"], mounts);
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
        at: usize,
        added: Json,
        changes: Vec<Change>,
    ) {
        let list = format!("/spec/{kind}");
        if at == 0 && items(&spec[kind]).is_empty() {
            self.add(&list, &json!([added]));
        } else {
            self.add(&format!("{list}/{at}"), &added);
        }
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
