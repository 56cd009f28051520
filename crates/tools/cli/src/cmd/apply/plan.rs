//! Finds out what would change, and makes one change.

use super::compare::{flattened, is_same, restrict};
use super::files::{Directory, Object, api_path, wrong};
use super::hcl;
use super::references::{Known, Resolver, has_reference, stored};
use super::schema::{Schema, comparable, in_table};
use crate::cmd::policy::difference;
use crate::failure::Failure;
use crate::folder::Unread;
use crate::output::{Output, printable};
use crate::session::Session;
use futures::StreamExt;
use holdfast_client::{CallError, Request};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeSet;

/// Objects that are read at the same time.
const AT_ONCE: usize = 16;
/// Policies that are never deleted.
const BUILT_IN_POLICIES: [&str; 3] = ["root", "default", "default-ceiling"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    Update,
    Delete,
}

impl Verb {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// A difference between the directory and the server. Its texts contain no secret.
pub(super) struct Change {
    pub(super) verb: Verb,
    pub(super) path: String,
    /// Position of the object in the directory; `None` to delete one that is not there.
    object: Option<usize>,
    /// Version of a policy, so that it is not replaced if somebody changed it meanwhile.
    version: u64,
    old: String,
    new: String,
}

impl Change {
    pub(super) fn print(&self, out: Output) -> Result<(), Failure> {
        out.heading(&printable(&format!("{} {}", self.verb.name(), self.path)))?;
        let lines = difference(&self.old, &self.new);
        if lines.is_empty() { Ok(()) } else { out.line(&printable(&lines)) }
    }
}

pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// Paths with the fields that the server does not return.
    pub(super) not_compared: Vec<(String, Vec<String>)>,
}

#[derive(Clone, Copy)]
pub(super) struct Options {
    /// Also deletes objects without a file, of lists that are complete.
    pub(super) prune: bool,
    /// Also writes objects whose only possible differences are in fields that cannot be compared.
    pub(super) force: bool,
}

pub(super) struct Planner<'a> {
    pub(super) session: &'a Session,
    pub(super) schema: &'a Schema,
    pub(super) directory: &'a Directory,
}

impl<'a> Planner<'a> {
    const fn resolver(&self) -> Resolver<'a> {
        Resolver { session: self.session, schema: self.schema, directory: self.directory }
    }

    pub(super) async fn plan(
        &self,
        options: Options,
        unread: &mut Unread,
    ) -> Result<Plan, Failure> {
        for object in &self.directory.objects {
            self.schema.check(object, &self.directory.objects)?;
        }
        let mut plan = Plan { changes: Vec::new(), not_compared: Vec::new() };
        let (mut known, mut resolved) = (Known::new(), Vec::new());
        for object in &self.directory.objects {
            resolved.push(self.resolver().resolve(object, &mut known).await?);
        }
        let objects = self.directory.objects.iter().zip(&resolved);
        let compared = objects.map(|(object, resolved)| self.compare(object, resolved));
        let mut compared = futures::stream::iter(compared).buffered(AT_ONCE).enumerate();
        while let Some((at, compared)) = compared.next().await {
            let path = self.directory.objects[at].path.clone();
            let compared = compared.map_err(|why| self.directory.about(&path, why))?;
            let verb = match compared.version {
                None => Some(Verb::Create),
                Some(_) if compared.differs => Some(Verb::Update),
                Some(_) if options.force && !compared.unknown.is_empty() => Some(Verb::Update),
                Some(_) => None,
            };
            if let Some(verb) = verb {
                plan.changes.push(Change {
                    verb,
                    path,
                    object: Some(at),
                    version: compared.version.unwrap_or(0),
                    old: compared.old,
                    new: compared.new,
                });
            } else if !compared.unknown.is_empty() {
                plan.not_compared.push((path, compared.unknown));
            }
        }
        if options.prune {
            for list in &self.directory.complete {
                self.add_deletions(list, &mut plan).await?;
            }
            plan.changes.retain(|change| {
                change.verb != Verb::Delete || unread.allows_deleting(&change.path)
            });
        }
        Ok(plan)
    }

    /// What the server has at the object's path.
    async fn found(
        &self,
        object: &Object,
        fields: &Map<String, Json>,
        is_resolved: bool,
    ) -> Result<Option<Map<String, Json>>, Failure> {
        if api_path(&object.path) != object.path {
            return if is_resolved { self.alias(&object.path, fields).await } else { Ok(None) };
        }
        if let Some((table, name)) = in_table(&object.path) {
            let entry = self.schema.table(table).get(&format!("{name}/"));
            return Ok(entry.and_then(Json::as_object).cloned().map(flattened));
        }
        if let Some((mount, _)) = self.schema.mount(&object.path, &self.directory.objects)
            && !self.schema.has_mount(mount)
        {
            return Ok(None);
        }
        match self.session.client.read(&object.path).await {
            Ok(found) => {
                let found = stored(self.session, found, &object.path, &object.place).await?;
                Ok(found.map(flattened))
            }
            Err(CallError::Refused(refusal)) if refusal.status == 404 => Ok(None),
            Err(CallError::Refused(refusal)) if refusal.status == 405 => {
                let text = "cannot be read, so it is an action and not configuration";
                Err(wrong(&object.place, &format!("{} {text}", object.path)))
            }
            Err(other) => Err(other.into()),
        }
    }

    /// An alias, which the API finds only by its owner.
    async fn alias(
        &self,
        path: &str,
        fields: &Map<String, Json>,
    ) -> Result<Option<Map<String, Json>>, Failure> {
        let owner = if path.starts_with("identity/group") { "group" } else { "entity" };
        let wanted = json!({ "alias_name": fields.get("name"), "alias_mount_accessor": fields.get("mount_accessor") });
        let found = self
            .session
            .client
            .write(&format!("identity/lookup/{owner}"), wanted)
            .await?
            .and_then(|secret| secret.data);
        Ok(found.map(|mut owner| {
            let mut alias = fields.clone();
            if let Some(id) = owner.get("alias").and_then(|alias| alias.get("id")) {
                alias.insert("id".to_owned(), id.clone());
            }
            alias.insert("canonical_id".to_owned(), owner.remove("id").unwrap_or_default());
            alias
        }))
    }

    /// Compares an object with the server's.
    async fn compare(
        &self,
        object: &Object,
        (fields, later): &(Map<String, Json>, Vec<String>),
    ) -> Result<Compared, Failure> {
        let found = self.found(object, fields, later.is_empty()).await?;
        let found = found.as_ref();
        let schema = self.schema.fields(object, &self.directory.objects)?;
        let is_mount = in_table(&object.path).is_some();
        let (mut old, mut new) = (Map::new(), Map::new());
        let mut compared = Compared {
            version: found.map(|found| found.get("version").and_then(Json::as_u64).unwrap_or(0)),
            ..Compared::default()
        };
        for (name, wanted) in fields {
            let wanted = &comparable(&object.path, wanted);
            // Secrets are references in the file, so what it says can be printed. What the server returns cannot.
            let shown = object.fields.get(name).cloned().unwrap_or_default();
            let is_secret = schema.is_secret(&object.path, name) || has_reference(&shown);
            // Passwords in addresses come back as stars.
            let is_masked =
                |value: &Json| is_secret && value.as_str().is_some_and(|text| text.contains("***"));
            let mut current =
                found.and_then(|found| found.get(name)).filter(|value| !is_masked(value)).cloned();
            if let Some(current) = current.as_mut().filter(|_| is_mount) {
                restrict(current, wanted);
            }
            // The server leaves out settings of a mount that have their default.
            let is_default = is_mount && current.is_none() && found.is_some();
            let current = if is_default { Some(Json::Null) } else { current };
            let same = current.as_ref().map(|current| {
                !later.contains(name) && is_same(name, wanted, current, schema.is_duration(name))
            });
            match (same, found) {
                (Some(true), _) => {
                    old.insert(name.clone(), with_line_break(shown.clone()));
                }
                (Some(false), _) if is_mount && name == "type" => {
                    let text = format!(
                        "{} exists with another type, which cannot be changed",
                        object.path
                    );
                    return Err(wrong(&object.place, &text));
                }
                (Some(false), _) => {
                    compared.differs = true;
                    let other = || Json::from("(another value)");
                    let current = current.filter(|_| !is_secret).unwrap_or_else(other);
                    old.insert(name.clone(), with_line_break(current));
                }
                (None, Some(_)) => {
                    compared.unknown.push(name.clone());
                    old.insert(name.clone(), Json::from("(not returned)"));
                }
                (None, None) => {}
            }
            new.insert(name.clone(), with_line_break(shown));
        }
        (compared.old, compared.new) = (hcl::lines(&old), hcl::lines(&new));
        Ok(compared)
    }

    async fn add_deletions(&self, list: &str, plan: &mut Plan) -> Result<(), Failure> {
        let inside = format!("{list}/x");
        let mount = self.schema.mount(&inside, &self.directory.objects);
        let engine = mount.as_ref().map(|(_, prefix)| prefix.as_str());
        if let Some(why) = protection(list, engine) {
            let text = printable(&format!("`complete` cannot contain {list}: {why}"));
            return Err(Failure::local(text));
        }
        let exists = mount.is_some_and(|(mount, _)| self.schema.has_mount(mount));
        if !exists && !is_builtin(list) {
            return Ok(());
        }
        // The server may have normalised a name.
        let normal = |path: &str| CanonPath::normalise(path).to_lowercase();
        let objects = self.directory.objects.iter();
        let described: BTreeSet<String> = objects.map(|object| normal(&object.path)).collect();
        for key in self.session.client.list(list).await? {
            let path = format!("{list}/{key}");
            let is_described = described.contains(&normal(&path));
            let is_built_in = list == "sys/policies/acl"
                && BUILT_IN_POLICIES.contains(&key.as_str())
                || BUILT_IN_OIDC.contains(&path.as_str());
            if !is_described && !is_built_in && !key.ends_with('/') {
                plan.changes.push(Change {
                    verb: Verb::Delete,
                    path,
                    object: None,
                    version: 0,
                    old: String::new(),
                    new: String::new(),
                });
            }
        }
        Ok(())
    }

    /// Makes a change. Returns false if the object refers to one that does not exist yet.
    pub(super) async fn carry_out(&self, change: &Change) -> Result<bool, Failure> {
        let Some(object) = change.object.and_then(|at| self.directory.objects.get(at)) else {
            self.session.call(Request::delete(&change.path)).await?;
            return Ok(true);
        };
        let (mut fields, later) = self.resolver().resolve(object, &mut Known::new()).await?;
        if !later.is_empty() {
            return Ok(false);
        }
        let mut path = api_path(&object.path).to_owned();
        match in_table(&object.path) {
            Some(("sys/audit", _)) if change.verb == Verb::Update => {
                let text = "an audit device cannot be changed: disable it first with `holdfast audit disable`";
                return Err(wrong(&object.place, text));
            }
            Some(_) if change.verb == Verb::Update => {
                fields.remove("type");
                path.push_str("/tune");
            }
            _ => {}
        }
        // An existing group alias is changed only by its ID.
        if path == "identity/group-alias"
            && let Some(mut known) = self.alias(&path, &fields).await?
        {
            fields.extend(known.remove_entry("id"));
        }
        if path.starts_with("sys/policies/acl/") {
            fields.insert("cas".to_owned(), json!(change.version));
        }
        self.session.call(Request::post(&path, Json::Object(fields))).await?;
        Ok(true)
    }
}

/// Objects that are listed in every namespace and cannot be deleted.
const BUILT_IN_OIDC: [&str; 3] = [
    "identity/oidc/assignment/allow_all",
    "identity/oidc/key/default",
    "identity/oidc/provider/default",
];

/// Whether a list belongs to no mount that can be removed.
fn is_builtin(list: &str) -> bool {
    list.starts_with("sys/") || list.starts_with("auth/token/")
}

/// Why nothing in a list may be deleted. `engine` is the beginning of its paths in the OpenAPI document, if it is in a mount.
fn protection(list: &str, engine: Option<&str>) -> Option<&'static str> {
    let engine = engine.unwrap_or_default();
    let holds_secrets = engine.starts_with("/{kv") || engine == "/cubbyhole";
    // The keys of transit and TOTP.
    let holds_keys = list.ends_with("/keys");
    let is_table = in_table(&format!("{list}/x")).is_some() || list.starts_with("sys/namespaces");
    if holds_secrets || holds_keys || is_table {
        Some("deleting there would delete secrets")
    } else if engine.is_empty() && !is_builtin(list) {
        // A path can begin with the name of another namespace, whose mounts are not known here.
        Some("it is in no mount of this namespace")
    } else if list == "sys/policy"
        || list.ends_with("/id")
        || list.starts_with("identity/mfa/method")
    {
        Some("the files describe its objects by other paths, so all would be deleted")
    } else {
        None
    }
}

/// Completes the last line of a longer text, which is then printed line by line.
fn with_line_break(value: Json) -> Json {
    match value {
        Json::String(text) if text.contains('\n') && !text.ends_with('\n') => (text + "\n").into(),
        other => other,
    }
}

#[derive(Default)]
struct Compared {
    /// `None` if there is no such object; 0 if its kind has no versions.
    version: Option<u64>,
    differs: bool,
    /// Fields that the server does not return.
    unknown: Vec<String>,
    old: String,
    new: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_configuration_can_be_complete() {
        for (list, engine) in [
            ("auth/approle/role", Some("/auth/approle")),
            ("sys/policies/acl", Some("/system")),
            ("auth/token/roles", None),
            ("identity/group/name", Some("/identity")),
        ] {
            assert_eq!(protection(list, engine), None, "{list}");
        }
        for (list, engine) in [
            ("secret/metadata", Some("/{kv_v2_mount_path}")),
            ("transit/keys", Some("/transit")),
            ("sys/mounts", Some("/system")),
            ("sys/policy", Some("/system")),
            ("identity/entity/id", Some("/identity")),
            ("namespace/secret/metadata", None),
            ("namespace/sys/mounts", None),
        ] {
            assert!(protection(list, engine).is_some(), "{list}");
        }
    }
}
