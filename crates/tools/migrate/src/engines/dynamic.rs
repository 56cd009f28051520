//! What the conversions of the engines for dynamic credentials share.

use crate::Error;
use crate::item::Out;
use crate::record::Record;
use crate::source::Mount;
use serde_json::Value as Json;

pub(super) const CONFIGS: &str = "engine configurations";
pub(super) const ROLES: &str = "dynamic roles";
pub(super) const STATIC_ROLES: &str = "static roles";

/// The type of the WAL entry of a static role's rotation.
pub(super) const STATIC_WAL: &str = "staticRotationKey";

/// Converts each record below a prefix. `convert` gets the rest of its key.
pub(super) fn each(
    mount: &Mount<'_>,
    out: &mut Out<'_>,
    prefix: &str,
    mut convert: impl FnMut(&str, Record, &mut Out<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    for name in mount.view.names(prefix) {
        let key = format!("{prefix}{name}");
        out.with_record(&mount.view, &key, |record, out| convert(name, record, out))?;
    }
    Ok(())
}

/// Converts the root configuration of a cloud. A mount that has records below one of `roles` but no
/// configuration uses Vault's own identity. Holdfast needs an empty configuration for that.
pub(super) fn cloud_config(
    mount: &Mount<'_>,
    out: &mut Out<'_>,
    key: &str,
    roles: &[&str],
    convert: impl FnOnce(Record, &mut Out<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let has = |prefix: &&str| mount.view.names(prefix).next().is_some();
    let is_used = roles.iter().any(has);
    out.attempt(key, |out| match mount.view.record(key)? {
        Some(record) => convert(record, out),
        None if is_used => convert(Record::default(), out),
        None => Ok(()),
    })
}

/// Takes the fields that all root configurations of clouds have. The server refuses an audience:
/// without it, the mount would use the node's identity.
pub(super) fn cloud_fields(record: &mut Record, body: &mut Json) -> Result<(), Error> {
    record.ignore(&["last_vault_rotation", "next_vault_rotation"]);
    record.copy(
        body,
        &["identity_token_audience", "identity_token_ttl/ns", "disable_automated_rotation"],
    )
}

/// Notes that a configuration has no credentials, if `secret` is empty.
pub(super) fn note_identity(out: &mut Out<'_>, what: &str, secret: &Json) {
    if secret == "" {
        out.note(
            what,
            "it has no credentials, so the mount uses the identity of Holdfast's nodes: give them the permissions that Vault has. In other namespaces than the root, write credentials",
        );
    }
}

/// The fields that a record has of `names` (see [`Record::copy`]), in addition to `defaults`.
pub(super) fn body(record: &mut Record, mut defaults: Json, names: &[&str]) -> Result<Json, Error> {
    record.copy(&mut defaults, names)?;
    Ok(defaults)
}

/// An entry of a mount's write-ahead log: a change in another system that Vault has not finished.
pub(super) struct Unfinished {
    pub(super) kind: String,
    created_s: u64,
    pub(super) data: Json,
}

/// The entries of these types, oldest first. The others are reported.
pub(super) fn unfinished(
    mount: &Mount<'_>,
    out: &mut Out<'_>,
    kinds: &[&str],
) -> Result<Vec<Unfinished>, Error> {
    let mut found = Vec::new();
    each(mount, out, "wal/", |_, mut record, _| {
        let kind = record.text("type")?;
        if !kinds.contains(&kind.as_str()) {
            return Err(Error::Record(format!(
                "Vault has yet to finish or roll back a change of the type {kind:?} in the other system; let it run for some minutes and migrate again, or look there for what is left"
            )));
        }
        found.push(Unfinished {
            kind,
            created_s: record.get("created_at")?,
            data: record.take("data"),
        });
        Ok(())
    })?;
    found.sort_by_key(|entry| entry.created_s);
    Ok(found)
}

/// Describes a static role of a database or directory, from its settings and its `static_account`.
pub(super) fn static_role(
    name: &str,
    mut settings: Json,
    account: &mut Record,
    wal: &[Unfinished],
    out: &mut Out<'_>,
) -> Result<Json, Error> {
    account.copy(&mut settings, &["username", "rotation_period/ns"])?;
    let changed_ms = account.time_ms("last_vault_rotation")?;
    let mut next_secret = String::new();
    for entry in wal {
        if entry.kind != STATIC_WAL || entry.data["role_name"] != name {
            continue;
        }
        let mut data = Record::of(entry.data.clone())?;
        // Vault discards an entry that is older than the last rotation.
        if data.time_ms("last_vault_rotation")? >= changed_ms {
            next_secret = data.text("new_password")?;
        }
    }
    if !next_secret.is_empty() {
        out.note(
            name,
            "Vault has not finished a rotation of this static role. Both passwords move, and clients get one when Holdfast has finished the rotation after `holdfast migrate finish`; to avoid that wait, rotate the role in Vault and migrate again",
        );
    }
    Ok(serde_json::json!({
        "settings": settings,
        "secret": account.text("password")?,
        "last_secret": account.text("last_password")?,
        "next_secret": next_secret,
        "changed_ms": changed_ms,
        "due_ms": account.time_ms("next_vault_rotation")?,
    }))
}

/// The last component of the path that issued a lease, which is usually the name of its role.
pub(super) fn role_of(lease: &Json) -> &str {
    lease["path"].as_str().unwrap_or_default().rsplit('/').next().unwrap_or_default()
}

/// A text that must not be empty.
pub(super) fn required(record: &mut Record, name: &str) -> Result<String, Error> {
    let text = record.text(name)?;
    if text.is_empty() {
        return Err(Error::Record(format!("its field {name} is missing")));
    }
    Ok(text)
}
