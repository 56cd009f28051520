//! What the server says about its API: its mounts, and the fields of each path.

use super::files::{Object, api_path, wrong};
use super::references::{is_literal_secret, is_reference};
use crate::failure::Failure;
use crate::session::Session;
use holdfast_client::Request;
use serde_json::{Map, Value as Json, json};

/// The tables of mounts and audit devices, which have one entry for each object.
pub(super) const TABLES: [&str; 3] = ["sys/mounts", "sys/auth", "sys/audit"];
/// Fields that the API treats as secret because they can contain anything, but that people must be able to review.
const REVIEWED: [(&str, &str); 2] = [("sys/policies/", "policy"), ("sys/audit/", "options")];
/// The options of audit devices that are secret.
const SECRET_OPTIONS: [&str; 1] = ["authorization"];

/// Configuration that names keys and certificates of one cluster.
const NOT_PORTABLE: [&str; 3] = ["/pki/config/issuers", "/pki/config/keys", "/ssh/config/ca"];

pub(super) struct Schema {
    /// The OpenAPI document's `paths`.
    pub(super) paths: Map<String, Json>,
    /// In the order of [`TABLES`].
    tables: [Map<String, Json>; 3],
}

/// A field without the members that the server never returns.
pub(super) fn comparable(path: &str, value: &Json) -> Json {
    let mut value = value.clone();
    if let Some(options) = value.as_object_mut().filter(|_| path.starts_with("sys/audit/")) {
        options.retain(|name, _| !SECRET_OPTIONS.contains(&name.as_str()));
    }
    value
}

/// The name of an object in a table of [`TABLES`].
pub(super) fn in_table(path: &str) -> Option<(&'static str, &str)> {
    TABLES.into_iter().find_map(|table| {
        let name = path.strip_prefix(table)?.strip_prefix('/')?;
        Some((table, name))
    })
}

impl Schema {
    /// Reads it from the server. Tables that no object needs are not read, so the token needs no rights on them.
    pub(super) async fn read(session: &Session, objects: &[Object]) -> Result<Self, Failure> {
        let document = session.call(Request::get("sys/internal/specs/openapi"));
        let paths = document
            .await?
            .body
            .and_then(|mut body| {
                let at = if body.get("paths").is_some() { "/paths" } else { "/data/paths" };
                match body.pointer_mut(at).map(Json::take) {
                    Some(Json::Object(paths)) => Some(paths),
                    _ => None,
                }
            })
            .ok_or_else(|| {
                Failure::local("the server does not describe its API at sys/internal/specs/openapi")
            })?;
        let mut tables: [Map<String, Json>; 3] = Default::default();
        for (table, entries) in TABLES.into_iter().zip(&mut tables) {
            let is_needed =
                |object: &Object| in_table(&object.path).is_some_and(|at| at.0 == table);
            if table != "sys/audit" || objects.iter().any(is_needed) {
                let response = session.call(Request::get(table)).await?;
                *entries = response.data().cloned().unwrap_or_default();
            }
        }
        Ok(Self { paths, tables })
    }

    /// That of a new cluster, from the server's OpenAPI document.
    pub(super) fn of_new_cluster(document: &Json) -> Self {
        let builtin = |name: &str| (format!("{name}/"), json!({ "type": name }));
        let mounts = ["identity", "cubbyhole"].map(builtin).into_iter().collect();
        let paths = document["paths"].as_object().cloned().unwrap_or_default();
        Self { paths, tables: [mounts, Map::new(), Map::new()] }
    }

    /// Whether the server has a kind of secrets engine or auth method, if the object is a mount.
    pub(super) fn check_kind(&self, object: &Object) -> Result<(), Failure> {
        let Some((table, _)) = in_table(&object.path).filter(|(table, _)| *table != "sys/audit")
        else {
            return Ok(());
        };
        let kind = object.fields.get("type").and_then(Json::as_str).unwrap_or_default();
        let version = object.fields.get("options").and_then(|options| options.get("version"));
        let prefix = template_prefix(table, kind, version) + "/";
        let unknown = || wrong(object.place_of("type"), &format!("there is no type {kind}"));
        self.paths.keys().any(|path| path.starts_with(&prefix)).ok_or_else(unknown)
    }

    /// The entries of a table; names end in a slash.
    pub(super) fn table(&self, table: &str) -> &Map<String, Json> {
        let at = TABLES.iter().position(|known| *known == table);
        &self.tables[at.unwrap_or(0)]
    }

    /// Whether a mount exists, and is not only planned.
    pub(super) fn has_mount(&self, path: &str) -> bool {
        let (table, name) = match path.strip_prefix("auth/") {
            Some(name) => ("sys/auth", name),
            None => ("sys/mounts", path),
        };
        self.table(table).contains_key(&format!("{name}/"))
    }

    /// The mount that a path is in: its path, and its paths' beginning in the OpenAPI document. `planned` are objects that will
    /// exist.
    pub(super) fn mount<'a>(&self, path: &'a str, planned: &[Object]) -> Option<(&'a str, String)> {
        let ends = path.match_indices('/').map(|(at, _)| at);
        ends.rev().find_map(|end| {
            let mount = path.get(..end)?;
            let (table, name) = match mount.strip_prefix("auth/") {
                Some(name) => ("sys/auth", name),
                None => ("sys/mounts", mount),
            };
            let known = self.table(table).get(&format!("{name}/"));
            let planned = || {
                let same = |object: &&Object| in_table(&object.path) == Some((table, name));
                planned.iter().find(same)
            };
            let (kind, options) = match known {
                Some(entry) => (entry.get("type")?, entry.get("options")),
                None => {
                    let fields = &planned()?.fields;
                    (fields.get("type")?, fields.get("options"))
                }
            };
            let kind = kind.as_str()?;
            let version = options.and_then(|options| options.get("version"));
            Some((mount, template_prefix(table, kind, version)))
        })
    }

    /// The paths below a mount that hold its configuration, and whether each is a list.
    pub(super) fn configuration(&self, mount: &str) -> Vec<(String, bool)> {
        let path = format!("{mount}/x");
        let Some((_, prefix)) = self.mount(&path, &[]) else {
            return Vec::new();
        };
        let can = |template: &str, verb: &str| {
            let shown = self.paths.get(template);
            shown.is_some_and(|shown| shown.get(verb).is_some())
        };
        let below = self.paths.keys().filter_map(|template| {
            let rest = template.strip_prefix(&prefix)?.strip_prefix('/')?;
            let (list, is_list) = match rest.rsplit_once('/') {
                Some((list, last)) if last.starts_with('{') => (list, true),
                _ => (rest, false),
            };
            let is_configuration = if is_list {
                can(&format!("{prefix}/{list}"), "get")
            } else {
                rest.split('/').any(|component| component == "config")
            };
            let is_object = can(template, "get") && can(template, "post") && !list.contains('{');
            let is_of_cluster = NOT_PORTABLE.contains(&template.as_str());
            (is_object && is_configuration && !is_of_cluster)
                .then(|| (format!("{mount}/{list}"), is_list))
        });
        below.collect()
    }

    /// The template of a path in the OpenAPI document.
    fn template(&self, path: &str, planned: &[Object]) -> Option<&Json> {
        let builtin = path.starts_with("sys/") || path.starts_with("auth/token/");
        let wanted = if builtin {
            format!("/{path}")
        } else {
            let (mount, prefix) = self.mount(path, planned)?;
            format!("{prefix}{}", path.strip_prefix(mount)?)
        };
        let scored = self
            .paths
            .iter()
            .filter_map(|(template, shown)| Some((literal_components(template, &wanted)?, shown)));
        scored.max_by_key(|(score, _)| *score).map(|(_, shown)| shown)
    }

    /// The fields that can be written to a path. Empty if it accepts any.
    pub(super) fn fields(
        &self,
        object: &Object,
        planned: &[Object],
    ) -> Result<Fields<'_>, Failure> {
        let path = &object.path;
        let found = self.template(api_path(path), planned).ok_or_else(|| {
            let text = "is not an API path: check the mount and the end of the path";
            wrong(&object.place, &format!("{path} {text}"))
        })?;
        let post = found
            .get("post")
            .ok_or_else(|| wrong(&object.place, &format!("{path} cannot be written")))?;
        let properties = post.pointer("/requestBody/content/application~1json/schema/properties");
        Ok(Fields(properties.and_then(Json::as_object)))
    }

    /// Checks the fields of an object: that they exist, and that secrets are references.
    pub(super) fn check(&self, object: &Object, planned: &[Object]) -> Result<(), Failure> {
        let known = self.fields(object, planned)?;
        for (name, value) in &object.fields {
            if known.schema(name).is_none() && !known.is_open() {
                let names: Vec<&str> =
                    known.0.into_iter().flatten().map(|(name, _)| name.as_str()).collect();
                let names = names.join(", ");
                let text = format!("{} has no field {name}; it has: {names}", object.path);
                return Err(wrong(object.place_of(name), &text));
            }
            let option = SECRET_OPTIONS.iter().find_map(|option| value.get(option));
            let is_leaked = match option.filter(|_| object.path.starts_with("sys/audit/")) {
                Some(option) => is_literal_secret(option),
                None => known.is_secret(&object.path, name) && is_literal_secret(value),
            };
            if is_leaked {
                let text = format!(
                    "{name} is secret: write where to find it, such as {name} = {{ env = \"{}\" }}, {{ file = \"…\" }} or \
                     {{ path = \"secret/…#key\" }}",
                    name.to_uppercase()
                );
                return Err(wrong(object.place_of(name), &text));
            }
        }
        Ok(())
    }
}

/// The fields of a path by name.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a>(pub(super) Option<&'a Map<String, Json>>);

impl<'a> Fields<'a> {
    /// Whether any field is accepted. All are secret then.
    fn is_open(self) -> bool {
        self.0.is_none_or(Map::is_empty)
    }

    pub(super) fn schema(self, name: &str) -> Option<&'a Json> {
        self.0?.get(name)
    }

    pub(super) fn is_secret(self, path: &str, name: &str) -> bool {
        let is_reviewed =
            |(prefix, field): &(&str, &str)| path.starts_with(prefix) && name == *field;
        let is_sensitive = |schema: &Json| {
            let marked = schema.pointer("/x-vault-displayAttrs/sensitive");
            marked == Some(&Json::Bool(true))
        };
        !REVIEWED.iter().any(is_reviewed) && self.schema(name).is_none_or(is_sensitive)
    }

    /// Whether an object with the member `env`, `file` or `path` is meant literally there, such as the metadata of an entity.
    pub(super) fn is_literal(self, path: &str, name: &str, value: &Json) -> bool {
        let kind = self.schema(name).and_then(|schema| schema.get("type"));
        let takes_objects = kind.is_none_or(|kind| kind == "object");
        takes_objects && !self.is_secret(path, name) && is_reference(value)
    }

    pub(super) fn is_duration(self, name: &str) -> bool {
        let format = self.schema(name).and_then(|schema| schema.get("format"));
        format.is_some_and(|format| format == "duration")
    }
}

fn template_prefix(table: &str, kind: &str, version: Option<&Json>) -> String {
    let kind = match kind {
        "generic" => "kv",
        "openldap" => "ldap",
        kind => kind,
    };
    match version.and_then(Json::as_str) {
        _ if table == "sys/auth" => format!("/auth/{kind}"),
        Some(version) => format!("/{{{kind}_v{version}_mount_path}}"),
        None if kind == "kv" => "/{kv_v1_mount_path}".to_owned(),
        None => format!("/{kind}"),
    }
}

/// How many components of a template are not parameters, if it matches a path. The last parameter matches the rest of the path.
fn literal_components(template: &str, path: &str) -> Option<usize> {
    let mut given = path.split('/');
    let mut parts = template.split('/').peekable();
    let mut count = 0;
    while let Some(part) = parts.next() {
        let component = given.next()?;
        if part == component {
            count += 1;
        } else if !part.starts_with('{') || part.ends_with("_mount_path}") || component.is_empty() {
            return None;
        } else if parts.peek().is_none() {
            return Some(count);
        }
    }
    given.next().is_none().then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_literal_template_describes_a_path() {
        let path = "/auth/approle/role/web/secret-id";
        assert_eq!(literal_components("/auth/approle/role/{name}", path), Some(4));
        let exact = "/auth/approle/role/{name}/secret-id";
        assert_eq!(literal_components(exact, path), Some(5));
        assert_eq!(literal_components("/auth/approle/login", path), None);
        assert_eq!(literal_components("/{kv_v2_mount_path}/data/{path}", path), None);
    }
}
