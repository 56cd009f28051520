//! What a pod asks for. Annotations have the names of Vault's injector, after `vault.hashicorp.com/` or `holdfast.dev/`.

use super::Defaults;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// Prefixes of the annotations. The first one takes precedence.
const PREFIXES: [&str; 2] = ["holdfast.dev/", "vault.hashicorp.com/"];
/// Maximum number of injected secrets per pod.
const FILES_MAX: usize = 100;
const DIRECTORY: &str = "/vault/secrets";
/// Settings that would change which secrets the pod gets, or where from. Ignoring them would mislead.
const REFUSED: [&str; 7] = [
    "agent-configmap",
    "agent-extra-secret",
    "agent-inject-template-file-",
    "auth-config-",
    "client-cert",
    "tls-secret",
    "tls-server-name",
];
/// Settings for which Holdfast's agent needs nothing.
const IRRELEVANT: [&str; 6] = [
    "agent-inject-status",
    "agent-request-namespace",
    "agent-set-security-context",
    "client-max-retries",
    "client-timeout",
    "log-",
];

/// A file with a secret.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SecretFile {
    pub(super) path: String,
    pub(super) template: String,
    pub(super) mode: String,
    pub(super) command: String,
}

/// The agent for a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Injection {
    pub(super) role: String,
    pub(super) address: String,
    pub(super) auth_mount: String,
    pub(super) audience: String,
    pub(super) namespace: String,
    pub(super) ca_file: String,
    pub(super) skip_verify: bool,
    pub(super) image: String,
    pub(super) files: Vec<SecretFile>,
    /// Directory with the secrets: where the containers mount the shared volume.
    pub(super) directory: String,
    /// Containers that get the files; all if empty.
    pub(super) containers: Vec<String>,
    pub(super) init: bool,
    pub(super) init_first: bool,
    pub(super) sidecar: bool,
    pub(super) user: i64,
    pub(super) group: i64,
    /// How often secrets without a lease are read again.
    pub(super) interval: String,
    /// `requests` and `limits`, with quantities.
    pub(super) resources: BTreeMap<&'static str, BTreeMap<&'static str, String>>,
    /// Annotations that have no effect.
    pub(super) ignored: Vec<String>,
}

/// What the annotations say.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wish {
    Nothing,
    Agent(Box<Injection>),
}

/// Annotations by their name without the prefix. Remembers which were used.
struct Annotations(BTreeMap<String, String>);

impl Annotations {
    fn of(pod: &Json) -> Self {
        let all = pod["metadata"]["annotations"].as_object();
        let mut found = BTreeMap::new();
        for prefix in PREFIXES {
            for (name, value) in all.into_iter().flatten() {
                if let (Some(name), Some(value)) = (name.strip_prefix(prefix), value.as_str()) {
                    found
                        .entry(name.to_owned())
                        .or_insert_with(|| value.to_owned());
                }
            }
        }
        Self(found)
    }

    fn take(&mut self, name: &str) -> Option<String> {
        let value = self.0.remove(name)?;
        Some(value).filter(|value| !value.trim().is_empty())
    }

    fn flag(&mut self, name: &str, default: bool) -> Result<bool, String> {
        match self.take(name).as_deref() {
            None => Ok(default),
            Some("true" | "t" | "1" | "True" | "TRUE") => Ok(true),
            Some("false" | "f" | "0" | "False" | "FALSE") => Ok(false),
            Some(_) => Err(format!("annotation {name}: must be true or false")),
        }
    }

    fn number(&mut self, name: &str, default: i64) -> Result<i64, String> {
        let text = self.take(name);
        let number = text.map_or(Ok(default), |text| text.parse());
        number
            .ok()
            .filter(|number| *number > 0)
            .ok_or_else(|| format!("annotation {name}: must be a positive number"))
    }

    /// Removes all with a prefix, and returns them without it.
    fn take_all(&mut self, prefix: &str) -> Vec<(String, String)> {
        let is_meant = |name: &String| name.len() > prefix.len() && name.starts_with(prefix);
        let names: Vec<String> = self
            .0
            .keys()
            .filter(|name| is_meant(name))
            .cloned()
            .collect();
        let take = |name: String| Some((name[prefix.len()..].to_owned(), self.0.remove(&name)?));
        names.into_iter().filter_map(take).collect()
    }
}

impl Injection {
    pub(super) fn wanted(pod: &Json, defaults: &Defaults) -> Result<Wish, String> {
        let mut all = Annotations::of(pod);
        let is_done = all
            .0
            .get("agent-inject-status")
            .is_some_and(|status| status == "injected");
        if !all.flag("agent-inject", false)? || is_done {
            return Ok(Wish::Nothing);
        }
        for refused in REFUSED {
            if let Some(name) = all.0.keys().find(|name| name.starts_with(refused)) {
                return Err(format!("annotation {name}: is not supported by Holdfast"));
            }
        }
        let role = all.take("role");
        let role = role.ok_or("annotation role: is missing; it names the role for the login")?;
        let directory = all.take("secret-volume-path");
        let directory = directory.unwrap_or_else(|| DIRECTORY.to_owned());
        if !directory.starts_with('/') || directory.contains("..") {
            return Err("annotation secret-volume-path: must be an absolute path".to_owned());
        }
        let files = files(&mut all, &directory)?;
        let only_init = all.flag("agent-pre-populate-only", false)?;
        let auth_mount = all.take("auth-path");
        if all
            .take("auth-type")
            .is_some_and(|kind| kind != "kubernetes")
        {
            return Err("annotation auth-type: must be kubernetes".to_owned());
        }
        let containers = all.take("agent-inject-containers").unwrap_or_default();
        let containers = containers.split(',').map(|name| name.trim().to_owned());
        let address = all.take("service");
        let own_address = || defaults.connection.addresses.join(",");
        let user = user(&mut all, pod)?;
        let mut injection = Self {
            role,
            address: address.unwrap_or_else(own_address),
            auth_mount: auth_mount.unwrap_or_else(|| defaults.auth_mount.clone()),
            audience: all
                .take("audience")
                .unwrap_or_else(|| defaults.audience.clone()),
            namespace: all
                .take("namespace")
                .unwrap_or_else(|| defaults.connection.namespace.clone()),
            ca_file: all.take("ca-cert").unwrap_or_default(),
            skip_verify: all.flag("tls-skip-verify", defaults.connection.skip_verify)?,
            image: all
                .take("agent-image")
                .unwrap_or_else(|| defaults.image.clone()),
            files,
            directory,
            containers: containers.filter(|name| !name.is_empty()).collect(),
            init: all.flag("agent-pre-populate", true)? || only_init,
            init_first: all.flag("agent-init-first", false)?,
            sidecar: !only_init,
            user,
            group: all.number("agent-run-as-group", 1000)?,
            interval: all
                .take("template-static-secret-render-interval")
                .unwrap_or_default(),
            resources: resources(&mut all),
            ignored: Vec::new(),
        };
        let matters = |name: &String| !IRRELEVANT.iter().any(|other| name.starts_with(other));
        injection.ignored = all.0.into_keys().filter(matters).collect();
        Ok(Wish::Agent(Box::new(injection)))
    }
}

fn user(all: &mut Annotations, pod: &Json) -> Result<i64, String> {
    let user = all.number("agent-run-as-user", 100)?;
    if !all.flag("agent-run-as-same-user", false)? {
        return Ok(user);
    }
    let spec = &pod["spec"];
    let own = &spec["containers"][0]["securityContext"]["runAsUser"];
    let own = own
        .as_i64()
        .or(spec["securityContext"]["runAsUser"].as_i64());
    own.filter(|user| *user > 0).ok_or_else(|| {
        "annotation agent-run-as-same-user: the first container needs a runAsUser other than 0"
            .to_owned()
    })
}

fn resources(all: &mut Annotations) -> BTreeMap<&'static str, BTreeMap<&'static str, String>> {
    let mut resources: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (annotation, kind, resource, default) in [
        ("agent-requests-cpu", "requests", "cpu", "20m"),
        ("agent-requests-mem", "requests", "memory", "32Mi"),
        ("agent-limits-cpu", "limits", "cpu", ""),
        ("agent-limits-mem", "limits", "memory", "128Mi"),
    ] {
        let quantity = all.take(annotation).unwrap_or_else(|| default.to_owned());
        if !quantity.is_empty() {
            resources
                .entry(kind)
                .or_default()
                .insert(resource, quantity);
        }
    }
    resources
}

fn files(all: &mut Annotations, directory: &str) -> Result<Vec<SecretFile>, String> {
    let mut sources: BTreeMap<String, (String, String)> = BTreeMap::new();
    for (name, template) in all.take_all("agent-inject-template-") {
        sources.entry(name).or_default().1 = template;
    }
    for (name, path) in all.take_all("agent-inject-secret-") {
        sources.entry(name).or_default().0 = path;
    }
    if all.flag("agent-inject-token", false)? {
        let template = "{{ with secret \"auth/token/lookup-self\" }}{{ .Data.id }}\n{{ end }}";
        sources.insert("token".to_owned(), (String::new(), template.to_owned()));
    }
    if sources.is_empty() || sources.len() > FILES_MAX {
        return Err("annotation agent-inject-secret-NAME: there must be 1 to 100, with the paths of secrets".to_owned());
    }
    let as_json = match all.take("agent-inject-default-template").as_deref() {
        None | Some("map") => false,
        Some("json") => true,
        Some(_) => {
            return Err("annotation agent-inject-default-template: must be map or json".to_owned());
        }
    };
    let keep_case = all.flag("preserve-secret-case", false)?;
    let mut files = Vec::new();
    for (name, (path, template)) in sources {
        let keep_case = all.flag(&format!("preserve-secret-case-{name}"), keep_case)?;
        let mut of = |what: &str| all.take(&format!("{what}-{name}")).unwrap_or_default();
        let own_directory = of("secret-volume-path");
        if !own_directory.is_empty() && own_directory != directory {
            return Err(format!(
                "annotation secret-volume-path-{name}: is not supported by Holdfast; use agent-inject-file-{name} with a path in {directory}"
            ));
        }
        let (file, command, mode) = (
            of("agent-inject-file"),
            of("agent-inject-command"),
            of("agent-inject-perms"),
        );
        let file = match (file.is_empty(), keep_case) {
            (false, _) => file,
            (true, true) => name.clone(),
            (true, false) => name.to_lowercase(),
        };
        if file.split('/').any(|part| part == "..") {
            return Err(format!(
                "annotation agent-inject-file-{name}: must not contain `..`"
            ));
        }
        files.push(SecretFile {
            path: format!(
                "{}/{}",
                directory.trim_end_matches('/'),
                file.trim_start_matches('/')
            ),
            template: if template.trim().is_empty() {
                default_template(&path, as_json)
            } else {
                template
            },
            mode,
            command,
        });
    }
    Ok(files)
}

/// Writes all fields of a secret.
fn default_template(path: &str, as_json: bool) -> String {
    // A JSON text is also one in Go.
    let path = Json::String(path.trim().to_owned());
    if as_json {
        format!("{{{{ with secret {path} }}}}{{{{ .Data | toJSON }}}}\n{{{{ end }}}}")
    } else {
        format!(
            "{{{{ with secret {path} }}}}{{{{ range $k, $v := .Data }}}}{{{{ $k }}}}: {{{{ $v }}}}\n{{{{ end }}}}{{{{ end }}}}"
        )
    }
}
