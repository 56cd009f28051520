//! The steps of a comparison: namespaces lead to mounts, mounts to lists, and lists to records.

use super::compare::{Rules, has_equal_members, is_equal};
use super::report::Finding;
use super::servers::{Data, Fault, Servers};
use super::table::{Row, Special};
use holdfast_client::Request;
use holdfast_migrate::is_initial_policy;
use holdfast_types::limits::PATH_BYTES_MAX;
use serde_json::{Value as Json, json};

const BOTH: [bool; 2] = [true; 2];
/// Types of mounts whose content is not compared: only its token reads a cubbyhole, and Holdfast has no agent registry.
const UNREADABLE: [&str; 2] = ["cubbyhole", "agent_registry"];

pub(super) enum Step<'a> {
    /// The child namespaces of a namespace.
    Namespaces(String),
    /// The secrets engines of a namespace, or with `auth/` its auth methods.
    Mounts(String, &'static str),
    Row(Place<'a>),
    /// The path of a KV secret's data, and a version.
    Version(String, String),
}

impl Step<'_> {
    pub(super) fn of_namespace(path: &str) -> [Self; 3] {
        [
            Self::Namespaces(path.to_owned()),
            Self::Mounts(path.to_owned(), ""),
            Self::Mounts(path.to_owned(), "auth/"),
        ]
    }

    /// What the report calls it.
    pub(super) fn path(&self) -> String {
        match self {
            Self::Namespaces(namespace) => format!("{namespace}sys/namespaces"),
            Self::Mounts(namespace, "") => format!("{namespace}sys/mounts"),
            Self::Mounts(namespace, _) => format!("{namespace}sys/auth"),
            Self::Row(place) => place.shown(),
            Self::Version(path, version) => format!("{path}?version={version}"),
        }
    }
}

/// A row in a mount, with the names found so far.
#[derive(Clone)]
pub(super) struct Place<'a> {
    row: &'a Row,
    /// With its namespace.
    mount: String,
    /// One for each `*` from the first. If the last ends with a slash, it is a folder that must be listed.
    names: Vec<String>,
    /// Which servers have listed the names.
    listed: [bool; 2],
}

impl Place<'_> {
    fn is_in_folder(&self) -> bool {
        self.names.last().is_some_and(|name| name.ends_with('/'))
    }

    fn is_list(&self) -> bool {
        self.is_in_folder() || self.names.len() < self.row.path.matches('*').count()
    }

    /// The row's path as far as it is known.
    fn known(&self) -> String {
        let mut path = self.mount.clone();
        for (index, part) in self.row.path.split('*').enumerate() {
            path.push_str(part);
            let Some(name) = self.names.get(index) else {
                break;
            };
            path.push_str(name);
            if name.ends_with('/') {
                break;
            }
        }
        path
    }

    fn read_path(&self) -> String {
        let first = self.names.first().map_or("", String::as_str);
        let other = self
            .row
            .read
            .map(|path| format!("{}{}", self.mount, path.replace("$1", first)));
        other.unwrap_or_else(|| self.known())
    }

    fn shown(&self) -> String {
        if self.is_list() || self.row.post.is_some() {
            self.known()
        } else {
            self.read_path()
        }
    }
}

/// What a step leads to.
#[derive(Default)]
pub(super) struct Done<'a> {
    pub(super) findings: Vec<(String, Finding)>,
    pub(super) steps: Vec<Step<'a>>,
}

pub(super) struct Walk<'a> {
    pub(super) servers: &'a Servers,
    pub(super) rows: &'a [Row],
    /// The accessors of the command's own tokens, which may be newer than the snapshot.
    pub(super) accessors: Vec<Json>,
}

impl<'a> Walk<'a> {
    pub(super) async fn take(&self, step: &Step<'a>) -> Result<Done<'a>, Fault> {
        let path = step.path();
        if path.len() > PATH_BYTES_MAX {
            return Err(Fault::Unread("the path is too long".to_owned()));
        }
        let mut done = Done::default();
        match step {
            Step::Namespaces(parent) => {
                let [source, target] = self.servers.list(BOTH, &path).await?;
                for name in source {
                    if target.contains(&name) {
                        done.steps
                            .extend(Step::of_namespace(&format!("{parent}{name}")));
                    } else {
                        done.findings
                            .push((format!("{path}/{name}"), Finding::Missing));
                    }
                }
            }
            Step::Mounts(namespace, class) => {
                let [Some(source), target] =
                    self.servers.read(BOTH, || Request::get(&path)).await?
                else {
                    return Err(Fault::Unread("the source returns no mounts".to_owned()));
                };
                let target = target.unwrap_or_default();
                for (name, entry) in &source {
                    let shown = format!("{path}/{name}");
                    self.mount(
                        (namespace.as_str(), *class, name.as_str()),
                        shown,
                        [Some(entry), target.get(name)],
                        &mut done,
                    );
                }
            }
            Step::Row(place) if place.is_list() => self.list(place, &mut done).await?,
            Step::Row(place) => self.record(place, &mut done).await?,
            Step::Version(secret, version) => {
                let request = || Request::get(secret).query("version", version.as_str());
                let found = self.servers.read(BOTH, request).await?;
                let finding = compare(&found, |source, target| {
                    let [source, target] =
                        [source, target].map(|read| read.get("data").unwrap_or(&Json::Null));
                    whole(is_equal(source, target))
                });
                done.findings.push((path, finding));
            }
        }
        Ok(done)
    }

    /// Mounts that only Holdfast has are not part of the migration.
    fn mount(
        &self,
        (namespace, class, name): (&str, &str, &str),
        shown: String,
        entries: [Option<&Json>; 2],
        done: &mut Done<'a>,
    ) {
        let [kind, new_kind] = entries.map(|entry| entry.map(|entry| kind_of(class, entry)));
        let kind = kind.unwrap_or_default();
        if UNREADABLE.contains(&kind.as_str()) {
            return;
        }
        let [Some(source), Some(target)] = entries.map(|entry| entry.and_then(Json::as_object))
        else {
            return done.findings.push((shown, Finding::Missing));
        };
        if new_kind.as_ref() != Some(&kind) {
            return done
                .findings
                .push((shown, Finding::Different(vec!["type".to_owned()])));
        }
        let mut rules = Rules {
            ignored: vec![
                "type",
                "uuid",
                "plugin_version",
                "running_plugin_version",
                "running_sha256",
                "deprecation_status",
            ],
            if_set: vec!["options", "user_lockout_config"],
        };
        if ["system", "identity"].contains(&kind.as_str()) {
            rules
                .ignored
                .extend(["accessor", "description", "config", "seal_wrap"]);
        }
        done.findings
            .push((shown, in_fields(rules.differing(source, target))));
        let mount = format!("{namespace}{class}{name}");
        let mut rows = self
            .rows
            .iter()
            .filter(|row| row.kinds.contains(&kind.as_str()))
            .peekable();
        if rows.peek().is_none() {
            let why = "this command cannot read mounts of its type".to_owned();
            return done.findings.push((mount, Finding::Unread(why)));
        }
        for row in rows.filter(|row| namespace.is_empty() || !row.only_in_root) {
            done.steps.push(Step::Row(Place {
                row,
                mount: mount.clone(),
                names: Vec::new(),
                listed: BOTH,
            }));
        }
    }

    async fn list(&self, place: &Place<'a>, done: &mut Done<'a>) -> Result<(), Fault> {
        let [source, target] = self.servers.list(place.listed, &place.known()).await?;
        for name in source.union(&target) {
            let mut next = Place {
                listed: [source.contains(name), target.contains(name)],
                ..place.clone()
            };
            let folder = if place.is_in_folder() {
                next.names.pop()
            } else {
                None
            };
            let full = format!("{}{name}", folder.unwrap_or_default());
            let is_of_token = place.row.special == Some(Special::Leases) && is_token_hash(name);
            if name.is_empty() {
                let why = "it lists an entry without a name".to_owned();
                done.findings.push((place.known(), Finding::Unread(why)));
            } else if !is_of_token && !place.row.skip.contains(&full.as_str()) {
                next.names.push(full);
                done.steps.push(Step::Row(next));
            }
        }
        Ok(())
    }

    async fn record(&self, place: &Place<'a>, done: &mut Done<'a>) -> Result<(), Fault> {
        let (row, path) = (place.row, place.read_path());
        let name = place.names.last().map_or("", String::as_str);
        let request = || match row.post {
            Some(field) => Request::post(&path, json!({ field: name })),
            None => Request::get(&path),
        };
        let found = match row.special {
            Some(Special::Names) => place.listed.map(|is_listed| is_listed.then(Data::new)),
            _ => self.servers.read(place.listed, request).await?,
        };
        if let [Some(one), None] | [None, Some(one)] = &found
            && self.may_stay(row, one)
        {
            return Ok(());
        }
        if let (Some(Special::Versions), [Some(source), Some(_)]) = (row.special, &found) {
            let versions = source.get("versions").and_then(Json::as_object);
            let kept = versions
                .into_iter()
                .flatten()
                .filter(|(_, version)| version["destroyed"] != true);
            let secret = format!("{}data/{name}", place.mount);
            done.steps
                .extend(kept.map(|(number, _)| Step::Version(secret.clone(), number.clone())));
        }
        let finding = compare(&found, |source, target| match row.special {
            Some(Special::Secret) => whole(has_equal_members(source, target)),
            Some(Special::Policy)
                if is_initial_policy(
                    name,
                    source
                        .get("policy")
                        .and_then(Json::as_str)
                        .unwrap_or_default(),
                ) =>
            {
                Vec::new()
            }
            Some(Special::Tokens) if has_policy(source, "response-wrapping") => Vec::new(),
            _ => row.rules.differing(source, target),
        });
        done.findings.push((place.shown(), finding));
        Ok(())
    }

    /// Whether it is harmless that only one server has a record.
    fn may_stay(&self, row: &Row, data: &Data) -> bool {
        let field = |name: &str| data.get(name).unwrap_or(&Json::Null);
        match row.special {
            Some(Special::Alias) => field("mount_path").as_str().is_none_or(str::is_empty),
            Some(Special::Tokens) => {
                has_policy(data, "root") || self.accessors.contains(field("accessor"))
            }
            _ => false,
        }
    }
}

fn has_policy(token: &Data, name: &str) -> bool {
    let policies = token.get("policies").and_then(Json::as_array);
    policies.into_iter().flatten().any(|policy| policy == name)
}

/// The type of a mount as the table has it.
fn kind_of(class: &str, entry: &Json) -> String {
    let kind = entry["type"].as_str().unwrap_or_default();
    match (class, kind.trim_start_matches("ns_")) {
        ("", "kv" | "generic") if entry["options"]["version"] == "2" => "kv2".to_owned(),
        ("", "generic") => "kv".to_owned(),
        ("", "openldap") => "ldap".to_owned(),
        (_, kind) => format!("{class}{kind}"),
    }
}

/// Whether the last part of a lease ID is the hash of a token, such as that of a wrapped response.
fn is_token_hash(name: &str) -> bool {
    let hash = name
        .split('.')
        .next()
        .and_then(|name| name.strip_prefix('h'));
    hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// The one field by which a secret is reported.
fn whole(is_equal: bool) -> Vec<String> {
    Vec::from_iter((!is_equal).then(|| "data".to_owned()))
}

fn in_fields(fields: Vec<String>) -> Finding {
    if fields.is_empty() {
        Finding::Equal
    } else {
        Finding::Different(fields)
    }
}

fn compare(found: &[Option<Data>; 2], differing: impl Fn(&Data, &Data) -> Vec<String>) -> Finding {
    match found {
        [Some(source), Some(target)] => in_fields(differing(source, target)),
        [Some(_), None] => Finding::Missing,
        [None, Some(_)] => Finding::Extra,
        [None, None] => Finding::Equal,
    }
}
