//! The files that the agent writes for a pod: its `template` and `sink` blocks.

use super::annotations::{Annotations, invalid};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of injected secrets per pod.
const FILES_MAX: usize = 100;
const DIRECTORY: &str = "/vault/secrets";
/// The application can run as another user.
const MODE: &str = "0644";

pub(super) struct Files {
    pub(super) templates: Vec<Json>,
    pub(super) sinks: Vec<Json>,
    /// Each becomes a volume. The pod's default is the first.
    pub(super) directories: Vec<String>,
}

/// Where the template of a file comes from.
enum Source {
    /// The default template, for the secret at this path.
    Secret(String),
    File(String),
    Text(String),
}

impl Files {
    /// For a pod whose ConfigMap has the templates.
    pub(super) fn only_directory(all: &mut Annotations) -> Result<Self, String> {
        let directory = directory(all, "secret-volume-path")?;
        Ok(Self {
            templates: Vec::new(),
            sinks: Vec::new(),
            directories: vec![directory.unwrap_or_else(|| DIRECTORY.to_owned())],
        })
    }

    pub(super) fn of(all: &mut Annotations) -> Result<Self, String> {
        let mut files = Self::only_directory(all)?;
        let as_json = all.word("agent-inject-default-template", &["map", "json"])? == Some("json");
        let keep_case = all.flag("preserve-secret-case", false)?;
        let mut paths = BTreeSet::new();
        if all.flag("agent-inject-token", false)? {
            let path = format!("{}/token", files.directories[0]);
            let config = json!({ "path": path, "mode": mode(all, "token")? });
            let sink = json!({ "type": "file", "config": config });
            files.sinks.push(sink);
            paths.insert(path);
        }
        for (name, source) in sources(all)? {
            let path = files.destination(all, &name, keep_case)?;
            if !paths.insert(path.clone()) {
                return Err(format!(
                    "two secrets are written to {path}: rename one with the annotation agent-inject-file-{name}"
                ));
            }
            let mut template = template(all, &name, source, as_json)?;
            template["destination"] = json!(path);
            files.templates.push(template);
        }
        Ok(files)
    }

    /// The path of a secret's file. Adds its directory.
    fn destination(
        &mut self,
        all: &mut Annotations,
        name: &str,
        keep_case: bool,
    ) -> Result<String, String> {
        let keep_case = all.flag(&format!("preserve-secret-case-{name}"), keep_case)?;
        let annotation = format!("agent-inject-file-{name}");
        let file = match all.take(&annotation) {
            Some(file) => file,
            None if keep_case => name.to_owned(),
            None => name.to_lowercase(),
        };
        if goes_up(&file) {
            return Err(invalid(&annotation, "must not contain `..`"));
        }
        let own = directory(all, &format!("secret-volume-path-{name}"))?;
        let directory = own.unwrap_or_else(|| self.directories[0].clone());
        let path = format!("{directory}/{}", file.trim_start_matches('/'));
        if !self.directories.contains(&directory) {
            self.directories.push(directory);
        }
        Ok(path)
    }
}

fn goes_up(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}

fn directory(all: &mut Annotations, annotation: &str) -> Result<Option<String>, String> {
    all.checked(annotation, "an absolute path without `..`", |text| {
        let path = text.trim_end_matches('/');
        (path.starts_with('/') && !goes_up(path)).then(|| path.to_owned())
    })
}

fn mode(all: &mut Annotations, name: &str) -> Result<String, String> {
    let annotation = format!("agent-inject-perms-{name}");
    let mode = all.checked(&annotation, "a file mode such as 0640", |text| {
        u32::from_str_radix(text, 8).is_ok_and(|mode| mode <= 0o7777).then(|| text.to_owned())
    })?;
    Ok(mode.unwrap_or_else(|| MODE.to_owned()))
}

/// By the name of the secret. A later source takes precedence.
fn sources(all: &mut Annotations) -> Result<BTreeMap<String, Source>, String> {
    let mut sources = BTreeMap::new();
    for (name, path) in all.take_all("agent-inject-secret-") {
        sources.insert(name, Source::Secret(path));
    }
    for (name, file) in all.take_all("agent-inject-template-file-") {
        sources.insert(name, Source::File(file));
    }
    for (name, text) in all.take_all("agent-inject-template-") {
        sources.insert(name, Source::Text(text));
    }
    if sources.len() > FILES_MAX {
        let why = format!("a pod can have at most {FILES_MAX} secrets");
        return Err(invalid("agent-inject-secret-NAME", &why));
    }
    Ok(sources)
}

fn template(
    all: &mut Annotations,
    name: &str,
    source: Source,
    as_json: bool,
) -> Result<Json, String> {
    let left = all.take(&format!("agent-template-left-delim-{name}"));
    let right = all.take(&format!("agent-template-right-delim-{name}"));
    // The agent reads null as not set.
    let mut template = match source {
        // It is written with the default delimiters.
        Source::Secret(path) => json!({ "contents": default_template(&path, as_json) }),
        Source::File(file) => {
            json!({ "source": file, "left_delimiter": left, "right_delimiter": right })
        }
        Source::Text(text) => {
            json!({ "contents": text, "left_delimiter": left, "right_delimiter": right })
        }
    };
    template["perms"] = json!(mode(all, name)?);
    if all.flag(&format!("error-on-missing-key-{name}"), false)? {
        template["error_on_missing_key"] = json!(true);
    }
    if let Some(command) = all.take(&format!("agent-inject-command-{name}")) {
        template["command"] = json!(command);
    }
    Ok(template)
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
