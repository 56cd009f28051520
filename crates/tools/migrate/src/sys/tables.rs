//! The namespaces of `OpenBao`, and the tables of mounts.
//!
//! Vault stores a table as one value, and `OpenBao` as one value per entry. Each namespace lists its children.

use crate::item::Out;
use crate::record::Record;
use crate::source::{Mount, Namespace};
use crate::view::View;
use crate::{Error, Sink};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

const ROOT: &str = "root";
const CHILDREN: &str = "core/namespaces/";
/// The keys of the tables, and what precedes the paths of their mounts.
const TABLES: [(&str, &str); 4] = [
    ("core/mounts", ""),
    ("core/local-mounts", ""),
    ("core/auth", "auth/"),
    ("core/local-auth", "auth/"),
];

/// The API paths of namespaces and mounts, by the prefixes of their storage.
pub(crate) type Places = BTreeMap<String, String>;

/// What the tables say about a namespace besides [`Namespace`].
pub(crate) struct Settings {
    pub(super) metadata: Json,
    /// The remaining fields of each of its mounts, in the same order.
    pub(super) mounts: Vec<Rest>,
}

/// The fields of a mount that are not in [`Mount`].
pub(super) struct Rest {
    /// The type under the name that clients read back.
    pub(super) written_type: String,
    pub(super) options: BTreeMap<String, String>,
    pub(super) config: Record,
    pub(super) entry: Record,
}

#[derive(Default)]
pub(crate) struct Tables<'a> {
    /// Those that move, each after its parent.
    pub(crate) namespaces: Vec<Namespace<'a>>,
    pub(crate) settings: Vec<Settings>,
    pub(crate) places: Places,
}

/// A namespace as its parent lists it.
struct Listed {
    id: String,
    prefix: String,
    metadata: Json,
    /// Why it does not move.
    obstacle: Option<&'static str>,
}

/// Makes the error of a mount table end the migration. Without a table, its mounts would count as
/// deleted, so nothing may be written.
fn fatal(table: &str, why: Error) -> Error {
    match why {
        Error::Record(why) => {
            Error::Snapshot(format!("cannot read {table} in the snapshot: {why}"))
        }
        other => other,
    }
}

pub(super) fn entries(view: &View<'_>, table: &str) -> Result<Vec<Record>, Error> {
    let mut found = Vec::new();
    if let Some(mut whole) = view.record(table)? {
        for entry in whole.get::<Vec<Json>>("entries")? {
            found.push(Record::of(entry)?);
        }
    }
    let parts = view.below(&format!("{table}/"));
    for name in parts.names("") {
        found.extend(parts.record(name)?);
    }
    Ok(found)
}

/// All namespaces by their paths.
fn list(root: &View<'_>) -> Result<BTreeMap<String, Listed>, Error> {
    let first =
        Listed { id: ROOT.to_owned(), prefix: String::new(), metadata: Json::Null, obstacle: None };
    let mut found = BTreeMap::from([(String::new(), first)]);
    let (mut waiting, mut seen) = (vec![String::new()], BTreeSet::new());
    while let Some(parent) = waiting.pop() {
        let children = root.below(&parent).below(CHILDREN);
        for name in children.names("") {
            let mut record = children.record(name)?.unwrap_or_default();
            let (id, uuid, path) = (record.text("id")?, record.text("uuid")?, record.text("path")?);
            if id == ROOT {
                continue;
            }
            if id.is_empty()
                || uuid.is_empty()
                || !path.ends_with('/')
                || !seen.insert(uuid.clone())
            {
                return Err(Error::Record(
                    "only namespaces of OpenBao are supported, not those of Vault Enterprise"
                        .to_owned(),
                ));
            }
            let prefix = format!("namespaces/{uuid}/");
            let obstacle = if root.below(&prefix).names("core/keyring").next().is_some() {
                Some("the namespace has a seal of its own, which is not supported")
            } else {
                waiting.push(prefix.clone());
                if record.get::<bool>("tainted")? {
                    Some(
                        "the namespace was being deleted; save another snapshot when that has ended",
                    )
                } else if record.text("unlock_key")?.is_empty() {
                    None
                } else {
                    Some(
                        "the namespace is locked; unlock it, save another snapshot, and lock it in Holdfast",
                    )
                }
            };
            let metadata = json!(record.get::<BTreeMap<String, String>>("custom_metadata")?);
            found.insert(path, Listed { id, prefix, metadata, obstacle });
        }
    }
    Ok(found)
}

/// Entries of tables by the ID of their namespace, each with what precedes its path.
type Entries = BTreeMap<String, Vec<(&'static str, Record)>>;

fn gather(view: &View<'_>, own_id: &str, found: &mut Entries) -> Result<(), Error> {
    for (table, class) in TABLES {
        for mut record in entries(view, table)? {
            let id = record.text("namespace_id")?;
            let id = if id.is_empty() { own_id.to_owned() } else { id };
            found.entry(id).or_default().push((class, record));
        }
    }
    Ok(())
}

/// The path of a namespace's parent, and its own name.
pub(super) fn split(path: &str) -> (&str, &str) {
    let path = path.trim_end_matches('/');
    path.split_at(path.rfind('/').map_or(0, |at| at + 1))
}

/// See [`crate::Options::plugins`].
pub(crate) fn load<'a>(
    root: &View<'a>,
    plugins: &[String],
    sink: &mut dyn Sink,
) -> Result<Tables<'a>, Error> {
    let mut tables = Tables::default();
    let mut moving = BTreeSet::from([String::new()]);
    // Storage without transactions has the mounts of all namespaces in the root's tables.
    let mut listed_mounts = Entries::new();
    let mut out = Out::new(sink, "", "");
    for (path, listed) in list(root).map_err(|why| fatal("the namespaces", why))? {
        let view = root.below(&listed.prefix);
        let has_parent = moving.contains(split(&path).0);
        if let Some(why) =
            listed.obstacle.or((!has_parent).then_some("the namespace above it does not move"))
        {
            out.omit(&path, why);
            view.ignore("");
            listed_mounts.remove(&listed.id);
            continue;
        }
        gather(&view, &listed.id, &mut listed_mounts).map_err(|why| fatal("the mounts", why))?;
        tables.places.insert(listed.prefix.clone(), path.clone());
        let mut mounts = Vec::new();
        for (class, record) in listed_mounts.remove(&listed.id).unwrap_or_default() {
            let (mut mount, prefix, rest) =
                mount(&view, class, record).map_err(|why| fatal("a mount", why))?;
            mount.is_plugin = path.is_empty() && plugins.contains(&crate::plugins::id(&mount));
            tables
                .places
                .insert(format!("{}{prefix}", listed.prefix), format!("{path}{}", mount.path));
            mounts.push((mount, rest));
        }
        mounts.sort_by(|a, b| a.0.path.cmp(&b.0.path));
        let (mounts, records): (Vec<_>, Vec<_>) = mounts.into_iter().unzip();
        moving.insert(path.clone());
        tables.namespaces.push(Namespace { id: listed.id, path, view, mounts });
        tables.settings.push(Settings { metadata: listed.metadata, mounts: records });
    }
    for (id, mounts) in listed_mounts {
        out.omit(
            &format!("namespace {id}"),
            &format!("the namespace of {} mounts is unknown", mounts.len()),
        );
    }
    if tables.namespaces.first().is_none_or(|first| first.mounts.is_empty()) {
        return Err(Error::Snapshot("the snapshot has no table of mounts".to_owned()));
    }
    Ok(tables)
}

/// Also returns the prefix of the mount's storage.
fn mount<'a>(
    view: &View<'a>,
    class: &str,
    mut record: Record,
) -> Result<(Mount<'a>, String, Rest), Error> {
    let mut config = record.nested("config")?;
    let options: BTreeMap<String, String> = record.get("options")?;
    let (stored, plugin) = (record.text("type")?, config.text("plugin_name")?);
    let written = match stored.as_str() {
        "plugin" => plugin,
        "aws-ec2" => "aws".to_owned(),
        other => other.strip_prefix("ns_").unwrap_or(other).to_owned(),
    };
    let kind = match written.as_str() {
        "generic" => "kv",
        "openldap" => "ldap",
        other => other,
    };
    let uuid = record.text("uuid")?;
    let prefix = match (class, kind) {
        ("", "system") => "sys/".to_owned(),
        ("", _) => format!("logical/{uuid}/"),
        (_, "token") => "sys/token/".to_owned(),
        _ => format!("auth/{uuid}/"),
    };
    let mount = Mount {
        path: format!("{class}{}", record.text("path")?),
        kind: kind.to_owned(),
        accessor: record.text("accessor")?,
        backend_aware_uuid: record.text("backend_aware_uuid")?,
        version: options.get("version").cloned().unwrap_or_default(),
        is_plugin: false,
        view: view.below(&prefix),
    };
    Ok((mount, prefix, Rest { written_type: written, options, config, entry: record }))
}
