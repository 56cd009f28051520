//! The files of a directory: which objects they describe.

use super::references::{Reach, referenced_files};
use super::schema::Schema;
use super::types;
use crate::cmd::policy::{POLICY_EXTENSIONS, policy_name, policy_text};
use crate::document::{Member, Value, parse_yaml};
use crate::failure::Failure;
use crate::folder::{Exclude, Unread, has_extension};
use crate::input;
use crate::output::printable;
use holdfast_hcl::read_config;
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Subdirectories of this name have a file for each policy, as `holdfast policy apply` reads them.
pub(super) const POLICIES: &str = "policies";
const EXTENSIONS: [&str; 4] = ["hcl", "json", "yaml", "yml"];
/// Kinds of blocks, with the API path that their name is relative to.
const KINDS: [(&str, &str); 4] =
    [("secrets", "sys/mounts/"), ("auth", "sys/auth/"), ("audit", "sys/audit/"), ("path", "")];

/// Paths of aliases, which end in the mount and the name here but not in the API, and whose aliases they are.
pub(super) const ALIASES: [(&str, &str); 2] = [
    ("identity/entity-alias/", "identity/entity/name/"),
    ("identity/group-alias/", "identity/group/name/"),
];

/// The path to which an object is written.
pub(super) fn api_path(path: &str) -> &str {
    let alias = ALIASES.iter().find(|(kind, _)| path.starts_with(kind));
    alias.map_or(path, |(kind, _)| kind.trim_end_matches('/'))
}

/// An object that a file describes. No `Debug`: its fields may hold secrets.
#[derive(Clone, Default)]
pub(super) struct Object {
    /// API path.
    pub(super) path: String,
    pub(super) fields: Map<String, Json>,
    /// File and line, for errors.
    pub(super) place: String,
    /// By the name of the field.
    pub(super) origins: BTreeMap<String, Origin>,
}

/// Where and how a field was written.
#[derive(Clone)]
pub(super) struct Origin {
    place: String,
    /// Whether it is `null` without quotes in YAML, which can also be meant as a text.
    pub(super) is_null_word: bool,
}

impl Object {
    /// File and line of a field.
    pub(super) fn place_of(&self, field: &str) -> &str {
        let origin = self.origins.get(field);
        origin.map_or(&self.place, |origin| &origin.place)
    }

    fn add_field(&mut self, member: &Member, file: &str) -> Result<(), Failure> {
        types::insert(&mut self.fields, member, types::field(member, file)?, file)?;
        let origin = Origin {
            place: place(file, member),
            is_null_word: member.value.is_null() && member.value.text().is_some(),
        };
        self.origins.insert(member.key.clone(), origin);
        Ok(())
    }
}

/// The content of a directory.
pub(super) struct Directory {
    pub(super) root: PathBuf,
    pub(super) objects: Vec<Object>,
    /// Lists of objects that are complete: others on the server are deleted with `--prune`.
    pub(super) complete: BTreeSet<String>,
    /// Set if a node applies the directory.
    pub(super) reach: Option<Reach>,
}

impl Directory {
    /// Reads a directory with its subdirectories. Also returns what it did not read.
    pub(super) fn read(root: &Path, exclude: &Exclude) -> Result<(Self, Unread), Failure> {
        let mut unread = Unread::default();
        let files = unread.walk(root, &EXTENSIONS, exclude)?;
        let contents: Vec<_> =
            files.iter().map(|file| Content::read(root, file, &mut unread)).collect();
        let objects = contents.iter().flatten().flat_map(|content| &content.objects);
        let referenced = referenced_files(root, objects);
        // Such a file is the value of a field, whatever its extension.
        let is_value =
            |file: &Path| file.canonicalize().is_ok_and(|real| referenced.contains(&real));
        unread.left_out.retain(|(file, _)| !is_value(file));
        unread.empty.retain(|file| !is_value(file));
        let mut directory = Self {
            root: root.to_owned(),
            objects: Vec::new(),
            complete: BTreeSet::new(),
            reach: None,
        };
        for (file, content) in files.iter().zip(contents) {
            // A policy has `path` blocks too, but they describe no objects.
            let describes_objects = || content.is_ok() && policy_text(file).is_err();
            if !is_value(file) || is_in_policies(root, file) || describes_objects() {
                let content = content?;
                directory.objects.extend(content.objects);
                directory.complete.extend(content.complete);
            }
        }
        directory.objects.sort_by_key(|object| rank(&object.path));
        let mut places = BTreeMap::new();
        for object in &directory.objects {
            if let Some(first) = places.insert(&object.path, &object.place) {
                let text = format!("{} is declared twice, also in {first}", object.path);
                return Err(wrong(&object.place, &text));
            }
        }
        Ok((directory, unread))
    }

    /// Names the object in a refusal of the server, for a node, whose status has only this text.
    pub(super) fn about(&self, path: &str, failure: Failure) -> Failure {
        let object = self.objects.iter().find(|object| object.path == path);
        match object.filter(|_| self.reach.is_some() && failure.status.is_some()) {
            Some(object) => wrong(&object.place, &format!("{path}: {}", failure.first_line())),
            None => failure,
        }
    }

    /// Converts the fields to the types that the server declares.
    pub(super) fn convert(&mut self, schema: &Schema) -> Result<(), Failure> {
        let objects = self.objects.iter();
        let converted: Vec<_> = objects
            .map(|object| types::declared(object, schema.fields(object, &self.objects)?))
            .collect::<Result<_, _>>()?;
        for (object, fields) in self.objects.iter_mut().zip(converted) {
            object.fields = fields;
        }
        Ok(())
    }
}

fn is_in_policies(root: &Path, file: &Path) -> bool {
    let folder = file.strip_prefix(root).ok().and_then(Path::parent);
    folder.is_some_and(|folder| folder.iter().any(|name| name.eq_ignore_ascii_case(POLICIES)))
}

/// What one file describes.
#[derive(Default)]
struct Content {
    objects: Vec<Object>,
    complete: Vec<String>,
}

impl Content {
    fn read(root: &Path, file: &Path, unread: &mut Unread) -> Result<Self, Failure> {
        let name = file.display().to_string();
        let mut content = Self::default();
        if !is_in_policies(root, file) {
            let text = input::file_text(file)?;
            if text.trim().is_empty() {
                unread.empty.push(file.to_owned());
            }
            for member in members(&text, file).map_err(|why| wrong(&name, &why))? {
                content.add(&member, &name)?;
            }
        } else if has_extension(file, &POLICY_EXTENSIONS) {
            content.objects.push(Object {
                path: format!("sys/policies/acl/{}", policy_name(file)?),
                fields: Map::from_iter([("policy".to_owned(), policy_text(file)?.into())]),
                place: name,
                ..Object::default()
            });
        } else {
            unread.leave_out(file.to_owned(), "a policy has the extension .hcl or .json");
        }
        Ok(content)
    }

    fn add(&mut self, member: &Member, file: &str) -> Result<(), Failure> {
        let place = place(file, member);
        if member.key == "complete" {
            let paths: Option<Vec<&str>> = match &member.value {
                Value::List(paths) => paths.iter().map(Value::text).collect(),
                _ => None,
            };
            let paths = paths.ok_or_else(|| wrong(&place, "`complete` must be a list of paths"))?;
            let trimmed = paths.iter().map(|path| path.trim_matches('/').to_owned());
            self.complete.extend(trimmed);
            return Ok(());
        }
        let kind = KINDS.iter().find(|(kind, _)| *kind == member.key);
        let (_, prefix) = kind.ok_or_else(|| {
            wrong(
                &place,
                "expected secrets, auth, audit, path or complete; policies are files in policies/",
            )
            .with_hint("If the file is for another program, pass --exclude PATTERN.")
        })?;
        let Value::Object(blocks) = &member.value else {
            return Err(wrong(&place, "expected a name and a block"));
        };
        for block in blocks {
            let mut object = object(block, prefix, file)?;
            let aliases = aliases(&mut object)?;
            self.objects.push(object);
            self.objects.extend(aliases);
        }
        Ok(())
    }
}

fn place(file: &str, member: &Member) -> String {
    format!("{file}, line {}", member.line)
}

fn object(block: &Member, prefix: &str, file: &str) -> Result<Object, Failure> {
    let place = place(file, block);
    let Value::Object(members) = &block.value else {
        return Err(wrong(&place, "expected a name and a block"));
    };
    let name = block.key.trim_matches('/');
    if name.is_empty() {
        return Err(wrong(&place, "the name is empty"));
    }
    if name.contains(char::is_control) {
        return Err(wrong(&place, "the name has a control character"));
    }
    let mut object = Object { path: format!("{prefix}{name}"), place, ..Object::default() };
    let is_mount = !prefix.is_empty();
    for member in members {
        match &member.value {
            // The API has some settings of a mount in an object of their own, but accepts them here too.
            Value::Object(config) if is_mount && member.key == "config" => {
                config.iter().try_for_each(|setting| object.add_field(setting, file))?;
            }
            value if is_mount && member.key == "config" && value.is_null() => {}
            _ => object.add_field(member, file)?,
        }
    }
    if is_mount {
        set_type(&mut object.fields, name).map_err(|what| wrong(&object.place, what))?;
    }
    Ok(object)
}

/// The type of a mount is its name by default. `kv-v2` stands for a type and an option.
fn set_type(fields: &mut Map<String, Json>, name: &str) -> Result<(), &'static str> {
    let kind = fields.entry("type").or_insert_with(|| name.into());
    let version = match kind.as_str() {
        Some("kv-v1") => "1",
        Some("kv-v2") => "2",
        _ => return Ok(()),
    };
    *kind = Json::from("kv");
    let options = fields.entry("options").or_insert_with(|| json!({}));
    let options = options.as_object_mut().ok_or("options must be an object")?;
    match options.insert("version".to_owned(), version.into()) {
        Some(other) if other != version => Err("type and options have different versions"),
        _ => Ok(()),
    }
}

/// Takes `aliases = { MOUNT = "NAME" }` out of an entity or a group. The API has an object of its own for each of them.
fn aliases(object: &mut Object) -> Result<Vec<Object>, Failure> {
    let Some((kind, _)) = ALIASES.iter().find(|(_, owner)| object.path.starts_with(owner)) else {
        return Ok(Vec::new());
    };
    let is_name = |name: &Json| name.is_string() || name.is_number() || name.is_boolean();
    let wanted = match object.fields.shift_remove("aliases") {
        None => return Ok(Vec::new()),
        Some(Json::Object(wanted)) if wanted.values().all(is_name) => wanted,
        Some(_) => {
            return Err(wrong(
                object.place_of("aliases"),
                "aliases has the form { MOUNT = \"NAME\" }",
            ));
        }
    };
    let alias = |(mount, name): (String, Json)| {
        let mount = mount.trim_matches('/');
        let name = name.as_str().map_or_else(|| name.to_string(), str::to_owned);
        let fields = Map::from_iter([
            ("canonical_id".to_owned(), json!({ "path": format!("{}#id", object.path) })),
            ("mount_accessor".to_owned(), json!({ "path": format!("sys/auth/{mount}#accessor") })),
            ("name".to_owned(), name.as_str().into()),
        ]);
        Object {
            path: format!("{kind}{mount}/{name}"),
            fields,
            place: object.place.clone(),
            ..Object::default()
        }
    };
    Ok(wanted.into_iter().map(alias).collect())
}

/// Objects are written in this order: what others need comes first.
fn rank(path: &str) -> u8 {
    let begins = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
    if begins(&["sys/audit/"]) {
        0
    } else if begins(&["sys/mounts/", "sys/auth/"]) {
        1
    } else if begins(&["sys/policies/"]) {
        2
    } else if begins(&["identity/group", "identity/entity-alias/"]) {
        6
    } else if begins(&["identity/"]) {
        5
    } else if path.split('/').any(|component| component == "config") {
        3
    } else {
        4
    }
}

pub(super) fn wrong(place: &str, what: &str) -> Failure {
    Failure::local(printable(&format!("{place}: {what}")))
}

/// The members of all documents in a file.
fn members(text: &str, file: &Path) -> Result<Vec<Member>, String> {
    if !has_extension(file, &["yaml", "yml"]) {
        let members = read_config(text).map_err(|why| why.to_string())?;
        return Ok(members.into_iter().map(Member::from).collect());
    }
    let mut members = Vec::new();
    for (line, document) in parse_yaml(text)? {
        let Value::Object(more) = document else {
            return Err(format!("line {line}: expected a mapping, such as `path:`"));
        };
        members.extend(more);
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(files: &[(&str, &str)]) -> Result<Directory, String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = dir.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let read = Directory::read(dir.path(), &Exclude::default());
        let (directory, unread) = read.map_err(|failure| failure.text)?;
        unread.check().map_err(|failure| failure.text)?;
        Ok(directory)
    }

    #[test]
    fn referenced_files_are_values() {
        let main = r#"path "a" { key = { file = "keys/a.json" } ca = [{ file = "ca.pem" }] }
            path "b" { metadata = { file = "c.hcl" } }"#;
        let files = [
            ("main.hcl", main),
            ("keys/a.json", r#"{"type": "service_account"}"#),
            ("ca.pem", "x"),
            ("c.hcl", r#"path "c" {}"#),
            ("other.pem", "x"),
        ];
        assert_eq!(directory(&files[..4]).ok().unwrap().objects.len(), 3);
        assert!(directory(&files).err().unwrap().contains("left out"));
    }

    #[test]
    fn formats_describe_the_same_objects() {
        let hcl = r#"
            path "auth/approle/role/web" { token_ttl = "20m" }
            auth "approle" {}
            secrets "kv" { type = "kv-v2" }
            complete = ["auth/approle/role/"]"#;
        let yaml = "path: { auth/approle/role/web: { token_ttl: 20m } }\nauth: { approle: {} }\n\
            secrets: { kv: { type: kv-v2 } }\ncomplete: [auth/approle/role]";
        for file in [("a.hcl", hcl), ("a.yaml", yaml)] {
            let policy = "path \"a\" { policy = \"read\" }";
            let read = directory(&[file, ("policies/web.hcl", policy)]).ok().unwrap();
            let shown: Vec<(&str, String)> = read
                .objects
                .iter()
                .map(|object| (object.path.as_str(), json!(object.fields).to_string()))
                .collect();
            let kv = r#"{"type":"kv","options":{"version":"2"}}"#.to_owned();
            assert!(shown.contains(&("sys/mounts/kv", kv)), "{}", file.0);
            assert_eq!(shown[2].0, "sys/policies/acl/web");
            let role = r#"{"token_ttl":"20m"}"#.to_owned();
            assert_eq!(shown[3], ("auth/approle/role/web", role));
            assert!(read.complete.contains("auth/approle/role"));
        }
    }

    #[test]
    fn errors_name_the_place_but_no_value() {
        for (text, expected) in [
            ("\nmount \"a\" {}", "line 2: expected secrets"),
            ("path \"a\" {}\npath \"a/\" {}", "line 2: a is declared twice"),
            ("path \"a\" { x = \"canary\" x = 1 }", "x is given twice"),
            ("path = \"canary\"", "expected a name"),
            ("path \"a\" { x = canary }", "line 1"),
        ] {
            let error = directory(&[("a.hcl", text)]).err().unwrap();
            assert!(error.contains(expected) && !error.contains("canary"), "{error}");
        }
    }
}
