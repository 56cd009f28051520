//! References to secrets: `{ env = "NAME" }`, `{ file = "NAME" }` or `{ path = "secret/app/db#password" }`.

use super::files::{Directory, Object, wrong};
use super::schema::Schema;
use super::types::is_text_map;
use crate::failure::Failure;
use crate::input;
use crate::session::Session;
use holdfast_bootstrap::FILE;
use holdfast_client::{CallError, Request, Secret};
use serde_json::{Map, Value as Json, json};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const KINDS: [&str; 3] = ["env", "file", "path"];
/// The password in an address, which the server replaces.
const PASSWORD_TEMPLATE: &str = "{{password}}";

/// The kind and target of a reference.
fn reference(value: &Json) -> Option<(&str, &str)> {
    let object = value.as_object().filter(|object| object.len() == 1)?;
    let (kind, target) = object.iter().next()?;
    let target = target.as_str()?;
    KINDS.contains(&kind.as_str()).then_some((kind.as_str(), target))
}

pub(super) fn is_reference(value: &Json) -> bool {
    reference(value).is_some()
}

/// Whether there is a reference anywhere in a value.
pub(super) fn has_reference(value: &Json) -> bool {
    match value {
        _ if is_reference(value) => true,
        Json::Array(items) => items.iter().any(has_reference),
        Json::Object(members) => members.values().any(has_reference),
        _ => false,
    }
}

/// Whether a value of a secret field contains a secret and not only references. Addresses without a secret are allowed.
pub(super) fn is_literal_secret(value: &Json) -> bool {
    match value {
        _ if is_reference(value) => false,
        Json::Null | Json::Bool(_) => false,
        Json::Number(_) => true,
        Json::String(text) => !text.is_empty() && !is_public_address(text),
        Json::Array(items) => items.iter().any(is_literal_secret),
        Json::Object(members) => members.values().any(is_literal_secret),
    }
}

/// Whether this is an address with a template for its password, or one with only a host.
fn is_public_address(text: &str) -> bool {
    if text.contains(PASSWORD_TEMPLATE) {
        return true;
    }
    let host = text.split_once("://").map(|(_, rest)| rest.trim_end_matches('/'));
    host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']))
}

/// The content of an answer. Some paths create a secret with a lease whenever they are read. It is revoked, and the path refused,
/// because comparing must not change anything.
pub(super) async fn stored(
    session: &Session,
    answer: Option<Secret>,
    path: &str,
    place: &str,
) -> Result<Option<Map<String, Json>>, Failure> {
    let Some(secret) = answer else {
        return Ok(None);
    };
    if secret.lease_id.is_empty() {
        return Ok(secret.data);
    }
    let lease = json!({ "lease_id": secret.lease_id });
    session.call(Request::post("sys/leases/revoke", lease)).await?;
    let text = "issues dynamic credentials, so it cannot be used here; the new secret was revoked";
    Err(wrong(place, &format!("{path} {text}")))
}

/// Values of API paths that objects refer to. `None` if there is nothing yet.
pub(super) type Known = BTreeMap<String, Option<Json>>;

pub(super) struct Resolver<'a> {
    pub(super) session: &'a Session,
    pub(super) schema: &'a Schema,
    pub(super) directory: &'a Directory,
}

impl Resolver<'_> {
    /// The object with values in place of its references, and the names of fields that refer to something that an object of the
    /// directory will create.
    pub(super) async fn resolve(
        &self,
        object: &Object,
        known: &mut Known,
    ) -> Result<(Map<String, Json>, Vec<String>), Failure> {
        let planned = &self.directory.objects;
        let schema = self.schema.fields(object, planned)?;
        let mut fields = object.fields.clone();
        let mut later = Vec::new();
        for (name, value) in &mut fields {
            if schema.is_literal(&object.path, name, value) {
                continue;
            }
            let mut targets = Vec::new();
            collect(value, "path", &mut targets);
            for target in targets {
                if let Entry::Vacant(place) = known.entry(target) {
                    let found = self.look_up(place.key(), object).await?;
                    place.insert(found);
                }
            }
            if !self
                .replace(value, known)
                .map_err(|what| wrong(object.place_of(name), &format!("{name}: {what}")))?
            {
                later.push(name.clone());
            }
        }
        Ok((fields, later))
    }

    /// Reads one field of a secret or of any API path.
    async fn look_up(&self, target: &str, object: &Object) -> Result<Option<Json>, Failure> {
        let (path, key) = target
            .rsplit_once('#')
            .ok_or_else(|| wrong(&object.place, "a path must have the form PATH#KEY"))?;
        let planned = &self.directory.objects;
        let versioned =
            self.schema.mount(path, planned).filter(|(_, prefix)| prefix.starts_with("/{kv_v2"));
        let found = match versioned {
            Some((mount, _)) => {
                let rest = path.strip_prefix(mount).unwrap_or_default();
                let kv = self.session.client.kv2(mount);
                kv.get(rest.trim_matches('/'), None).await?.and_then(|version| version.data)
            }
            None => match self.session.client.read(path).await {
                Ok(found) => stored(self.session, found, path, &object.place).await?,
                Err(CallError::Refused(refusal)) if matches!(refusal.status, 400 | 404) => None,
                Err(other) => return Err(other.into()),
            },
        };
        let value = found.and_then(|mut data| data.remove(key));
        let is_planned = |other: &Object| other.path == path;
        if value.is_none() && !planned.iter().any(is_planned) {
            return Err(wrong(&object.place, &format!("there is no {target} on the server")));
        }
        Ok(value)
    }

    /// Puts values in place of references. Returns whether all have a value.
    fn replace(&self, value: &mut Json, known: &Known) -> Result<bool, String> {
        if let Some((kind, target)) = reference(value) {
            let found = match kind {
                "env" | "file" => Some(self.directory.local_value(kind, target)?.into()),
                _ => known.get(target).cloned().flatten(),
            };
            let is_found = found.is_some();
            *value = found.unwrap_or_default();
            return Ok(is_found);
        }
        let parts: Vec<&mut Json> = match value {
            Json::Array(items) => items.iter_mut().collect(),
            Json::Object(members) => members.values_mut().collect(),
            _ => Vec::new(),
        };
        let mut all = true;
        for part in parts {
            all &= self.replace(part, known)?;
        }
        Ok(all)
    }
}

/// The variables, and the files outside its directory, that the setup of a node may refer to.
#[derive(Clone)]
pub(super) struct Reach {
    pub(super) variables: Vec<String>,
    pub(super) files: Vec<PathBuf>,
}

impl Directory {
    /// The value of a variable, or of a file whose name is relative to the directory.
    fn local_value(&self, kind: &str, target: &str) -> Result<String, String> {
        self.check_reach(kind, target)?;
        match kind {
            "env" => variable(target),
            _ => input::file_value(&self.root.join(target)).map_err(|why| why.text),
        }
    }

    fn check_reach(&self, kind: &str, target: &str) -> Result<(), String> {
        let Some(reach) = &self.reach else {
            return Ok(());
        };
        if kind == "env" {
            let unlisted = || format!("add the variable {target} to setup_variables in {FILE}");
            return reach.variables.iter().any(|name| name == target).ok_or_else(unlisted);
        }
        let path = self.root.join(target);
        let real = path.canonicalize();
        let is_inside =
            |real: &PathBuf| self.root.canonicalize().is_ok_and(|it| real.starts_with(it));
        let is_listed = |file: &PathBuf| {
            *file == path || file.canonicalize().is_ok_and(|it| real.as_ref().ok() == Some(&it))
        };
        match &real {
            _ if reach.files.iter().any(is_listed) => Ok(()),
            Ok(real) if is_inside(real) => Ok(()),
            Ok(_) => {
                Err(format!("{target} is outside this directory; add it to setup_files in {FILE}"))
            }
            Err(why) => Err(format!("cannot read {target}, which is not in setup_files: {why}")),
        }
    }

    /// Checks the references to variables and files without a server. `are_here` if this machine must have them.
    pub(super) fn check_references(&self, schema: &Schema, are_here: bool) -> Result<(), Failure> {
        for object in &self.objects {
            let known = schema.fields(object, &self.objects)?;
            let fields = object.fields.iter();
            for (name, value) in
                fields.filter(|(name, it)| !known.is_literal(&object.path, name, it))
            {
                for kind in ["env", "file"] {
                    let mut targets = Vec::new();
                    collect(value, kind, &mut targets);
                    let check = |target: &String| match are_here {
                        true => self.local_value(kind, target).map(drop),
                        false => self.check_reach(kind, target),
                    };
                    let checked = targets.iter().try_for_each(check);
                    checked
                        .map_err(|why| wrong(object.place_of(name), &format!("{name}: {why}")))?;
                }
            }
        }
        Ok(())
    }
}

fn variable(name: &str) -> Result<String, String> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| format!("the environment variable {name} is not set"))
}

/// The real paths of the files that objects refer to.
pub(super) fn referenced_files<'a>(
    root: &Path,
    objects: impl Iterator<Item = &'a Object>,
) -> BTreeSet<PathBuf> {
    let mut names = Vec::new();
    for (name, value) in objects.flat_map(|object| &object.fields) {
        // In `metadata = { file = "a" }`, `file` is only a key.
        if !(is_text_map(name) && is_reference(value)) {
            collect(value, "file", &mut names);
        }
    }
    names.iter().map(|name| root.join(name)).filter_map(|path| path.canonicalize().ok()).collect()
}

/// Adds the targets of the references of one kind in a value.
fn collect(value: &Json, kind: &str, targets: &mut Vec<String>) {
    match (reference(value), value) {
        (Some((own, target)), _) if own == kind => targets.push(target.to_owned()),
        (None, Json::Array(items)) => items.iter().for_each(|item| collect(item, kind, targets)),
        (None, Json::Object(members)) => {
            members.values().for_each(|member| collect(member, kind, targets));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_and_hosts_are_no_secrets() {
        for value in [
            json!({ "env": "A" }),
            json!(""),
            json!("ldaps://ldap.example.com"),
            json!("postgresql://{{username}}:{{password}}@db:5432/app"),
            json!({ "a": { "path": "secret/a#b" } }),
        ] {
            assert!(!is_literal_secret(&value), "{value}");
        }
        for value in [
            json!("hunter2"),
            json!(1234),
            json!({ "env": "A", "b": "hunter2" }),
            json!("https://user:password@host"),
            json!("https://hooks.example.com/services/T0"),
        ] {
            assert!(is_literal_secret(&value), "{value}");
        }
    }
}
