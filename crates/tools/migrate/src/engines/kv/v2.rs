//! KV version 2. The names of its records are encrypted or hashed, but a secret's metadata contains its path.

use super::protobuf::{Author, Config, Metadata, Upgrade, Value, Version, decode, millis, nanos};
use super::{SECRETS, text};
use crate::Error;
use crate::item::Out;
use crate::source::Mount;
use crate::view::View;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Maximum number of versions that `holdfast migrate` moves of one KV v2 secret: the latest ones.
const HISTORY_MAX: u64 = 25_000;
/// Maximum number of values of a KV v2 secret in one item of a migration.
const RANGE_MAX: u64 = 64;
/// Maximum size in bytes of the values of a KV v2 secret in one item of a migration, unless it has
/// only one.
const RANGE_BYTES_MAX: usize = 256 * 1024;
/// Maximum size in bytes of a KV v2 version that can move: that of a record.
const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of changes of author, and of deletions, that move with a KV v2 secret.
const AUTHORS_MAX: usize = 256;

/// Version numbers with their JSON.
type Values = Vec<(u64, String)>;

pub(super) fn convert(mount: &Mount<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let prefix = format!("{}/", mount.backend_aware_uuid);
    let view = mount.view.below(&prefix);
    out.attempt("config", |out| config(&view, out))?;
    out.attempt("metadata/", |out| {
        let salt = view.bytes("salt")?.unwrap_or_default();
        let upgrade: Upgrade = decode(&view.bytes("upgrading")?.unwrap_or_default())?;
        for name in view.names("metadata/") {
            let name = format!("metadata/{name}");
            out.attempt(&name, |out| {
                let secret: Metadata = decode(&view.bytes(&name)?.unwrap_or_default())?;
                let path = secret.path.clone();
                // Vault writes the metadata before it deletes the old record.
                if !upgrade.done && mount.view.bytes(&path)?.is_some() {
                    return Ok(());
                }
                out.attempt(&path, |out| convert_secret(&view, &salt, secret, out))
            })?;
        }
        if !upgrade.done {
            let old = mount.view.names("");
            for path in old.filter(|path| !path.starts_with(&prefix)) {
                out.attempt(path, |out| not_upgraded(&mount.view, path, &upgrade, out))?;
            }
        }
        Ok(())
    })?;
    // The key that encrypts the names, and values that no metadata refers to.
    for unused in ["policy/metadata", "archive/metadata", "versions/"] {
        view.ignore(unused);
    }
    Ok(())
}

fn config(view: &View<'_>, out: &mut Out<'_>) -> Result<(), Error> {
    let Some(bytes) = view.bytes("config")? else {
        return Ok(());
    };
    let config: Config = decode(&bytes)?;
    let data = json!({
        "max_versions": config.max_versions,
        "cas_required": config.cas_required,
        "delete_version_after_ns": nanos(config.delete_version_after),
        "metadata_cas_required": config.metadata_cas_required,
    });
    out.import("KV configurations", "config", "config", data)
}

/// A secret that the upgrade of its mount has not reached becomes version 1, as it would in Vault.
fn not_upgraded(
    view: &View<'_>,
    path: &str,
    upgrade: &Upgrade,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let author = Some(Author {
        actor: "kv_upgrade".to_owned(),
        operation: "upgrade".to_owned(),
        ..Author::default()
    });
    let version =
        Version { created: upgrade.started, created_by: author.clone(), ..Version::default() };
    let secret = Metadata {
        path: path.to_owned(),
        versions: BTreeMap::from([(1, version)]),
        current: 1,
        oldest: 1,
        created: upgrade.started,
        updated: upgrade.started,
        last_updated_by: author,
        ..Metadata::default()
    };
    let value = text(&view.bytes(path)?.unwrap_or_default())?.to_owned();
    let data = describe(&secret, &[(1, value)], out);
    out.import(SECRETS, "secret", path, data)
}

fn convert_secret(
    view: &View<'_>,
    salt: &[u8],
    mut secret: Metadata,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    fill_gaps(&mut secret, out)?;
    let path = secret.path.as_str();
    let (mut values, mut bytes) = (Values::new(), 0);
    let mut is_split = secret.versions.len() as u64 > RANGE_MAX;
    for (number, version) in &mut secret.versions {
        if version.destroyed {
            continue;
        }
        version.destroyed = true;
        let value = match value(view, salt, path, *number) {
            Err(Error::Record(why)) => {
                let why = format!("{why}, so it shows as destroyed");
                out.omit(&format!("{path}: version {number}"), &why);
                continue;
            }
            value => value?,
        };
        version.destroyed = false;
        if bytes + value.len() > RANGE_BYTES_MAX && !values.is_empty() {
            is_split = true;
            send_ranges(path, &std::mem::take(&mut values), out)?;
            bytes = 0;
        }
        bytes += value.len();
        values.push((*number, value));
    }
    if is_split {
        send_ranges(path, &std::mem::take(&mut values), out)?;
    }
    let data = describe(&secret, &values, out);
    out.import(SECRETS, "secret", path, data)
}

/// Holdfast lists the latest versions without gaps, so one that is missing counts as destroyed.
fn fill_gaps(secret: &mut Metadata, out: &mut Out<'_>) -> Result<(), Error> {
    let Some(&first) = secret.versions.keys().next() else {
        return Ok(());
    };
    if first == 0 || secret.versions.keys().next_back() > Some(&secret.current) {
        let why = "it has a version outside of 1 to current_version";
        return Err(Error::Record(why.to_owned()));
    }
    let kept = first.max(secret.current.saturating_sub(HISTORY_MAX - 1));
    if kept > first {
        let what = format!("{}: versions before {kept}", secret.path);
        out.omit(&what, &format!("only the latest {HISTORY_MAX} move"));
        secret.versions = secret.versions.split_off(&kept);
    }
    for number in kept..=secret.current {
        secret
            .versions
            .entry(number)
            .or_insert_with(|| Version { destroyed: true, ..Version::default() });
    }
    Ok(())
}

fn value(view: &View<'_>, salt: &[u8], path: &str, number: u64) -> Result<String, Error> {
    let hash = Sha256::digest([salt, format!("{path}|{number}").as_bytes()].concat());
    let hash = HEXLOWER.encode(&hash);
    let (directory, name) = hash.split_at(3);
    let bytes = view
        .bytes(&format!("versions/{directory}/{name}"))?
        .ok_or_else(|| Error::Record("the snapshot lacks its value".to_owned()))?;
    let value: Value = decode(&bytes)?;
    if value.json.len() > VALUE_BYTES_MAX {
        return Err(Error::Record("its value is larger than 1 MiB".to_owned()));
    }
    text(&value.json).map(str::to_owned)
}

/// Ranges end at fixed numbers, so that most stay the same when the secret gets new versions.
fn send_ranges(path: &str, values: &[(u64, String)], out: &mut Out<'_>) -> Result<(), Error> {
    for range in values.chunk_by(|(a, _), (b, _)| b - a == 1 && !a.is_multiple_of(RANGE_MAX)) {
        let key = format!("{path}?versions={}-{}", range[0].0, range[range.len() - 1].0);
        let texts: Vec<&str> = range.iter().map(|(_, text)| text.as_str()).collect();
        let data = json!({ "values": texts });
        out.import("KV version ranges", "values", &key, data)?;
    }
    Ok(())
}

fn describe(secret: &Metadata, values: &[(u64, String)], out: &mut Out<'_>) -> Json {
    let (mut created_by, mut deleted_by) = (Vec::new(), Vec::new());
    let mut creator = None;
    for (number, version) in &secret.versions {
        if creator != version.created_by.as_ref() {
            creator = version.created_by.as_ref();
            created_by.push((*number, creator));
        }
        deleted_by.extend(version.deleted_by.as_ref().map(|by| (*number, by)));
    }
    if created_by.len().max(deleted_by.len()) > AUTHORS_MAX {
        let why = format!("Holdfast keeps the authors of only the latest {AUTHORS_MAX} changes");
        out.note(&secret.path, &why);
    }
    let each = |part: fn(&Version) -> Json| secret.versions.values().map(part).collect::<Json>();
    json!({
        "created_ms": millis(secret.created),
        "updated_ms": millis(secret.updated),
        "current_version": secret.current,
        "oldest_version": secret.oldest,
        "max_versions": secret.max_versions,
        "cas_required": secret.cas_required,
        "delete_version_after_ns": nanos(secret.delete_version_after).max(0),
        "custom_metadata": secret.custom,
        "metadata_version": secret.metadata_version,
        "metadata_cas_required": secret.metadata_cas_required,
        "versions_created_ms": each(|version| millis(version.created).into()),
        "versions_deletion_ms": each(|version| millis(version.deletion).into()),
        "versions_destroyed": each(|version| version.destroyed.into()),
        "created_by": latest(&created_by),
        "deleted_by": latest(&deleted_by),
        "last_updated_by": secret.last_updated_by,
        "values": values,
    })
}

fn latest<T>(authors: &[T]) -> &[T] {
    &authors[authors.len().saturating_sub(AUTHORS_MAX)..]
}
