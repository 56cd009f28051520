//! Converts the records of format 0 to those of format 1. Both formats are frozen, so this does not follow the structs
//! of other crates.
//!
//! | records | change |
//! |---|---|
//! | mounts | other names, a second record by id, records for the built-in mounts |
//! | tokens | two more fields |
//! | cubbyholes | the mount has a fixed id |
//! | paths of mounts and secrets | Unicode normalization form C, as requests have now |
//! | data of disabled mounts that was not deleted yet | dropped |
//! | policies, accessors, children of tokens, expiry index, KV | none |

use crate::error::MigrateError;
use crate::keys::{Keys, PlainName};
use crate::replay::OldNode;
use holdfast_contract::mounts::{CUBBYHOLE, IDENTITY, SYSTEM, TOKEN};
use holdfast_machine::{Row, Space};
use holdfast_types::{CanonPath, Class, MountId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

/// The first byte of every typed record, in both formats.
const VERSION: u8 = 1;

/// A record of format 1.
pub(crate) struct Record {
    pub(crate) name: PlainName,
    pub(crate) plaintext: Zeroizing<Vec<u8>>,
}

impl Record {
    fn typed(name: PlainName, value: &impl Serialize) -> Self {
        let bytes = postcard::serialize_with_flavor(value, vec![VERSION]);
        let plaintext = Zeroizing::new(bytes.expect("plain data that postcard can encode"));
        Self { name, plaintext }
    }
}

/// A mount in format 1. In format 0 a flag follows, which is set for the cubbyhole.
#[derive(Serialize, Deserialize)]
pub(crate) struct Mount {
    pub(crate) id: MountId,
    pub(crate) path: String,
    kind: String,
    version: String,
    pub(crate) accessor: String,
    description: String,
    options: Vec<(String, String)>,
    default_lease_s: u64,
    max_lease_s: u64,
    listing_visibility: String,
    created_ms: u64,
}

/// The first two components of a secret's name, and its path.
type SecretPath = ([String; 2], String);

pub(crate) struct Converter<'a> {
    node: &'a OldNode,
    keys: &'a Keys,
    /// By their ids in format 0.
    pub(crate) mounts: BTreeMap<String, Mount>,
    /// The new paths of secrets whose paths were not normalized.
    renamed: BTreeMap<SecretPath, String>,
    taken: BTreeSet<SecretPath>,
    pub(crate) warnings: Vec<String>,
}

impl<'a> Converter<'a> {
    pub(crate) fn new(
        node: &'a OldNode,
        keys: &'a Keys,
        created_ms: u64,
    ) -> Result<Self, MigrateError> {
        let mut mounts = BTreeMap::new();
        let table = keys.encrypt_name(&PlainName::new(Class::Mount, ["logical"]));
        node.for_each(&table, |key, row| {
            let plaintext = keys.decrypt(Class::Mount, key, &row.value);
            let (mut mount, is_cubbyhole) = plaintext
                .and_then(|plaintext| {
                    postcard::from_bytes::<(Mount, bool)>(plaintext.strip_prefix(&[VERSION])?).ok()
                })
                .ok_or(MigrateError::Corrupt("a mount"))?;
            let old_id = mount.id.to_string();
            if is_cubbyhole {
                mount.id = CUBBYHOLE;
            }
            mounts.insert(old_id, mount);
            Ok(())
        })?;
        mounts.extend(builtin_mounts(created_ms).map(|mount| (mount.id.to_string(), mount)));
        let warnings = normalize_mounts(&mut mounts);
        Ok(Self { node, keys, mounts, renamed: BTreeMap::new(), taken: BTreeSet::new(), warnings })
    }

    /// Visits all records of the new state. Every call gives the same ones.
    pub(crate) fn for_each(
        &mut self,
        mut visit: impl FnMut(Record) -> Result<(), MigrateError>,
    ) -> Result<(), MigrateError> {
        visit(Record::typed(PlainName::new(Class::Mount, ["generation"]), &1_u64))?;
        for mount in self.mounts.values() {
            let path = mount.path.trim_end_matches('/');
            let by_path = PlainName::new(Class::Mount, ["path"].into_iter().chain(path.split('/')));
            visit(Record::typed(by_path, mount))?;
            let by_id = PlainName::new(Class::Mount, ["id", &mount.id.to_string()]);
            // The variant `Place::At`.
            visit(Record::typed(by_id, &(0_u8, path)))?;
        }
        let node = self.node;
        node.for_each(&[Space::Record as u8], |key, row| {
            self.convert(key, row)?.map_or(Ok(()), &mut visit)
        })
    }

    fn convert(&mut self, key: &[u8], row: &Row) -> Result<Option<Record>, MigrateError> {
        let mut name =
            self.keys.decrypt_name(key).ok_or(MigrateError::Corrupt("the name of a record"))?;
        let mut plaintext = self
            .keys
            .decrypt(name.class, key, &row.value)
            .ok_or(MigrateError::Corrupt("a record"))?;
        match (name.class, name.components.first().map(String::as_str)) {
            (Class::Mount, Some("logical" | "generation")) | (Class::Config, Some("sweep")) => {
                return Ok(None);
            }
            (Class::Policy | Class::Accessor | Class::TokenChild | Class::Expiry, _) => {}
            (Class::Token, _) => {
                // No `bound_cidrs` and no `issuer`. They precede the last field, which has one byte.
                let state = plaintext.pop().ok_or(MigrateError::Corrupt("a token"))?;
                plaintext.extend([0, 0, state]);
            }
            (Class::Engine, Some(old_id)) => {
                let Some(id) = self.mounts.get(old_id).map(|mount| mount.id) else {
                    return Ok(None);
                };
                self.normalize_secret(&mut name.components)?;
                name.components[0] = id.to_string();
            }
            _ => return Err(MigrateError::Corrupt("the name of a record")),
        }
        Ok(Some(Record { name, plaintext }))
    }

    /// Names are `mount/("object" | "meta" | token)/components…`, `mount/"data"/path/version` and `mount/"config"`.
    fn normalize_secret(&mut self, components: &mut Vec<String>) -> Result<(), MigrateError> {
        match components.as_mut_slice() {
            [mount, scope, path, _] if scope == "data" => {
                *path = self.new_path(([mount.clone(), "meta".to_owned()], path.clone()))?;
            }
            [mount, scope, path @ ..] if !path.is_empty() => {
                let path = self.new_path(([mount.clone(), scope.clone()], path.join("/")))?;
                components.truncate(2);
                components.extend(path.split('/').map(str::to_owned));
            }
            _ => {}
        }
        Ok(())
    }

    /// Two secrets whose paths differ only in normalization both stay: one of them gets a number.
    fn new_path(&mut self, old: SecretPath) -> Result<String, MigrateError> {
        let (scope, path) = &old;
        let normalized = CanonPath::normalise(path).into_owned();
        if normalized == *path {
            return Ok(normalized);
        }
        if let Some(known) = self.renamed.get(&old) {
            return Ok(known.clone());
        }
        let (mut new, mut number) = (normalized.clone(), 1);
        while self.exists(scope, &new)? || !self.taken.insert((scope.clone(), new.clone())) {
            number += 1;
            new = format!("{normalized}-{number}");
        }
        if number > 1 {
            let mount = self.mounts.get(&scope[0]).map_or("", |mount| &mount.path);
            self.warnings.push(renamed(
                "secret",
                &format!("{mount}{path}"),
                &format!("{mount}{new}"),
            ));
        }
        self.renamed.insert(old, new.clone());
        Ok(new)
    }

    fn exists(&self, scope: &[String; 2], path: &str) -> Result<bool, MigrateError> {
        let components = scope.iter().map(String::as_str).chain(path.split('/'));
        let key = self.keys.encrypt_name(&PlainName::new(Class::Engine, components));
        Ok(self.node.get(&key)?.is_some())
    }
}

/// Format 0 has no records for these. They keep the accessors that it showed.
fn builtin_mounts(created_ms: u64) -> [Mount; 3] {
    [
        (SYSTEM, "sys/", "system", "system endpoints used for control, policy and debugging"),
        (TOKEN, "auth/token/", "token", "token based credentials"),
        (IDENTITY, "identity/", "identity", "identity store"),
    ]
    .map(|(id, path, kind, description)| Mount {
        id,
        path: path.to_owned(),
        kind: kind.to_owned(),
        version: String::new(),
        accessor: format!("{kind}_builtin"),
        description: description.to_owned(),
        options: Vec::new(),
        default_lease_s: 0,
        max_lease_s: 0,
        listing_visibility: String::new(),
        created_ms,
    })
}

/// Normalizes the paths. Where mounts would then be nested, the first component of one gets a number. Returns warnings.
fn normalize_mounts(mounts: &mut BTreeMap<String, Mount>) -> Vec<String> {
    let mut paths: Vec<String> = mounts.values().map(|mount| mount.path.clone()).collect();
    let mut warnings = Vec::new();
    for mount in mounts.values_mut() {
        let normalized = CanonPath::normalise(&mount.path).into_owned();
        if normalized == mount.path {
            continue;
        }
        let (mut new, mut number) = (normalized.clone(), 1);
        while paths.iter().any(|path| path.starts_with(&new) || new.starts_with(path)) {
            number += 1;
            new = normalized.replacen('/', &format!("-{number}/"), 1);
        }
        if number > 1 {
            warnings.push(renamed("mount", &mount.path, &new));
        }
        paths.push(new.clone());
        mount.path = new;
    }
    warnings
}

fn renamed(what: &str, path: &str, new: &str) -> String {
    format!(
        "the path of the {what} {} conflicts with another one after Unicode normalization; it is now {new}. \
         Policy rules for its old path, also denials, now apply to the other one: correct them before clients connect",
        path.escape_default()
    )
}
