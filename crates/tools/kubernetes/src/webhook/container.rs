//! The agent's containers and their volumes. Paths are those of Vault's injector, because annotations and templates name them.

use super::Defaults;
use super::annotations::{Annotations, invalid};
use serde_json::{Value as Json, json};
use std::num::NonZeroU32;

/// Directory with the token that the webhook requests for the service account.
const TOKEN: &str = "/holdfast/token";
/// Where the pod's own volume with a token is mounted, unless one of its containers mounts it elsewhere.
const OWN_TOKEN: &str = "/var/run/secrets/vault.hashicorp.com/serviceaccount";
const USER: u32 = 100;
const GROUP: u32 = 1000;

/// The items of a list that may not exist.
pub(super) fn items(list: &Json) -> &[Json] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The pod's own containers.
pub(super) fn containers(spec: &Json) -> impl Iterator<Item = &Json> {
    let init = items(&spec["initContainers"]);
    items(&spec["containers"]).iter().chain(init)
}

/// The volumes that are added to the pod, and what the agent mounts.
#[derive(Default)]
pub(super) struct Volumes {
    pub(super) added: Vec<Json>,
    mounts: Vec<Json>,
}

impl Volumes {
    /// Adds a volume that the agent reads. `source` has its kind and settings.
    pub(super) fn add(&mut self, name: &str, path: &str, mut source: Json) {
        source["name"] = json!(name);
        self.added.push(source);
        self.mount(json!({ "name": name, "mountPath": path, "readOnly": true }));
    }

    /// Adds a writable volume in memory, and returns its mount.
    pub(super) fn add_memory(&mut self, name: &str, path: &str) -> Json {
        let memory = json!({ "medium": "Memory", "sizeLimit": "16Mi" });
        self.added.push(json!({ "name": name, "emptyDir": memory }));
        let mount = json!({ "name": name, "mountPath": path });
        self.mount(mount.clone());
        mount
    }

    fn mount(&mut self, mount: Json) {
        if !self.mounts.contains(&mount) {
            self.mounts.push(mount);
        }
    }

    /// Mounts the token of the service account, and returns its file.
    pub(super) fn add_token(
        &mut self,
        all: &mut Annotations,
        spec: &Json,
        defaults: &Defaults,
    ) -> Result<String, String> {
        const VOLUME: &str = "agent-service-account-token-volume-name";
        let audience = all.take("audience");
        let Some(name) = all.take(VOLUME) else {
            let mut token = json!({ "path": "token", "expirationSeconds": 3600 });
            let audience = audience.as_deref().unwrap_or(defaults.audience.as_str());
            if !audience.is_empty() {
                token["audience"] = json!(audience);
            }
            let source = json!({ "projected": { "sources": [{ "serviceAccountToken": token }] } });
            self.add("holdfast-agent-token", TOKEN, source);
            return Ok(format!("{TOKEN}/token"));
        };
        if audience.is_some() {
            let why = format!("has no effect with {VOLUME}; set it in that volume");
            return Err(invalid("audience", &why));
        }
        let is_named = |item: &&Json| item["name"] == name.as_str();
        let volumes = items(&spec["volumes"]).iter().filter(is_named);
        let mut sources = volumes.flat_map(|volume| items(&volume["projected"]["sources"]));
        let file = sources.find_map(|source| source["serviceAccountToken"]["path"].as_str());
        let why = "must name a projected volume of the pod with a serviceAccountToken";
        let file = file.ok_or_else(|| invalid(VOLUME, why))?;
        let mut mounts = containers(spec).flat_map(|container| items(&container["volumeMounts"]));
        let path = mounts
            .find(is_named)
            .and_then(|mount| mount["mountPath"].as_str())
            .unwrap_or(OWN_TOKEN);
        self.mount(json!({ "name": name, "mountPath": path, "readOnly": true }));
        Ok(format!("{}/{file}", path.trim_end_matches('/')))
    }

    /// Mounts the Secrets and volumes that the pod gives to the agent.
    pub(super) fn add_given(&mut self, all: &mut Annotations, spec: &Json) -> Result<(), String> {
        const COPY: &str = "agent-copy-volume-mounts";
        for (annotation, volume, path) in [
            ("tls-secret", "holdfast-agent-tls", "/vault/tls"),
            ("agent-extra-secret", "holdfast-agent-extra", "/vault/custom"),
        ] {
            if let Some(name) = all.take(annotation) {
                self.add(volume, path, json!({ "secret": { "secretName": name } }));
            }
        }
        let Some(name) = all.take(COPY) else {
            return Ok(());
        };
        let container = containers(spec)
            .find(|container| container["name"] == name.as_str())
            .ok_or_else(|| invalid(COPY, "must name a container of the pod"))?;
        for mount in items(&container["volumeMounts"]) {
            let path = mount["mountPath"].as_str().unwrap_or_default();
            let is_token = path.to_ascii_lowercase().contains("serviceaccount");
            let is_taken = self.mounts.iter().any(|own| own["mountPath"] == path);
            if !is_token && !is_taken {
                self.mounts.push(mount.clone());
            }
        }
        Ok(())
    }
}

/// What the init container and the sidecar have in common.
pub(super) fn container(
    all: &mut Annotations,
    spec: &Json,
    variables: &[(&str, String)],
    volumes: &Volumes,
    image: &str,
) -> Result<Json, String> {
    let mut env = Vec::new();
    for (name, field) in [
        ("NAMESPACE", "metadata.namespace"),
        ("HOST_IP", "status.hostIP"),
        ("POD_IP", "status.podIP"),
    ] {
        env.push(json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": field } } }));
    }
    for (name, value) in variables {
        env.push(json!({ "name": name, "value": value }));
    }
    let mut container = json!({
        "image": image, "command": ["holdfast"], "env": env, "resources": resources(all),
        "volumeMounts": volumes.mounts,
    });
    let context = security_context(all, spec)?;
    if all.flag("agent-set-security-context", true)? {
        container["securityContext"] = context;
    }
    Ok(container)
}

pub(super) fn image(all: &mut Annotations, defaults: &Defaults) -> Result<String, String> {
    let Some(image) = all.take("agent-image") else {
        return Ok(defaults.image.clone());
    };
    let name = image.rsplit('/').next().unwrap_or_default();
    let name = name.split([':', '@']).next().unwrap_or_default();
    if ["vault", "vault-enterprise", "openbao", "openbao-ubi"].contains(&name) {
        return Err(invalid(
            "agent-image",
            "names an image of Vault or OpenBao, which cannot run Holdfast's agent; remove it, or override it with \
             holdfast.dev/agent-image",
        ));
    }
    Ok(image)
}

fn security_context(all: &mut Annotations, spec: &Json) -> Result<Json, String> {
    const SAME_USER: &str = "agent-run-as-same-user";
    let user = all.number::<NonZeroU32>("agent-run-as-user", "a user ID other than 0")?;
    let mut user = u64::from(user.map_or(USER, NonZeroU32::get));
    if all.flag(SAME_USER, false)? {
        let own = spec["containers"][0]["securityContext"]["runAsUser"]
            .as_u64()
            .or_else(|| spec["securityContext"]["runAsUser"].as_u64());
        let why = "the first container needs a runAsUser other than 0";
        let own = own.filter(|id| *id > 0);
        user = own.ok_or_else(|| invalid(SAME_USER, why))?;
    }
    let group = all.number::<u32>("agent-run-as-group", "a group ID")?;
    Ok(json!({
        "runAsUser": user,
        "runAsGroup": group.unwrap_or(GROUP),
        "runAsNonRoot": true,
        "readOnlyRootFilesystem": true,
        "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    }))
}

/// An empty annotation removes the default. The API server checks the quantities.
fn resources(all: &mut Annotations) -> Json {
    let mut resources = json!({ "requests": {}, "limits": {} });
    for (kind, short, resource, default) in [
        ("requests", "cpu", "cpu", "20m"),
        ("requests", "mem", "memory", "32Mi"),
        ("requests", "ephemeral", "ephemeral-storage", ""),
        // A ResourceQuota on limits.cpu refuses containers without one.
        ("limits", "cpu", "cpu", "500m"),
        ("limits", "mem", "memory", "128Mi"),
        ("limits", "ephemeral", "ephemeral-storage", ""),
    ] {
        let quantity = all.take_or(&format!("agent-{kind}-{short}"), default);
        if !quantity.trim().is_empty() {
            resources[kind][resource] = json!(quantity.trim());
        }
    }
    resources
}
